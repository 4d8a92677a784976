"""Apply a stream's commands to the files in the working directory. Every function blocks and raises OSError."""

import errno
import fcntl
import os
import stat
import struct
from collections.abc import Callable, Generator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Final

from node.app_data.replication.send_stream.commands import Attribute, Attributes, InvalidStreamError, Kind
from node.app_data.replication.send_stream.file_flags import COPIED_FLAGS, NO_COPY_ON_WRITE
from node.core.host.system_calls import copy_range, punch_hole

_GET_FLAGS: Final = 0x80086601
_SET_FLAGS: Final = 0x40086602
_COMPRESSION_FLAGS: Final = 0x4 | 0x400
COMPRESSION_XATTR: Final = b"btrfs.compression"
"""`chattr +c` sets it. btrfs rejects both for a file without checksums, so a standby may have to do without them."""
WRITEBACK_BYTES: Final = 4 * 2**20
"""The disk gets a file's data in steps of this size. It then works while more arrives, and not only at the sync."""


class FileChanges:
    """Changes the files of one snapshot. `find_snapshot` returns the path of the snapshot with a given UUID.

    A file stays open while consecutive commands change its contents, so call `close` after the last one.
    """

    def __init__(self, find_snapshot: Callable[[bytes], Path]) -> None:
        self._find_snapshot = find_snapshot
        self.flags_of_new_files: dict[int, int] = {}
        """The flags that files get when they are created, by the owner's inode number."""
        self._open_path: bytes | None = None
        self._open_file = -1
        self._closing = ExitStack()
        self._unflushed_bytes = 0

    def close(self) -> None:
        """Close the file that the last command has left open, if any."""
        self._open_path = None
        self._unflushed_bytes = 0
        self._closing.close()

    def apply(self, kind: Kind, attributes: Attributes) -> None:
        """Apply one command. Raises InvalidStreamError if it is not a change of a file."""
        path = attributes.path()
        if kind in {Kind.WRITE, Kind.HOLE, Kind.CLONE, Kind.TRUNCATE}:
            self._change_contents(self._open(path), kind, attributes)
            return

        self.close()  # after any other command, the same path may name another file
        match kind:
            case Kind.MKFILE | Kind.MKDIR | Kind.MKNOD | Kind.MKFIFO | Kind.MKSOCK | Kind.SYMLINK:
                self._create(path, kind, attributes)
            case Kind.RENAME:
                os.rename(path, attributes.path(Attribute.PATH_TO))
            case Kind.LINK:
                os.link(attributes.path(Attribute.PATH_LINK), path, follow_symlinks=False)
            case Kind.UNLINK:
                os.unlink(path)
            case Kind.RMDIR:
                os.rmdir(path)
            case _:
                _change_metadata(path, kind, attributes)

    def _open(self, path: bytes) -> int:
        if path != self._open_path:
            self.close()
            self._open_file = self._closing.enter_context(_opened_file(path, os.O_WRONLY))
            self._open_path = path
        return self._open_file

    def _create(self, path: bytes, kind: Kind, attributes: Attributes) -> None:
        """Create a file of any type. Later commands give it its name, owner and mode."""
        match kind:
            case Kind.MKFILE:
                os.mknod(path, stat.S_IFREG | 0o600)
            case Kind.MKDIR:
                os.mkdir(path, 0o700)
            case Kind.SYMLINK:
                os.symlink(attributes.raw(Attribute.PATH_LINK), path)
            case _:
                file_type = stat.S_IFMT(attributes.number(Attribute.MODE))
                os.mknod(path, file_type | 0o600, attributes.number(Attribute.RDEV))

        # Flags can be set only through an open file, and opening a device or a pipe has side effects.
        flags = self.flags_of_new_files.get(attributes.number(Attribute.INODE))
        if not flags or kind not in {Kind.MKFILE, Kind.MKDIR}:
            return
        if kind is Kind.MKDIR or flags & NO_COPY_ON_WRITE:
            _set_flags(path, flags)
            return

        # On many kernels, setting another flag on an empty file turns its checksums on, despite `nodatasum`.
        os.truncate(path, 1)
        _set_flags(path, flags)
        os.truncate(path, 0)

    def _change_contents(self, file: int, kind: Kind, attributes: Attributes) -> None:
        if kind is Kind.TRUNCATE:
            os.ftruncate(file, attributes.number(Attribute.SIZE))
            return

        offset = attributes.number(Attribute.FILE_OFFSET)
        if kind is Kind.WRITE:
            data = attributes.raw(Attribute.DATA)
            _write(file, offset, data)
            self._flush_when_due(file, len(data))
        elif kind is Kind.HOLE:
            _make_hole(file, offset, attributes.number(Attribute.SIZE))
        else:
            snapshot = self._find_snapshot(attributes.raw(Attribute.CLONE_UUID))
            source_offset = attributes.number(Attribute.CLONE_OFFSET)
            source_path = os.path.join(bytes(snapshot), attributes.path(Attribute.CLONE_PATH))
            with _opened_file(source_path, os.O_RDONLY) as source:
                _clone(source, source_offset, file, offset, attributes.number(Attribute.CLONE_LENGTH))

    def _flush_when_due(self, file: int, written_bytes: int) -> None:
        self._unflushed_bytes += written_bytes
        if self._unflushed_bytes >= WRITEBACK_BYTES:
            # This starts the writes without waiting for them, and frees the pages of those that have ended.
            os.posix_fadvise(file, 0, 0, os.POSIX_FADV_DONTNEED)
            self._unflushed_bytes = 0


def change_flags(path: bytes, flags: int, parent: Path) -> None:
    """Give new flags to a file that is still as it is in the snapshot `parent`."""
    status = os.lstat(path)
    if stat.S_ISDIR(status.st_mode):
        _set_flags(path, flags)
        return

    with _opened_file(path, os.O_WRONLY) as file:
        if not (_flags_of(file) ^ flags) & NO_COPY_ON_WRITE:
            _set_flags(path, flags)
            return

        # The kernel changes this flag only while a file is empty. The rest of the stream may build on the old contents,
        # so they are put back.
        os.ftruncate(file, 0)
        _set_flags(path, flags)
        os.ftruncate(file, status.st_size)
        with _opened_file(os.path.join(bytes(parent), path), os.O_RDONLY) as original:
            _copy_without_holes(original, file)


def _change_metadata(path: bytes, kind: Kind, attributes: Attributes) -> None:
    match kind:
        case Kind.CHMOD:
            os.chmod(path, attributes.number(Attribute.MODE))
        case Kind.CHOWN:
            _change_owner(path, attributes.number(Attribute.UID), attributes.number(Attribute.GID))
        case Kind.UTIMES:
            times = (attributes.time_ns(Attribute.ATIME), attributes.time_ns(Attribute.MTIME))
            os.utime(path, ns=times, follow_symlinks=False)
        case Kind.SET_XATTR:
            _set_xattr(path, attributes.raw(Attribute.XATTR_NAME), attributes.raw(Attribute.XATTR_DATA))
        case Kind.REMOVE_XATTR:
            _remove_xattr(path, attributes.raw(Attribute.XATTR_NAME))
        case _:
            raise InvalidStreamError(f"the command {kind.name} is out of place")


def _change_owner(path: bytes, user: int, group: int) -> None:
    """Change the owner and keep the mode. The stream has a command for the mode only if that has changed too."""
    mode = os.lstat(path).st_mode
    os.chown(path, user, group, follow_symlinks=False)
    if mode & (stat.S_ISUID | stat.S_ISGID):
        os.chmod(path, stat.S_IMODE(mode))


def _set_xattr(path: bytes, name: bytes, value: bytes) -> None:
    try:
        os.setxattr(path, name, value, follow_symlinks=False)
    except OSError as error:
        if name != COMPRESSION_XATTR or error.errno != errno.EINVAL:
            raise


def _remove_xattr(path: bytes, name: bytes) -> None:
    try:
        os.removexattr(path, name, follow_symlinks=False)
    except OSError as error:
        # The kernel removes a file's capabilities by itself when an earlier command changes the file.
        if error.errno != errno.ENODATA:
            raise


@contextmanager
def _opened_file(path: bytes, access: int) -> Generator[int]:
    """Open a regular file. Anything else could be a device of this host, which an app's volume may contain."""
    if not stat.S_ISREG(os.lstat(path).st_mode):
        raise OSError(errno.EINVAL, "it is not a regular file", path)
    descriptor = os.open(path, access | os.O_NOFOLLOW | os.O_NOATIME)
    try:
        yield descriptor
    finally:
        os.close(descriptor)


def _write(file: int, offset: int, data: bytes) -> None:
    written = 0
    while written < len(data):
        written += os.pwrite(file, data[written:], offset + written)


def _make_hole(file: int, offset: int, length: int) -> None:
    """Make a range read as zeros. Like the write that it stands for, this may extend the file."""
    size = os.fstat(file).st_size
    if offset < size:
        punch_hole(file, offset, length)
    if size < offset + length:
        os.ftruncate(file, offset + length)


def _clone(source: int, source_offset: int, target: int, target_offset: int, length: int) -> None:
    """Share the blocks of a range. The kernel copies them instead if it cannot, as between `+C` and other files."""
    done = 0
    while done < length:
        copied = copy_range(source, source_offset + done, target, target_offset + done, length - done)
        if not copied:
            raise InvalidStreamError("a file that it copies from is too short")
        done += copied


def _copy_without_holes(source: int, target: int) -> None:
    end = 0
    while True:
        try:
            start = os.lseek(source, end, os.SEEK_DATA)
        except OSError as error:
            if error.errno == errno.ENXIO:  # no data follows
                return
            raise
        end = os.lseek(source, start, os.SEEK_HOLE)
        _clone(source, start, target, start, end - start)


def _flags_of(descriptor: int) -> int:
    flags: int = struct.unpack("=I", fcntl.ioctl(descriptor, _GET_FLAGS, bytes(4)))[0]
    return flags


def _set_flags(path: bytes, flags: int) -> None:
    """Set the flags that are copied from the owner, and keep the others."""
    descriptor = os.open(path, os.O_RDONLY | os.O_NOFOLLOW)
    try:
        others = _flags_of(descriptor) & ~sum(COPIED_FLAGS.values())
        try:
            fcntl.ioctl(descriptor, _SET_FLAGS, struct.pack("=I", others | flags))
        except OSError as error:
            # btrfs rejects compression beside `+C`, and for a file without checksums even if that has inherited it.
            if error.errno != errno.EINVAL:
                raise
            # It also rejects `+C` in the same call that turns compression off.
            uncompressed = _flags_of(descriptor) & ~_COMPRESSION_FLAGS
            fcntl.ioctl(descriptor, _SET_FLAGS, struct.pack("=I", uncompressed))
            fcntl.ioctl(descriptor, _SET_FLAGS, struct.pack("=I", others & ~_COMPRESSION_FLAGS | flags))
    finally:
        os.close(descriptor)
