"""Write the commands that give a file its live owner, mode, extended attributes and times. Never blocks."""

import stat
from collections.abc import Iterator
from typing import Final

from node.app_data.pool.tree_search import Inode
from node.app_data.replication.patches.changes import InodeChange
from node.app_data.replication.patches.limits import NeedsSnapshotError
from node.app_data.replication.send_stream.commands import Attribute, Kind, encode_command
from node.app_data.replication.send_stream.file_flags import NO_COPY_ON_WRITE, as_chattr_flags

_CAPABILITIES: Final = b"security.capability"
"""The kernel removes this attribute whenever a command changes the file's contents or owner."""


def check_flags(change: InodeChange) -> None:
    """Raise NeedsSnapshotError if a file's flags rule out a patch."""
    flags = as_chattr_flags(change.after.flags)
    if flags != (0 if change.before is None else as_chattr_flags(change.before.flags)):
        raise NeedsSnapshotError("a file has new flags")
    if flags & NO_COPY_ON_WRITE and stat.S_ISREG(change.after.mode):  # its extents do not show what was written
        raise NeedsSnapshotError("a file is written in place")


def metadata_commands(change: InodeChange, path: bytes) -> Iterator[bytes]:
    """Yield the last commands for a file. Their order matters, because each can change what a later one sets."""
    before = change.before
    after = change.after
    if before is None or (before.user, before.group) != (after.user, after.group):
        yield encode_command(Kind.CHOWN, {Attribute.PATH: path, Attribute.UID: after.user, Attribute.GID: after.group})
    if (before is None or before.mode != after.mode) and not stat.S_ISLNK(after.mode):
        yield encode_command(Kind.CHMOD, {Attribute.PATH: path, Attribute.MODE: stat.S_IMODE(after.mode)})

    for name in sorted(change.xattrs_before.keys() - change.xattrs_after.keys()):
        yield encode_command(Kind.REMOVE_XATTR, {Attribute.PATH: path, Attribute.XATTR_NAME: name})
    for name, value in change.xattrs_after.items():
        if name == _CAPABILITIES or value != change.xattrs_before.get(name):
            xattr = {Attribute.PATH: path, Attribute.XATTR_NAME: name, Attribute.XATTR_DATA: value}
            yield encode_command(Kind.SET_XATTR, xattr)
    yield times_command(after, path)


def times_command(inode: Inode, path: bytes) -> bytes:
    """Return the command that sets a file's times."""
    times = {Attribute.PATH: path, Attribute.ATIME: inode.accessed_at, Attribute.MTIME: inode.modified_at}
    return encode_command(Kind.UTIMES, times)
