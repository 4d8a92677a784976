"""Write a spec's files to the host, where a runtime can bind-mount them into replicas.

If any file of a replica is a secret, all its files go on an in-memory file system. They do not survive a reboot, and
neither do the replicas that mount them.
"""

import os
import shutil
import stat
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path

from orca.errors import NotAvailableError
from orca.host.atomic_files import replace_file
from orca.model.ids import AllocationId, BlobDigest, LeaseEpoch
from orca.model.spec.service import FileSpec, ServiceSpec

_IN_MEMORY = frozenset({"tmpfs", "ramfs"})


def memory_places(environ: Mapping[str, str], uid: int) -> tuple[Path, ...]:
    """Return the candidate in-memory directories for user `uid`, best first."""
    own = environ.get("XDG_RUNTIME_DIR")
    places = [Path("/run")] if uid == 0 else [Path(own)] if own else []
    return (*places, Path("/dev/shm"))  # noqa: S108 - a 0700 directory is created in it


def is_in_memory(path: Path, mounts: str) -> bool:
    """Return whether `path` (absolute and resolved) is on a tmpfs, given the contents of /proc/mounts."""
    best, kind = "", ""
    for line in mounts.splitlines():
        fields = line.split(" ")
        if len(fields) < 3:
            continue
        point = fields[1].replace("\\040", " ")
        is_below = point == "/" or str(path) == point or str(path).startswith(f"{point}/")
        if is_below and len(point) >= len(best):
            best, kind = point, fields[2]
    return kind in _IN_MEMORY


def memory_directory(places: Sequence[Path]) -> Path | None:
    """Return this user's directory for Orca in the first of `places` that is writable and in memory.

    The directory is created if necessary. Returns None if no place can have one.
    """
    mounts = Path("/proc/mounts").read_text()
    for place in places:
        if not place.is_dir() or not os.access(place, os.W_OK) or not is_in_memory(place.resolve(), mounts):
            continue

        # An existing directory comes first, because replicas may have its files mounted.
        existing = _own_directories(place)
        if existing:
            return existing[0]

        for directory in _candidate_directories(place):
            with suppress(OSError):  # another user has taken the name
                directory.mkdir(mode=0o700)
            if _is_own_directory(directory):
                return directory
    return None


def _candidate_directories(place: Path) -> tuple[Path, Path]:
    """Return the usual directory in `place`, and the one to use if that belongs to another user.

    All users share /dev/shm. The owner of a directory could replace the secrets and leases that a node keeps in it.
    """
    return place / "orca", place / f"orca-{os.geteuid()}"


def _own_directories(place: Path) -> list[Path]:
    return [directory for directory in _candidate_directories(place) if _is_own_directory(directory)]


def _is_own_directory(path: Path) -> bool:
    try:
        status = path.lstat()
    except OSError:
        return False
    return stat.S_ISDIR(status.st_mode) and status.st_uid == os.geteuid()


class WorkloadFiles:
    """One directory per replica, with one file per `FileSpec`, named by its index.

    Files go under `root`. Replicas with secrets use the first in-memory directory in `memory` instead, under `name`,
    which must be unique on this host. All methods block, so call them from a worker thread.
    """

    def __init__(
        self, root: Path, blob_path: Callable[[BlobDigest], Path], *, name: str, memory: Sequence[Path]
    ) -> None:
        self._root = root
        self._blob_path = blob_path
        self._name = name
        self._memory = memory

    def write(
        self,
        allocation: AllocationId,
        spec: ServiceSpec,
        secrets: Mapping[str, bytes],
        fence: LeaseEpoch | None = None,
    ) -> str:
        """Write the files of `spec` and return their directory, or empty if there are none. Idempotent.

        `secrets` holds the value of each secret that the files name. Without a `fence`, the fence file is empty and the
        replica is not started. Raises NotAvailableError on a read or write error, or if secrets have no tmpfs.
        """
        if not spec.files:
            return ""
        has_secrets = any(file.secret is not None for file in spec.files)
        directory = (self._memory_root() if has_secrets else self._root) / allocation
        for index, file in enumerate(spec.files):
            content = self._content(file, secrets, fence)
            try:
                for folder in (directory.parent, directory) if has_secrets else (directory,):
                    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
                _put(directory / str(index), content, file)
            except OSError as error:
                raise NotAvailableError(f"cannot write {file.target} for {spec.id}: {error}") from error
        return str(directory)

    def _content(self, file: FileSpec, secrets: Mapping[str, bytes], fence: LeaseEpoch | None) -> bytes:
        if file.is_fence:
            return b"" if fence is None else f"{fence}\n".encode()
        if file.secret is not None:
            return secrets[file.secret]
        assert file.content is not None, "a file has a content, a secret or a fence"
        try:
            return self._blob_path(file.content).read_bytes()
        except OSError as error:
            raise NotAvailableError(f"cannot read the content of {file.target} ({file.content}): {error}") from error

    def _memory_root(self) -> Path:
        directory = memory_directory(self._memory)
        if directory is not None:
            return directory / self._name
        places = " or ".join(map(str, self._memory))
        raise NotAvailableError(
            f"secret files must be kept in memory, but none of {places} is a writable tmpfs; mount one there, or "
            "pass the secret with `env`"
        )

    def remove(self, allocation: AllocationId) -> None:
        """Delete a replica's files, if it has any."""
        roots = [self._root]
        for place in self._memory:
            roots += [directory / self._name for directory in _own_directories(place)]
        for root in roots:
            shutil.rmtree(root / allocation, ignore_errors=True)


def _put(path: Path, content: bytes, file: FileSpec) -> None:
    # A running replica's bind mount follows the inode, so leave a correct file alone.
    # Replace a wrong one atomically, so that a partial file is never mounted.
    if _holds(path, content):
        _set_access(path, file)
        return
    set_access = partial(_set_access, file=file)
    replace_file(path, content, is_synced=False, mode=0o600, draft_name=f"{path.name}.new", prepare=set_access)


def _set_access(path: Path, file: FileSpec) -> None:
    """Set the owner and mode. Without the right to give files away, it is enough that the owner can read it."""
    try:
        if file.uid or file.gid:
            os.chown(path, file.uid or -1, file.gid or -1)
    except PermissionError as error:
        if not file.mode & stat.S_IROTH and file.uid != os.geteuid():
            raise NotAvailableError(
                f"cannot give {file.target} to {file.uid}:{file.gid}: {error.strerror}; run the node as root, or use "
                "mode 0444"
            ) from error
    path.chmod(file.mode & 0o777)


def _holds(path: Path, content: bytes) -> bool:
    try:
        return path.read_bytes() == content
    except OSError:
        return False  # missing or unreadable
