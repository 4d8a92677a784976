"""Find and classify the process that holds a socket, through /proc. Every function blocks."""

import fcntl
import os
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from node.api.local_access.client_socket import ClientSocket
from node.api.local_access.policy import Exposure, Process, ProcessKind, infer_process
from node.api.local_access.process_sockets import exposure_of
from node.core.host.system_calls import create_memory_file

_MARKER_NAME: Final = "orca-node"
_MARKER_FD: Final = 1000
"""A fixed number, so that one system call recognizes a node."""
_ENGINES: Final = frozenset(
    {"dockerd", "docker-proxy", "containerd", "containerd-shim", "buildkitd"}
    | {"podman", "rootlesskit", "slirp4netns", "pasta", "pasta.avx2"}
)
"""Programs that connect on behalf of containers and builds, as for `ADD http://127.0.0.1/` in a Dockerfile."""
_OWN_COMMANDS: Final = frozenset({"orca", "git-remote-orca"})
"""These have clients but lend them no rights: git's relay has a secret, and `orca web` marks its connections."""
_INITIAL_PID_NAMESPACE: Final = 0xEFFFFFFC
_ANCESTORS_MAX: Final = 64
_RECENT_MAX: Final = 4


@contextmanager
def marked_as_node() -> Iterator[None]:
    """Mark this process, so that other nodes on the host do not take its connections for its user's."""
    descriptors = []
    with suppress(OSError):  # a node recognizes itself without the marker
        descriptors.append(create_memory_file(_MARKER_NAME))
        descriptors.append(fcntl.fcntl(descriptors[0], fcntl.F_DUPFD_CLOEXEC, _MARKER_FD))
    try:
        yield
    finally:
        for descriptor in descriptors:
            os.close(descriptor)


class ProcessFinder:
    """Searches recent clients first and then the newest processes, which usually ends after a few."""

    def __init__(self) -> None:
        self._recent = deque[int](maxlen=_RECENT_MAX)

    def holder_of(self, client: ClientSocket) -> Process | None:
        """Return the process that holds `client`, or None if it is gone or invisible. Raises OSError."""
        pids = sorted((int(name) for name in os.listdir("/proc") if name.isdecimal()), reverse=True)  # noqa: PTH208
        unreadable = set()
        # The node itself comes last, because it has the most descriptors.
        own = _own_pid()
        for pid in (*(one for one in dict.fromkeys((*self._recent.copy(), *pids)) if one != own), own):
            try:
                if os.stat(f"/proc/{pid}").st_uid != client.uid or not _holds(pid, client):  # noqa: PTH116
                    continue
            except PermissionError:
                unreadable.add(pid)
            except FileNotFoundError, ProcessLookupError:
                continue
            else:
                if pid not in self._recent:
                    self._recent.appendleft(pid)
                # A socket from another cgroup was handed to this process.
                return _with_exposure(pid, _describe(pid), client.inode) if _may_have_created(pid, client) else None
        if not unreadable or not _sees_all_candidates(client):
            return None
        near = _neighbors(pids, client)
        # A container can hide a descriptor from the search, so every container remains a candidate.
        return infer_process(
            client.uid, [one for pid, one in near if pid in unreadable or one.kind is ProcessKind.CONTAINER]
        )


def unix_client(pid: int, uid: int) -> Process:
    """Return the process that has connected to the unix socket. Raises OSError if it has hung up or exited."""
    process = Process(uid=uid)
    if pid == 0 or _own_pid() != os.getpid():  # /proc does not know it by this number
        return process
    try:
        os.kill(pid, 0)  # unlike /proc with `hidepid`, this tells another user's process from one that has exited
        return _with_exposure(pid, process)
    except PermissionError:
        return process


def _with_exposure(pid: int, process: Process, api_inode: int | None = None) -> Process:
    status = _status(pid)
    name = " ".join(status["Name"])

    if name in _OWN_COMMANDS or pid == _own_pid():
        return replace(process, name=name, exposure=Exposure())
    return replace(process, name=name, exposure=exposure_of(pid, int(status["PPid"][0]), api_inode))


def _own_pid() -> int:
    """Return this process's ID as /proc numbers it, which differs if /proc belongs to an outer PID namespace."""
    return int(Path("/proc/self").readlink().name)


def _holds(pid: int, client: ClientSocket) -> bool:
    """Raises PermissionError for a process that this one may not inspect."""
    wanted = f"socket:[{client.inode}]"
    with os.scandir(f"/proc/{pid}/fd") as descriptors:
        for descriptor in descriptors:
            with suppress(FileNotFoundError):
                if os.readlink(descriptor.path) == wanted:  # noqa: PTH115 - much faster than a Path per descriptor
                    return True
    return False


def _sees_all_candidates(client: ClientSocket) -> bool:
    """Return whether the holder must be visible: a node in a container shares its loopback with unseen processes."""
    if Path("/proc/self/ns/pid").stat().st_ino == _INITIAL_PID_NAMESPACE:
        return True
    return client.cgroup is not None and Path("/sys/fs/cgroup/cgroup.controllers").exists()


def _neighbors(pids: list[int], client: ClientSocket) -> Iterator[tuple[int, Process]]:
    """Yield the processes in the socket's network namespace and cgroup."""
    network = Path("/proc/self/net/tcp").stat().st_ino  # unique per namespace, and visible to every user
    for pid in pids:
        with suppress(OSError):  # it has exited, or /proc hides it
            if not _may_have_created(pid, client):
                continue
            status = _status(pid)
            if "VmSize" in status:  # neither a kernel thread nor a zombie
                if Path(f"/proc/{pid}/net/tcp").stat().st_ino == network:
                    yield pid, _describe(pid)
            elif status["Threads"] != ["1"]:  # only its main thread has exited, which hides its namespaces
                yield pid, Process(uid=client.uid, kind=ProcessKind.CONTAINER)


def _may_have_created(pid: int, client: ClientSocket) -> bool:
    """Return whether the process is in the socket's cgroup, or the cgroups are unknown."""
    lines = Path(f"/proc/{pid}/cgroup").read_bytes().splitlines()
    path = next((os.fsdecode(line[4:]) for line in lines if line.startswith(b"0::/")), None)
    if client.cgroup is None or path is None:
        return True
    for mount in (Path("/sys/fs/cgroup"), Path("/sys/fs/cgroup/unified")):
        with suppress(OSError):
            if (mount / "cgroup.controllers").exists():
                return (mount / path).stat().st_ino == client.cgroup
    return True


def _describe(pid: int) -> Process:
    status = _status(pid)
    if _is_in_container(pid):
        kind = ProcessKind.CONTAINER
    elif _belongs_to_node(pid):
        kind = ProcessKind.NODE
    else:
        kind = ProcessKind.ENGINE if " ".join(status["Name"]) in _ENGINES else ProcessKind.ORDINARY
    groups = frozenset(map(int, (status["Gid"][0], *status["Groups"])))
    return Process(uid=int(status["Uid"][0]), groups=groups, kind=kind)


def _status(pid: int) -> dict[str, list[str]]:
    # Split only at newlines, which the kernel escapes in the name that a process chooses.
    lines = Path(f"/proc/{pid}/status").read_bytes().decode(errors="replace").split("\n")
    return {key: value.split() for key, _, value in (line.partition(":") for line in lines)}


def _is_in_container(pid: int) -> bool:
    """Return whether the process is isolated from both this node and the init process."""
    own = _isolation(pid)
    if own == _isolation(_own_pid()):
        return False
    try:
        return own != _isolation(1)
    except OSError:
        return True


def _isolation(pid: int) -> tuple[int, tuple[bytes, ...]]:
    """Return the depth of the PID namespace and the source of the root mount, which every user can read.

    The mount namespace would not do: a systemd service with `PrivateTmp` has its own.
    """
    with Path(f"/proc/{pid}/mountinfo").open("rb") as mounts:
        root = next((tuple(row[2:4]) for row in (line.split(b" ") for line in mounts) if row[4] == b"/"), ())
    return len(_status(pid).get("NSpid", ())), root


def _belongs_to_node(pid: int) -> bool:
    """Return whether the process is a node or descends from one, as proxy workers and `git fetch` do."""
    own = _own_pid()
    for _ in range(_ANCESTORS_MAX):
        if pid == own:
            return True
        try:
            with suppress(FileNotFoundError, PermissionError):
                if str(Path(f"/proc/{pid}/fd/{_MARKER_FD}").readlink()).startswith(f"/memfd:{_MARKER_NAME} "):
                    return True
            pid = int(_status(pid)["PPid"][0])
        except OSError:  # no parent, or one that /proc hides
            break
    return False
