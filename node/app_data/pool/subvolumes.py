"""Inspect and create btrfs subvolumes through the kernel. Every function blocks and raises OSError."""

import array
import errno
import fcntl
import os
import struct
from collections.abc import Generator
from contextlib import contextmanager
from pathlib import Path
from typing import Final, NamedTuple

from node.app_data.pool.tree_search import TOP_DIRECTORY
from node.core.host.system_calls import open_by_handle, sync_file_system_of
from orca.model.units import WallMs

_GET_SUBVOL_INFO: Final = 0x81F8943C
_GET_SUBVOL_ROOTREF: Final = 0xD000943D
_INODE_LOOKUP: Final = 0xD0009412
_SUBVOL_CREATE: Final = 0x5000940E
_SNAP_CREATE_V2: Final = 0x50009417
_SEND: Final = 0x40489426
_SET_RECEIVED_SUBVOL: Final = 0xC0C89425
_SUBVOL_SETFLAGS: Final = 0x4008941A
_MAKE_READ_ONLY: Final = 2
_CHANGES: Final = struct.Struct("=280xQ8x16s32xQ")
_HANDLE: Final = struct.Struct("=QQI")
_HANDLE_TYPE: Final = 0x4D


class Subvolume(NamedTuple):
    """The state of a subvolume. The fields that end in `_in` are numbers of btrfs's transactions."""

    id: bytes
    parent: bytes
    """The `id` of the subvolume that this is a snapshot of."""
    received_id: bytes | None
    """The `id` that a received snapshot has on the node that took it."""
    created_in: int
    changed_in: int
    """The last change of a file. Dirty pages count only once they are written."""
    written_in: int
    """The last write to its tree for any reason, such as a snapshot, or the replay of btrfs's log after a crash."""
    changed_at_ms: WallMs
    is_read_only: bool

    @property
    def is_received(self) -> bool:
        """Whether it was completely received from another node."""
        return self.received_id is not None


@contextmanager
def opened(directory: Path) -> Generator[int]:
    """Yield a descriptor of `directory`."""
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    try:
        yield descriptor
    finally:
        os.close(descriptor)


def query(directory: Path, request: int) -> bytearray:
    """Return the result of an ioctl that takes no input."""
    result = bytearray(_result_bytes(request))
    with opened(directory) as descriptor:
        fcntl.ioctl(descriptor, request, result)
    return result


def _result_bytes(request: int) -> int:
    """An ioctl's number includes the size of its argument."""
    return request >> 16 & 0x3FFF


def describe(subvolume: Path) -> Subvolume:
    """Return the state of a subvolume."""
    info = query(subvolume, _GET_SUBVOL_INFO)
    written_in, flags, own, parent, received = struct.unpack_from("=QQ16s16s16s", info, 280)
    changed_in, created_in, seconds, nanoseconds = struct.unpack_from("=QQ16xQI", info, 344)
    return Subvolume(
        id=own,
        parent=parent,
        received_id=received if any(received) else None,
        created_in=created_in,
        changed_in=changed_in,
        written_in=written_in,
        changed_at_ms=WallMs(seconds * 1000 + nanoseconds // 1_000_000),
        is_read_only=bool(flags & 1),
    )


def has_changed_since(live: Path, live_id: bytes, transaction: int, *, is_exact: bool = True) -> bool:
    """Return whether `live` is no longer the subvolume `live_id` as it was committed in `transaction`.

    Unless `is_exact`, this misses pages that are still only in memory.
    """
    with opened(live) as descriptor:
        if _differs(descriptor, live_id, transaction):
            return True
        if not is_exact:
            return False
        sync_file_system_of(descriptor)
        return _differs(descriptor, live_id, transaction)


def _differs(descriptor: int, live_id: bytes, transaction: int) -> bool:
    """Every held read waits for this, so it decodes less than `describe` does."""
    info = bytearray(_result_bytes(_GET_SUBVOL_INFO))
    fcntl.ioctl(descriptor, _GET_SUBVOL_INFO, info)
    written_in, own, changed_in = _CHANGES.unpack_from(info)
    # After a crash, btrfs replays the writes that were synced since its last transaction, and does not count them in
    # `changed_in`. They would be neither sent to a standby nor set aside.
    return bool(own != live_id or max(changed_in, written_in) > transaction)


def open_inode(descriptor: int, inode: int, created_in: int, flags: int) -> int:
    """Open a file of the subvolume that is open as `descriptor` by its number, and return its descriptor."""
    subvolume, _ = look_up_inode(descriptor, TOP_DIRECTORY)
    handle = _HANDLE.pack(inode, subvolume, created_in % 2**32)
    return open_by_handle(descriptor, _HANDLE_TYPE, handle, flags)


def look_up_inode(descriptor: int, inode: int) -> tuple[int, bytes]:
    """Return the number of the subvolume that is open as `descriptor`, and the path of `inode` in it."""
    request = bytearray(struct.pack("=QQ4080x", 0, inode))
    fcntl.ioctl(descriptor, _INODE_LOOKUP, request)
    number, path = struct.unpack("=Q8x4080s", request)
    return number, path.partition(b"\0")[0].rstrip(b"/")


def has_nested_subvolumes(subvolume: Path) -> bool:
    """Return whether it contains others, which a snapshot leaves out."""
    try:
        count = query(subvolume, _GET_SUBVOL_ROOTREF)[4088]
        return count > 0
    except OSError as error:
        if error.errno == errno.EOVERFLOW:  # it has more than the result can list
            return True
        raise


def create(path: Path, source: Path | None, *, is_read_only: bool = False) -> None:
    """Create a snapshot of `source`, which is on disk when this returns, or else an empty and writable subvolume."""
    name = os.fsencode(path.name)
    with opened(path.parent) as directory:
        if source is None:
            fcntl.ioctl(directory, _SUBVOL_CREATE, bytearray(struct.pack("=q4088s", 0, name)))
            return
        flags = _MAKE_READ_ONLY if is_read_only else 0
        with opened(source) as original:
            fcntl.ioctl(directory, _SNAP_CREATE_V2, bytearray(struct.pack("=q8xQ32x4040s", original, flags, name)))


def send(snapshot: Path, parent: Path, output: int) -> None:
    """Write to the descriptor `output` what `btrfs send -p` would: how `snapshot` differs from `parent`."""
    with opened(parent) as descriptor:
        parent_number, _ = look_up_inode(descriptor, TOP_DIRECTORY)

    # The stream may refer to the parent's data instead of repeating it.
    clone_sources = array.array("Q", [parent_number])
    address, count = clone_sources.buffer_info()
    with opened(snapshot) as descriptor:
        fcntl.ioctl(descriptor, _SEND, bytearray(struct.pack("=qQQQ40x", output, count, address, parent_number)))


def mark_received(subvolume: Path, sent_id: bytes, sent_in: int) -> None:
    """Record which snapshot of another node this was received from, and make it read-only."""
    with opened(subvolume) as descriptor:
        fcntl.ioctl(descriptor, _SET_RECEIVED_SUBVOL, bytearray(struct.pack("=16sQ176x", sent_id, sent_in)))
        fcntl.ioctl(descriptor, _SUBVOL_SETFLAGS, struct.pack("=Q", _MAKE_READ_ONLY))
