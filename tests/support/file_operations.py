"""Random operations on the files of a directory, and a description of everything that they can change."""

import contextlib
import ctypes
import errno
import fcntl
import hashlib
import mmap
import os
import shutil
import stat
import struct
from pathlib import Path

from node.core.host.system_calls import copy_range

KIB = 1024
CHATTR_FLAGS = {"C": 0x800000, "S": 0x8, "d": 0x40, "A": 0x80, "D": 0x10000}
_COMPRESSION_FLAG = {"c": 0x4}
"""It changes only how the data is stored, so a standby need not keep it."""
_GET_FLAGS, _SET_FLAGS, _CLONE_RANGE = 0x80086601, 0x40086602, 0x4020940D
_DEDUPE_RANGE, _DEFRAGMENT_RANGE = 0xC0189436, 0x40309410
_COMPRESS_AND_START = 3
_NAMES = ("a", "b", "c", "two words", "new\nline", "-x", "o257-9-0", os.fsdecode(b"\xff\xfe"), "n" * 200)
_MODES = (0o644, 0o600, 0o755, 0o4755, 0o2775, 0o6711, 0o1777, 0)
_IDS = (0, 33, 999, 100_000)
_BIND_SERVICE_CAPABILITY = struct.pack("<5I", 0x02000001, 1 << 10, 0, 0, 0)
_FALLOCATE_MODES = {"allocate": 0, "allocate beyond the end": 1, "punch": 3, "zero": 16}
_REFUSALS = {errno.EEXIST, errno.EINVAL, errno.EISDIR, errno.ENOTDIR, errno.ENOTEMPTY, errno.ENODATA}
"""How the kernel rejects an operation that makes no sense, such as moving a directory into itself."""
_libc = ctypes.CDLL(None, use_errno=True)


@contextlib.contextmanager
def opened(path, access=os.O_RDONLY):
    descriptor = os.open(path, access)
    try:
        yield descriptor
    finally:
        os.close(descriptor)


def _flag_bits(descriptor):
    return struct.unpack("=I", fcntl.ioctl(descriptor, _GET_FLAGS, bytes(4)))[0]


def flags_of(path):
    """Return the letters that `lsattr` shows, of those that a user without privileges can set."""
    with opened(path) as descriptor:
        bits = _flag_bits(descriptor)
    return "".join(letter for letter, bit in CHATTR_FLAGS.items() if bits & bit)


def toggle_flag(path, letter):
    bit = (CHATTR_FLAGS | _COMPRESSION_FLAG)[letter]
    with opened(path) as descriptor:
        fcntl.ioctl(descriptor, _SET_FLAGS, struct.pack("=I", _flag_bits(descriptor) ^ bit))


def write_at(path, offset, data):
    with opened(path, os.O_WRONLY) as file:
        os.pwrite(file, data, offset)


def write_directly(path, offset, data):
    """Write with `O_DIRECT`, which needs a buffer that begins at a page."""
    with opened(path, os.O_WRONLY | os.O_DIRECT) as file, mmap.mmap(-1, len(data)) as buffer:
        buffer.write(data)
        os.pwrite(file, buffer, offset)


def fallocate(path, kind, offset, length):
    with opened(path, os.O_WRONLY) as file:
        assert _libc.fallocate(file, _FALLOCATE_MODES[kind], ctypes.c_int64(offset), ctypes.c_int64(length)) == 0


def clone_range(source_path, source_offset, target_path, target_offset, length):
    with opened(source_path) as source, opened(target_path, os.O_WRONLY) as target:
        fcntl.ioctl(target, _CLONE_RANGE, struct.pack("=qQQQ", source, source_offset, length, target_offset))


def acl_with(user, permissions=(7, 7, 5, 7, 0)):
    """Return an ACL as the value of its extended attribute. `permissions` has one number for each of its entries."""
    owner, named_user, group, mask, others = 0x01, 0x02, 0x04, 0x10, 0x20
    acl = struct.pack("<I", 2)
    for tag, allowed in zip((owner, named_user, group, mask, others), permissions, strict=True):
        acl += struct.pack("<HHi", tag, allowed, user if tag == named_user else -1)
    return acl


def everything_in(root):
    paths = [root]
    for directory, directories, files in os.walk(root):
        paths += [Path(directory, name) for name in directories + files]
    return sorted(paths)


def describe(root):
    """Return what a program can see of each file, except for its inode number and its times of access and change."""
    described, first_names = {}, {}
    for path in everything_in(root):
        name, status = str(path.relative_to(root)), path.lstat()
        xattrs = set(os.listxattr(path, follow_symlinks=False)) - {"btrfs.compression"}  # that of `chattr +c`
        facts = described[name] = {
            "mode": stat.filemode(status.st_mode),
            "owner": (status.st_uid, status.st_gid),
            "device": status.st_rdev,
            "modified": status.st_mtime_ns,
            "same file as": first_names.setdefault(status.st_ino, name),
            "xattrs": {key: os.getxattr(path, key, follow_symlinks=False) for key in xattrs},
        }
        if stat.S_ISLNK(status.st_mode):
            facts["target"] = path.readlink()
        if stat.S_ISREG(status.st_mode):
            facts["contents"] = (status.st_size, hashlib.sha1(path.read_bytes()).hexdigest())
        if stat.S_ISREG(status.st_mode) or stat.S_ISDIR(status.st_mode):
            facts["flags"] = flags_of(path)
    return described


class RandomOperations:
    """Each method whose name begins with `do_` is an operation. `weights` says how often one occurs, by default 1."""

    def __init__(self, rng):
        self.rng = rng
        self.weights = {}
        self.succeeded = set()
        self.names = sorted(name for name in dir(self) if name.startswith("do_"))

    def perform(self, root, count):
        """Perform operations under `root`, and return the names of those that succeeded."""
        performed = []
        weights = [self.weights.get(name, 1) for name in self.names]
        for name in self.rng.choices(self.names, weights, k=count):
            self._paths = [(path, path.lstat().st_mode) for path in everything_in(root)]
            try:
                getattr(self, name)()
            except LookupError:  # there is no file of the kind that it needs
                continue
            except OSError as error:
                if error.errno not in _REFUSALS:
                    raise
            else:
                self.succeeded.add(name)
                performed.append(name)
        return performed

    def _pick(self, *tests):
        return self.rng.choice([path for path, mode in self._paths if any(test(mode) for test in tests)])

    def _file(self):
        return self._pick(stat.S_ISREG)

    def _file_or_directory(self):
        return self._pick(stat.S_ISREG, stat.S_ISDIR)

    def _any(self):
        return self.rng.choice(self._paths[1:])[0]

    def _new_path(self):
        directories = [path for path, mode in self._paths if stat.S_ISDIR(mode) and len(bytes(path)) < 1500]
        return self.rng.choice(directories) / self.rng.choice(_NAMES)

    def _amount(self):
        """Return a size or offset: small enough to be stored inline, at a block's border, or anywhere."""
        return self.rng.choice(
            (self.rng.randrange(1, 3000), 4 * KIB * self.rng.randint(1, 60), self.rng.randrange(1, 300_000))
        )

    def _data(self):
        """Return random bytes, zeros, or bytes that can be compressed."""
        size = self._amount()
        repeated = (self.rng.randbytes(7) * size)[:size]
        return self.rng.choice((self.rng.randbytes(size), self.rng.randbytes(size), bytes(size), repeated))

    def do_create(self):
        with self._new_path().open("xb") as file:
            file.write(self.rng.choice((b"", self._data())))

    def do_create_with_flag(self):
        path = self._new_path()
        os.mknod(path)
        toggle_flag(path, self.rng.choice("CCdA"))
        path.write_bytes(self._data())

    def do_make_directory(self):
        self._new_path().mkdir()

    def do_make_deep_directories(self):
        path = self._new_path()
        for _ in range(self.rng.randint(2, 6)):
            path.mkdir()
            path /= self.rng.choice(_NAMES)
        path.write_bytes(self._data())

    def do_make_symlink(self):
        self._new_path().symlink_to(self.rng.choice(("a", "../b", "/nowhere", "x" * 200)))

    def do_make_special_file(self):
        kind = self.rng.choice((stat.S_IFIFO, stat.S_IFSOCK, stat.S_IFCHR, stat.S_IFBLK))
        os.mknod(self._new_path(), kind | 0o640, os.makedev(240, 70_000))

    def do_write(self):
        with opened(self._file(), os.O_WRONLY) as file:
            os.pwrite(file, self._data(), self.rng.choice((0, self._amount(), os.fstat(file).st_size)))
            if self.rng.random() < 0.2:
                os.fsync(file)

    def do_append(self):
        with self._file().open("ab") as file:
            file.write(self.rng.randbytes(self.rng.randrange(1, 200)))

    def do_write_directly(self):
        data = self.rng.randbytes(4 * KIB * self.rng.randint(1, 8))
        write_directly(self._file(), 4 * KIB * self.rng.randrange(60), data)

    def do_write_and_keep_the_times(self):
        path = self._file()
        before = path.stat()
        write_at(path, self.rng.choice(range(before.st_size)), self.rng.randbytes(1))
        os.utime(path, ns=(before.st_atime_ns, before.st_mtime_ns))

    def do_write_through_memory(self):
        with opened(self._file(), os.O_RDWR) as file:
            offset = self.rng.choice(range(os.fstat(file).st_size))
            with mmap.mmap(file, 0) as pages:
                pages[offset] ^= 0xFF

    def do_rewrite_sparsely(self):
        with opened(self._file(), os.O_WRONLY | os.O_TRUNC) as file:
            os.pwrite(file, self._data(), self._amount() * 3)

    def do_empty_and_toggle_copy_on_write(self):
        path = self._file()
        os.truncate(path, 0)
        toggle_flag(path, "C")
        path.write_bytes(self.rng.choice((b"", self._data())))

    def do_truncate(self):
        os.truncate(self._file(), self.rng.choice((0, self._amount())))

    def do_fallocate(self):
        fallocate(self._file(), self.rng.choice(list(_FALLOCATE_MODES)), self._amount(), self._amount())

    def do_shrink_and_grow_back(self):
        path = self._file()
        size = path.stat().st_size
        os.truncate(path, self.rng.choice(range(size)))
        os.truncate(path, size)

    def do_write_into_reserved_space(self):
        path, offset = self._file(), self._amount()
        fallocate(path, self.rng.choice(("allocate", "allocate beyond the end", "zero")), offset, 64 * KIB)
        write_at(path, offset + self.rng.randrange(60 * KIB), self.rng.randbytes(100))

    def do_defragment(self):
        flags = self.rng.choice((0, _COMPRESS_AND_START))
        with opened(self._file(), os.O_RDWR) as file:
            fcntl.ioctl(file, _DEFRAGMENT_RANGE, struct.pack("=QQQ24x", 0, 2**40, flags))

    def do_copy_and_dedupe(self):
        original, copy = self._file(), self._new_path()
        with copy.open("xb") as file:
            size = file.write(original.read_bytes())
        with opened(original) as source, opened(copy, os.O_WRONLY) as target:
            fcntl.ioctl(source, _DEDUPE_RANGE, struct.pack("=QQH6xq24x", 0, size, 1, target))

    def do_clone(self):
        source_offset, target_offset = (4 * KIB * self.rng.choice((0, 0, 1, 9)) for _ in range(2))
        length = self.rng.choice((0, 4 * KIB, 32 * KIB))
        clone_range(self._file(), source_offset, self._file(), target_offset, length)

    def do_copy_edit_and_rename(self):
        path = self._file()
        draft = path.with_name("draft")
        with opened(path) as source, draft.open("xb", buffering=0) as target:
            os.lseek(target.fileno(), copy_range(source, 0, target.fileno(), 0, 2**30), os.SEEK_SET)
            target.write(b"edited")
        draft.rename(path)

    def do_link(self):
        os.link(self._pick(stat.S_ISREG, stat.S_ISLNK, stat.S_ISFIFO), self._new_path(), follow_symlinks=False)

    def do_rename(self):
        self._any().rename(self._new_path())

    def do_rename_over_a_file(self):
        self._pick(stat.S_ISREG, stat.S_ISLNK).rename(self._file())

    def do_swap(self):
        first, second = self._any(), self._any()
        if _libc.renameat2(-100, bytes(first), -100, bytes(second), 2):
            raise OSError(ctypes.get_errno(), "cannot swap")

    def do_remove(self):
        path = self._any()
        shutil.rmtree(path) if stat.S_ISDIR(path.lstat().st_mode) else path.unlink()

    def do_replace_with_another_type(self):
        path = self._any()
        if stat.S_ISDIR(path.lstat().st_mode):
            shutil.rmtree(path)
            path.write_bytes(self._data())
        else:
            path.unlink()
            path.mkdir()

    def do_chmod(self):
        self._file_or_directory().chmod(self.rng.choice(_MODES))

    def do_chown(self):
        os.chown(self._any(), self.rng.choice(_IDS), self.rng.choice(_IDS), follow_symlinks=False)

    def do_chown_and_keep_the_mode(self):
        path = self._file_or_directory()
        mode = stat.S_IMODE(path.stat().st_mode)
        os.chown(path, self.rng.choice(_IDS), self.rng.choice(_IDS))
        path.chmod(mode)

    def do_set_times(self):
        time_ns = self.rng.randrange(-(10**18), 4 * 10**18)
        os.utime(self._any(), ns=(time_ns, time_ns), follow_symlinks=False)

    def do_set_xattr(self):
        value = self.rng.randbytes(self.rng.choice((0, 10, 2000)))
        os.setxattr(self._file_or_directory(), self.rng.choice(("user.a", "user.b", "trusted.c")), value)

    def do_remove_xattr(self):
        path = self._file_or_directory()
        os.removexattr(path, self.rng.choice(sorted(os.listxattr(path))))

    def do_set_capability(self):
        os.setxattr(self._file(), "security.capability", _BIND_SERVICE_CAPABILITY)

    def do_set_acl(self):
        acl = acl_with(self.rng.choice(_IDS), self.rng.choices(range(8), k=5))
        if self.rng.random() < 0.5:
            os.setxattr(self._file_or_directory(), "system.posix_acl_access", acl)
        else:
            os.setxattr(self._pick(stat.S_ISDIR), "system.posix_acl_default", acl)

    def do_toggle_flag(self):
        path = self._file_or_directory()
        toggle_flag(path, self.rng.choice("CCdAD" if path.is_dir() else "CSdA"))

    def do_toggle_compression(self):
        toggle_flag(self._file_or_directory(), "c")


class OperationsWithOpenFiles(RandomOperations):
    """Also keeps files open from one call of `perform` to the next, with and without a name."""

    def __init__(self, rng):
        super().__init__(rng)
        self._open_files = []

    def close(self):
        while self._open_files:
            os.close(self._open_files.pop())

    def do_open_and_delete(self):
        path = self._file()
        self._open_files.append(os.open(path, os.O_RDWR))
        path.unlink()

    def do_open_without_a_name(self):
        self._open_files.append(os.open(self._pick(stat.S_ISDIR), os.O_RDWR | os.O_TMPFILE))
        os.write(self._open_files[-1], self._data())

    def do_write_to_an_open_file(self):
        os.pwrite(self.rng.choice(self._open_files), self._data(), self._amount())

    def do_name_an_open_file(self):
        file = self.rng.choice(self._open_files)
        try:
            with opened("/proc/self/fd") as descriptors:
                os.link(str(file), self._new_path(), src_dir_fd=descriptors)
        except FileNotFoundError as error:
            raise LookupError("a file that was deleted cannot get a name") from error

    def do_close_a_file(self):
        file = self.rng.choice(self._open_files)
        self._open_files.remove(file)
        os.close(file)
