"""Save and load the DNS snapshot. All functions block."""

from pathlib import Path
from typing import Final

import msgspec

from node.network.dns.snapshot import DnsSnapshot
from orca.host.atomic_files import replace_file

FILE_NAME: Final = "dns.json"


def save_snapshot(path: Path, snapshot: DnsSnapshot) -> None:
    """Replace the file atomically. It is not synced, because a reboot ends the containers that it serves."""
    replace_file(path, msgspec.json.encode(snapshot), is_synced=False, draft_name=f"{path.stem}.partial")


def load_snapshot(path: Path) -> DnsSnapshot | None:
    """Return the saved snapshot; None if it is unreadable or none of its containers is running."""
    try:
        snapshot = msgspec.json.decode(path.read_bytes(), type=DnsSnapshot)
    except OSError, msgspec.DecodeError:
        return None
    return snapshot if has_running_container(snapshot) else None


def has_running_container(snapshot: DnsSnapshot) -> bool:
    """Docker deletes a container's network namespace file when it stops."""
    return any(one.namespace and Path(one.namespace).exists() for one in snapshot.containers)
