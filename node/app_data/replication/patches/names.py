"""Write the commands that create, rename and delete files. Blocks; raises OSError and NeedsSnapshotError.

No directory moves within a patch. So one that still exists has the same path before and after it.
"""

import posixpath
import stat
from collections.abc import Iterator
from typing import NamedTuple

from node.app_data.pool import subvolumes
from node.app_data.pool.tree_search import TOP_DIRECTORY, ItemType
from node.app_data.replication.patches.changes import InodeChange
from node.app_data.replication.patches.items import Entry, read_entry, read_link_target
from node.app_data.replication.patches.known_tree import Trees
from node.app_data.replication.patches.limits import PATH_BYTES_MAX, NeedsSnapshotError
from node.app_data.replication.send_stream.commands import Attribute, Kind, encode_command


class _Name(NamedTuple):
    path: bytes
    entry: Entry


def path_of(trees: Trees, inode: int) -> bytes:
    """Return a path of a live file. That of the top directory is empty."""
    if inode == TOP_DIRECTORY:
        return b""
    _, path = subvolumes.look_up_inode(trees.live, inode)
    return path


def name_commands(trees: Trees, changes: list[InodeChange]) -> list[bytes]:
    """Return the commands after which every file has its live names. A new file is still empty."""
    lost: list[_Name] = []
    gained: list[_Name] = []
    for change in changes:
        if stat.S_ISDIR(change.after.mode) and any(change.items):
            directory = path_of(trees, change.number)
            lost += (_name_in(directory, item) for item in change.items.removed.values())
            gained += (_name_in(directory, item) for item in change.items.added.values())

    new = {change.number: change for change in changes if change.before is None}
    named = {name.entry.inode for name in gained}
    if len(named) < len(gained):
        raise NeedsSnapshotError("a file has a new hard link")
    if not named.issuperset(new):
        raise NeedsSnapshotError("a new file has no name")
    if any(name.entry.is_directory and name.entry.inode not in new for name in gained):
        raise NeedsSnapshotError("a directory was renamed")

    moving = named.difference(new)
    commands = list(_remove(_with_contents(trees, lost), moving))
    commands += map(_create, new.values())

    # A directory's path is shorter than those of its files.
    for name in sorted(gained, key=lambda name: len(name.path)):
        paths = {Attribute.PATH: _waiting_place(name.entry.inode), Attribute.PATH_TO: name.path}
        commands.append(encode_command(Kind.RENAME, paths))
    return commands


def _name_in(directory: bytes, item: bytes) -> _Name:
    entry = read_entry(item)
    path = posixpath.join(directory, entry.name)
    if len(path) > PATH_BYTES_MAX:
        raise NeedsSnapshotError("a path is too long")
    return _Name(path, entry)


def _with_contents(trees: Trees, lost: list[_Name]) -> list[_Name]:
    """Add all that the deleted directories had. Each name comes before that of its directory."""
    found = []
    remaining = list(lost)
    while remaining:
        name = remaining.pop()
        found.append(name)
        if name.entry.is_directory:
            items = trees.known_items(name.entry.inode, ItemType.DIRECTORY_ENTRY)
            remaining += (_name_in(name.path, item) for item in items.values())
    return found[::-1]


def _remove(lost: list[_Name], moving: set[int]) -> Iterator[bytes]:
    """Yield the commands that take names away. The inodes that are `moving` wait for their new ones."""
    unseen = set(moving)
    for path, entry in lost:
        if entry.inode in unseen:
            unseen.remove(entry.inode)
            yield encode_command(Kind.RENAME, {Attribute.PATH: path, Attribute.PATH_TO: _waiting_place(entry.inode)})
        else:
            yield encode_command(Kind.RMDIR if entry.is_directory else Kind.UNLINK, {Attribute.PATH: path})
    if unseen:
        raise NeedsSnapshotError("a file has a new hard link")


def _create(change: InodeChange) -> bytes:
    mode = change.after.mode
    attributes: dict[Attribute, bytes | int] = {
        Attribute.PATH: _waiting_place(change.number),
        Attribute.INODE: change.number,
    }
    if stat.S_ISREG(mode):
        return encode_command(Kind.MKFILE, attributes)
    if stat.S_ISDIR(mode):
        return encode_command(Kind.MKDIR, attributes)
    if stat.S_ISLNK(mode) and 0 in change.items.added:
        attributes[Attribute.PATH_LINK] = read_link_target(change.items.added[0])
        return encode_command(Kind.SYMLINK, attributes)
    raise NeedsSnapshotError("a new file is a device, a pipe or a socket")


def _waiting_place(inode: int) -> bytes:
    """Return where a file is until it gets its name.

    That is beside the volumes, where no app can write. There a new file inherits no ACL or flags from its directory.
    """
    return b".patch-%d" % inode
