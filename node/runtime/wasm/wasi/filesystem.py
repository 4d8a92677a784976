# ruff: noqa: D102, D103 - documented by the WIT, whose methods take other instances of their class
"""`wasi:filesystem` on the guest's mounts."""

import errno
import os
import stat
import time
from typing import Any, Final

from node.core.host.system_calls import append_atomically
from node.runtime.wasm.wasi.host import running
from node.runtime.wasm.wasi.path_resolution import os_error, resolve_beneath
from node.runtime.wasm.wasi.registry import Interface, Resource, WasiError, exported
from node.runtime.wasm.wasi.streams import CHUNK_BYTES, InputStream, OutputStream, StreamFailure, closed, failed

_OPEN_FILES_MAX: Final = 256
_ERROR_CODES: Final = {
    errno.EACCES: "access", errno.EAGAIN: "would-block", errno.EBADF: "bad-descriptor", errno.EBUSY: "busy",
    errno.EDQUOT: "quota", errno.EEXIST: "exist", errno.EFBIG: "file-too-large", errno.EILSEQ: "illegal-byte-sequence",
    errno.EINVAL: "invalid", errno.EISDIR: "is-directory", errno.ELOOP: "loop", errno.EMLINK: "too-many-links",
    errno.ENAMETOOLONG: "name-too-long", errno.ENODEV: "no-device", errno.ENOENT: "no-entry",
    errno.ENOMEM: "insufficient-memory", errno.EMFILE: "insufficient-memory", errno.ENOSPC: "insufficient-space",
    errno.ENOTDIR: "not-directory", errno.ENOTEMPTY: "not-empty", errno.ENOTSUP: "unsupported",
    errno.ENXIO: "no-such-device", errno.EOVERFLOW: "overflow", errno.EPERM: "not-permitted", errno.EPIPE: "pipe",
    errno.EROFS: "read-only", errno.ESPIPE: "invalid-seek", errno.ETXTBSY: "text-file-busy",
    errno.EXDEV: "cross-device",
}  # fmt: skip
_TYPES: Final = {
    stat.S_IFBLK: "block-device", stat.S_IFCHR: "character-device", stat.S_IFDIR: "directory", stat.S_IFIFO: "fifo",
    stat.S_IFLNK: "symbolic-link", stat.S_IFREG: "regular-file", stat.S_IFSOCK: "socket",
}  # fmt: skip
_OPEN_FLAGS: Final = {
    "create": os.O_CREAT, "directory": os.O_DIRECTORY, "exclusive": os.O_EXCL, "truncate": os.O_TRUNC,
    "file-integrity-sync": os.O_SYNC, "data-integrity-sync": os.O_DSYNC,
}  # fmt: skip
_FOLLOW: Final = "symlink-follow"
_MUTATE: Final = "mutate-directory"

_Flags = frozenset[str]
_Timestamp = tuple[str, Any]


def _error_code(error: OSError) -> str:
    return _ERROR_CODES.get(error.errno or 0, "io")


_types = Interface("wasi:filesystem/types", _error_code)
_preopens = Interface("wasi:filesystem/preopens")
INTERFACES: Final = (_types, _preopens)


class _OpenFile:
    """A file descriptor that stays open for as long as a `Descriptor` or a stream refers to it."""

    number = -1

    def __init__(self, path: str, flags: int, directory: int | None = None) -> None:
        self._host = running.host
        if self._host.open_files >= _OPEN_FILES_MAX:
            raise os_error(errno.EMFILE)
        # O_NONBLOCK, because nothing could interrupt the wait for a FIFO.
        self.number = os.open(path, flags | os.O_NONBLOCK | os.O_NOCTTY, 0o666, dir_fd=directory)
        self._host.open_files += 1

    def __del__(self) -> None:
        if self.number >= 0:
            os.close(self.number)
            self._host.open_files -= 1


class _FileInput(InputStream):
    def __init__(self, file: _OpenFile, offset: int) -> None:
        self._file = file
        self._offset = offset

    def take(self, size_bytes: int) -> bytes:
        try:
            content = os.pread(self._file.number, size_bytes, self._offset)
        except OSError as error:
            raise failed(_types.name, _error_code(error)) from error
        if size_bytes and not content:
            raise closed()
        self._offset += len(content)
        return content


class _FileWriter:
    """Writes from `offset` on, or appends if that is None."""

    def __init__(self, file: _OpenFile, offset: int | None) -> None:
        self._file = file
        self._offset = offset

    def __call__(self, content: bytes) -> None:
        try:
            while content:
                if self._offset is None:
                    # Concurrent requests may append to the same file.
                    written = append_atomically(self._file.number, content)
                else:
                    written = os.pwrite(self._file.number, content, self._offset)
                    self._offset += written
                content = content[written:]
        except OSError as error:
            raise failed(_types.name, _error_code(error)) from error


@_types.resource("directory-entry-stream")
class DirectoryEntries(Resource):
    """Lists a directory incrementally."""

    def __init__(self, directory: _OpenFile) -> None:
        self._directory = _OpenFile(".", os.O_RDONLY | os.O_DIRECTORY, directory.number)  # with its own position
        self._entries = os.scandir(self._directory.number)

    @exported
    def read_directory_entry(self) -> dict[str, str] | None:
        for entry in self._entries:
            try:
                entry.name.encode()
                return {"type": _type_of(entry.stat(follow_symlinks=False)), "name": entry.name}
            except UnicodeEncodeError as error:
                raise WasiError("illegal-byte-sequence") from error
            except FileNotFoundError:
                continue
        return None

    def close(self) -> None:
        self._entries.close()


@_types.resource("descriptor")
class Descriptor(Resource):
    """An open file or directory. `may_change` is False everywhere in a read-only mount."""

    def __init__(self, file: _OpenFile, flags: _Flags, *, may_change: bool) -> None:
        self._file = file
        self._number = file.number
        self._flags = flags
        self._may_change = may_change

    def _changing(self) -> int:
        if not self._may_change:
            raise WasiError("not-permitted")
        return self._number

    def _file_for(self, access: str) -> _OpenFile:
        if access not in self._flags:
            raise WasiError("bad-descriptor")
        return self._file

    @exported
    def read_via_stream(self, offset: int) -> InputStream:
        return _FileInput(self._file_for("read"), offset)

    @exported
    def write_via_stream(self, offset: int) -> OutputStream:
        return OutputStream(_FileWriter(self._file_for("write"), offset))

    @exported
    def append_via_stream(self) -> OutputStream:
        return OutputStream(_FileWriter(self._file_for("write"), None))

    @exported
    def advise(self, _offset: int, _length: int, _advice: str) -> None:
        """Ignore the advice, as the interface allows."""

    @exported
    def sync_data(self) -> None:
        os.fdatasync(self._number)

    @exported
    def sync(self) -> None:
        os.fsync(self._number)

    @exported
    def get_flags(self) -> _Flags:
        return self._flags

    @exported
    def get_type(self) -> str:
        return _type_of(os.fstat(self._number))

    @exported
    def set_size(self, size_bytes: int) -> None:
        os.ftruncate(self._changing(), size_bytes)

    @exported
    def set_times(self, accessed: _Timestamp, modified: _Timestamp) -> None:
        os.utime(self._changing(), ns=_new_times(os.fstat(self._number), accessed, modified))

    @exported
    def read(self, size_bytes: int, offset: int) -> tuple[bytes, bool]:
        content = os.pread(self._file_for("read").number, min(size_bytes, CHUNK_BYTES), offset)
        return content, size_bytes > 0 and not content

    @exported
    def write(self, content: bytes, offset: int) -> int:
        return os.pwrite(self._file_for("write").number, content, offset)

    @exported
    def read_directory(self) -> DirectoryEntries:
        return DirectoryEntries(self._file)

    @exported
    def create_directory_at(self, path: str) -> None:
        with resolve_beneath(self._changing(), _without_slash(path)) as (directory, name):
            os.mkdir(name, dir_fd=directory)

    @exported
    def stat(self) -> dict[str, Any]:
        return _describe(os.fstat(self._number))

    @exported
    def stat_at(self, path_flags: _Flags, path: str) -> dict[str, Any]:
        return _describe(self._status_at(path_flags, path))

    def _status_at(self, path_flags: _Flags, path: str) -> os.stat_result:
        with resolve_beneath(self._number, path, follow=_FOLLOW in path_flags) as (directory, name):
            return os.stat(name, dir_fd=directory, follow_symlinks=False)

    @exported
    def set_times_at(self, path_flags: _Flags, path: str, accessed: _Timestamp, modified: _Timestamp) -> None:
        with resolve_beneath(self._changing(), path, follow=_FOLLOW in path_flags) as (directory, name):
            times = _new_times(os.stat(name, dir_fd=directory, follow_symlinks=False), accessed, modified)
            os.utime(name, ns=times, dir_fd=directory, follow_symlinks=False)

    @exported
    def link_at(self, path_flags: _Flags, path: str, other: Descriptor, new_path: str) -> None:
        with (
            resolve_beneath(self._changing(), path, follow=_FOLLOW in path_flags) as (source, name),
            resolve_beneath(other._changing(), new_path) as (target, new_name),
        ):
            os.link(name, new_name, src_dir_fd=source, dst_dir_fd=target, follow_symlinks=False)

    @exported
    def open_at(self, path_flags: _Flags, path: str, open_flags: _Flags, flags: _Flags) -> Descriptor:
        is_writing = "write" in flags or "create" in open_flags or "truncate" in open_flags
        if "directory" in open_flags and len(open_flags) > 1:
            raise WasiError("invalid")
        root = self._changing() if is_writing else self._number
        mode = os.O_RDONLY if "write" not in flags else os.O_RDWR if "read" in flags else os.O_WRONLY
        for flag in open_flags | flags:
            mode |= _OPEN_FLAGS.get(flag, 0)
        follow = _FOLLOW in path_flags and "exclusive" not in open_flags
        with resolve_beneath(root, path, follow=follow) as (directory, name):
            file = _OpenFile(name, mode | os.O_NOFOLLOW, directory)
        granted = flags - {_MUTATE} if "write" in flags else flags - {_MUTATE} | {"read"}
        if self._may_change and stat.S_ISDIR(os.fstat(file.number).st_mode):
            granted |= {_MUTATE}
        return Descriptor(file, granted, may_change=self._may_change)

    @exported
    def readlink_at(self, path: str) -> str:
        with resolve_beneath(self._number, path) as (directory, name):
            target = os.readlink(name, dir_fd=directory)
        if target.startswith("/"):
            raise WasiError("not-permitted")
        return target

    @exported
    def remove_directory_at(self, path: str) -> None:
        with resolve_beneath(self._changing(), _without_slash(path)) as (directory, name):
            os.rmdir(name, dir_fd=directory)

    @exported
    def rename_at(self, path: str, other: Descriptor, new_path: str) -> None:
        with (
            resolve_beneath(self._changing(), _without_slash(path)) as (source, name),
            resolve_beneath(other._changing(), _without_slash(new_path)) as (target, new_name),
        ):
            # The kernel checks what a trailing slash demands, and follows no link in a rename.
            slash = "/" if path.endswith("/") or new_path.endswith("/") else ""
            os.rename(name + slash, new_name, src_dir_fd=source, dst_dir_fd=target)

    @exported
    def symlink_at(self, target: str, path: str) -> None:
        if target.startswith("/"):
            raise WasiError("not-permitted")
        with resolve_beneath(self._changing(), path) as (directory, name):
            os.symlink(target, name, dir_fd=directory)

    @exported
    def unlink_file_at(self, path: str) -> None:
        with resolve_beneath(self._changing(), path) as (directory, name):
            os.unlink(name, dir_fd=directory)

    @exported
    def is_same_object(self, other: Descriptor) -> bool:
        return os.path.sameopenfile(self._number, other._number)

    @exported
    def metadata_hash(self) -> dict[str, int]:
        return _identity(os.fstat(self._number))

    @exported
    def metadata_hash_at(self, path_flags: _Flags, path: str) -> dict[str, int]:
        return _identity(self._status_at(path_flags, path))


@_types.function
def filesystem_error_code(failure: StreamFailure) -> str | None:
    return failure.code if failure.interface == _types.name else None


@_preopens.function
def get_directories() -> list[tuple[Descriptor, str]]:
    directories = []
    for mount in running.host.setup.mounts:
        file = _OpenFile(".", os.O_RDONLY | os.O_DIRECTORY, mount.directory.descriptor)
        flags = frozenset(("read",) if mount.is_read_only else ("read", _MUTATE))
        directories.append((Descriptor(file, flags, may_change=not mount.is_read_only), mount.target))
    return directories


def _without_slash(path: str) -> str:
    return path.rstrip("/") or path


def _type_of(status: os.stat_result) -> str:
    return _TYPES.get(stat.S_IFMT(status.st_mode), "unknown")


def _identity(status: os.stat_result) -> dict[str, int]:
    """Guests use the lower half as the inode number."""
    return {"lower": hash((status.st_dev, status.st_ino)) % 2**64, "upper": status.st_ino}


def _describe(status: os.stat_result) -> dict[str, Any]:
    def datetime(at_ns: int) -> dict[str, int] | None:
        return None if at_ns < 0 else {"seconds": at_ns // 10**9, "nanoseconds": at_ns % 10**9}

    return {
        "type": _type_of(status),
        "link-count": status.st_nlink,
        "size": status.st_size,
        "data-access-timestamp": datetime(status.st_atime_ns),
        "data-modification-timestamp": datetime(status.st_mtime_ns),
        "status-change-timestamp": datetime(status.st_ctime_ns),
    }


def _new_times(status: os.stat_result, accessed: _Timestamp, modified: _Timestamp) -> tuple[int, int]:
    def choose(timestamp: _Timestamp, old_ns: int) -> int:
        case, at = timestamp
        if case == "timestamp":
            return int(at["seconds"] * 10**9 + at["nanoseconds"])
        return time.time_ns() if case == "now" else old_ns

    return choose(accessed, status.st_atime_ns), choose(modified, status.st_mtime_ns)
