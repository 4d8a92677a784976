"""Check whether a backup destination can be written, and whether it outlives the hosts."""

import ipaddress
import shutil
import tempfile
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

import trio

from consensus.state.cluster import ClusterState
from orca.backups.repository_address import parse_repository
from orca.model.backups.views import BackupSection
from orca.model.events import Severity
from orca.model.monitoring.doctor import Finding

USE_REPOSITORY: Final = "store them elsewhere: `orca backup repository s3:HOST/BUCKET`"
_CHECK_S: Final = 10.0
_REMOTE_TYPES: Final = (
    "nfs",
    "cifs",
    "smb",
    "ceph",
    "glusterfs",
    "lustre",
    "sshfs",
    "rclone",
    "s3fs",
    "gcsfuse",
    "juicefs",
)


def is_network_path(path: Path, mounts: str) -> bool:
    """Return whether a resolved path is on a network file system, given the contents of /proc/mounts."""
    kinds = {fields[1].replace("\\040", " "): fields[2] for fields in map(str.split, mounts.splitlines())}
    point = max(filter(path.is_relative_to, kinds), key=len, default="")
    return kinds.get(point, "").removeprefix("fuse.").startswith(_REMOTE_TYPES)


def _is_remote_directory(path: str) -> bool:
    return is_network_path(Path(path).resolve(), Path("/proc/mounts").read_text(errors="replace"))


async def is_off_hosts(url: str, state: ClusterState) -> bool:
    """Return whether a repository is on something other than the nodes, as far as its address shows."""
    if not (host := parse_repository(url).host):
        return await trio.to_thread.run_sync(_is_remote_directory, url, abandon_on_cancel=True)
    own = {one.addresses.mesh.rpartition(":")[0].strip("[]") for one in state.nodes.values()}
    with suppress(OSError, UnicodeError):  # ssh may know a name that DNS does not
        found = [str(one[4][0]) for one in await trio.socket.getaddrinfo(host, None)]
        return not any(one in own or ipaddress.ip_address(one).is_loopback for one in found)
    return True


async def section_findings(section: BackupSection, node: str, *, has_remote_copy: bool) -> list[Finding]:
    """Check the destination in this node's `[backup]`. `has_remote_copy`: a repository is off the hosts."""
    found = [(Severity.ERROR, f"{section.directory} did not respond within {_CHECK_S:g} s", "check its mount")]
    with trio.move_on_after(_CHECK_S):
        found = await trio.to_thread.run_sync(lambda: list(_problems(section, has_remote_copy)), abandon_on_cancel=True)
    return [Finding(severity=one, subject=f"backups on {node}", message=text, mend=mend) for one, text, mend in found]


def _problems(section: BackupSection, has_remote_copy: bool) -> Iterator[tuple[Severity, str, str]]:
    if section.command and shutil.which(section.command[0]) is None:
        yield Severity.ERROR, f"cannot run {section.command[0]}", "install it, or change backup.command"
    elif section.command and not has_remote_copy:
        yield Severity.INFO, "go to a command, so Orca cannot prune, verify or fetch them", USE_REPOSITORY
    if not section.directory:
        return
    try:
        with tempfile.TemporaryFile(dir=section.directory, buffering=0) as file:
            file.write(b"\0")
    except OSError as error:
        yield (
            Severity.ERROR,
            f"cannot be written to {section.directory}: {error.strerror}",
            "create or mount it, writable for the node, or change backup.directory",
        )
        return
    if not (has_remote_copy or _is_remote_directory(section.directory)):
        yield (
            Severity.WARNING,
            f"are on its own disk, in {section.directory}, and would be lost with it",
            USE_REPOSITORY,
        )
