"""A standby's comparison of its patched copy with the next snapshot finds every difference, and nothing else."""

import os
import shutil
import socket
import stat
import subprocess
import sys

import pytest

from node.app_data.pool import subvolumes
from node.app_data.replication.patches import comparison
from node.app_data.replication.patches.comparison import find_difference
from node.core.host.system_calls import punch_hole
from tests.support.file_operations import KIB, acl_with, clone_range, everything_in, opened, toggle_flag, write_at
from tests.support.snapshot_copies import mounted_btrfs

pytestmark = pytest.mark.medium

BLOCK = 4 * KIB
DATA = os.urandom(64 * BLOCK)
TEXT = b"".join(b"line %d\n" % number for number in range(20_000))


def run(*command):
    subprocess.run(command, check=True, capture_output=True)


def fill(volume):
    (volume / "a/b/c").mkdir(parents=True)
    (volume / "a/b/c/file").write_bytes(DATA)
    (volume / "inline").write_text("small")
    (volume / "empty").touch()
    (volume / "link").symlink_to("inline")
    os.mknod(volume / "device", stat.S_IFCHR | 0o600, os.makedev(240, 1))
    os.mkfifo(volume / "pipe")
    os.setxattr(volume / "inline", "user.old", b"value")
    for name in ("x", "y"):
        (volume / f"{name}1").write_text("twins")
        os.link(volume / f"{name}1", volume / f"a/{name}2")
        (volume / f"tree {name}").mkdir()
        (volume / f"tree {name}/file").write_text(name)

    (volume / "compressed").touch()
    toggle_flag(volume / "compressed", "c")
    (volume / "compressed").write_bytes(TEXT)
    with opened(volume / "fragmented", os.O_WRONLY | os.O_CREAT) as file:
        for number in range(2000):
            os.pwrite(file, b"extent", 2 * BLOCK * number)


class Pair:
    """A base, and the two snapshots of it that a test compares."""

    def __init__(self, base, directory):
        self.base, self.patched, self.snapshot = base, directory / "patched", directory / "snapshot"

    def create(self, in_patched=None, in_snapshot=None):
        for path, change in ((self.patched, in_patched), (self.snapshot, in_snapshot)):
            subvolumes.create(path, self.base)
            if change:
                change(path / "volume")
            seal(path)

    def difference(self, in_patched=None, in_snapshot=None):
        self.create(in_patched, in_snapshot)
        return find_difference(self.base, self.patched, self.snapshot)


def seal(subvolume):
    """Make it read-only, after giving one time to all that has just been modified, so that times reveal nothing."""
    for path in everything_in(subvolume):
        if path.lstat().st_mtime > 1000:
            os.utime(path, (1, 1), follow_symlinks=False)
    run("sync", "-f", subvolume)
    subvolumes.mark_received(subvolume, os.urandom(16), 1)


@pytest.fixture(scope="module")
def base(tmp_path_factory):
    with mounted_btrfs(tmp_path_factory.mktemp("comparison")) as root:
        subvolumes.create(root / "base", None)
        fill(root / "base/volume")
        seal(root / "base")
        yield root / "base"


@pytest.fixture
def pair(base, tmp_path):
    directory = base.with_name(tmp_path.name)
    directory.mkdir()
    return Pair(base, directory)


def punch(path, offset, length):
    with opened(path, os.O_WRONLY) as file:
        punch_hole(file, offset, length)


def swap(first, second):
    aside = first.with_name("aside")
    first.rename(aside)
    second.rename(first)
    aside.rename(second)


def replace(path, create):
    path.unlink()
    create(path)


def replace_with_device(path):
    replace(path, lambda path: os.mknod(path, stat.S_IFCHR | 0o600, os.makedev(240, 2)))


def shift_within_extent(path):
    clone_range(path, BLOCK, path, 0, BLOCK)


PLANTED = {
    "one byte": (lambda v: write_at(v / "a/b/c/file", 70_000, bytes([DATA[70_000] ^ 1])), "c/file' differs in its con"),
    "inline data": (lambda v: write_at(v / "inline", 0, b"S"), "inline' differs in its contents"),
    "hole": (lambda v: punch(v / "a/b/c/file", BLOCK, BLOCK), "file' differs in its contents"),
    "leaves of extents": (lambda v: punch(v / "fragmented", 500 * BLOCK, 2000 * BLOCK), "differs in its contents"),
    "data in a hole": (lambda v: write_at(v / "fragmented", 3001 * BLOCK, b"x"), "differs in its contents"),
    "part of an extent": (lambda v: shift_within_extent(v / "a/b/c/file"), "differs in its contents"),
    "part of a compressed extent": (lambda v: shift_within_extent(v / "compressed"), "differs in its contents"),
    "size": (lambda v: os.truncate(v / "empty", 1), "empty' differs in its size"),
    "new name": (lambda v: (v / "a/b/new").touch(), "'volume/a/b/new' "),
    "lost name": (lambda v: (v / "pipe").unlink(), "'volume/pipe' "),
    "type": (lambda v: replace(v / "empty", os.mkfifo), "empty' differs in its type"),
    "target": (lambda v: replace(v / "link", lambda path: path.symlink_to("empty")), "differs in its target"),
    "device": (lambda v: replace_with_device(v / "device"), "differs in its device number"),
    "swapped directories": (lambda v: swap(v / "tree x", v / "tree y"), "/file' differs in its contents"),
    "swapped hard links": (lambda v: swap(v / "a/x2", v / "a/y2"), "differs in its hard links"),
    "copy for a hard link": (lambda v: replace(v / "x1", lambda path: path.write_text("twins")), "its hard links"),
    "user": (lambda v: os.lchown(v / "link", 33, -1), "link' differs in its owner"),
    "group": (lambda v: os.lchown(v / "a/b", -1, 33), "a/b' differs in its owner"),
    "setuid": (lambda v: (v / "empty").chmod((v / "empty").stat().st_mode | stat.S_ISUID), "differs in its mode"),
    "time": (lambda v: os.utime(v / "pipe", ns=(10**9, 10**9 + 1)), "differs in its modification time"),
    "time of a volume": (lambda v: os.utime(v, (2, 2)), "'volume' differs in its modification time"),
    "new attribute": (lambda v: os.setxattr(v / "a", "user.new", b""), "differs in its extended attributes"),
    "changed attribute": (lambda v: os.setxattr(v / "inline", "user.old", b"other"), "its extended attributes"),
    "lost attribute": (lambda v: os.removexattr(v / "inline", "user.old"), "its extended attributes"),
    "default ACL": (lambda v: os.setxattr(v / "a", "system.posix_acl_default", acl_with(33)), "extended attributes"),
    "flag of a file": (lambda v: toggle_flag(v / "empty", "C"), "empty' differs in its flags"),
    "flag of a directory": (lambda v: toggle_flag(v / "a", "D"), "a' differs in its flags"),
}


@pytest.mark.parametrize("side", ["in_patched", "in_snapshot"])
@pytest.mark.parametrize("kind", PLANTED)
def test_planted_difference_is_found(pair, kind, side):
    change, expected = PLANTED[kind]
    assert expected in pair.difference(**{side: change})


def test_equal_files_are_equal_however_they_were_made(pair):
    def by_renames_and_holes(volume):
        (volume / "a").rename(volume / "moved")
        punch(volume / "moved/b/c/file", BLOCK, 2 * BLOCK)
        (volume / "first").write_bytes(DATA)
        os.link(volume / "first", volume / "second")
        os.truncate(volume / "empty", 9 * BLOCK)
        with socket.socket(socket.AF_UNIX) as listener, opened(volume) as directory:
            listener.bind(f"/proc/self/fd/{directory}/socket")
        (volume / "socket").chmod(0o600)

    def by_copies_and_zeros(volume):
        os.mknod(volume / "socket", stat.S_IFSOCK | 0o600)
        shutil.copytree(volume / "a/b", volume / "moved/b")
        for name in ("x2", "y2"):
            os.link(volume / "a" / name, volume / "moved" / name)
        shutil.rmtree(volume / "a")
        write_at(volume / "moved/b/c/file", BLOCK, bytes(2 * BLOCK))
        (volume / "second").write_bytes(DATA)
        os.link(volume / "second", volume / "first")
        write_at(volume / "compressed", 0, TEXT)
        run("fallocate", "--length", str(9 * BLOCK), volume / "empty")

    assert pair.difference(by_renames_and_holes, by_copies_and_zeros) == ""


def test_symbolic_link_in_place_of_a_directory_is_not_followed(pair):
    def link_to_the_equal_directory(volume):
        shutil.rmtree(volume / "a/b")
        (volume / "a/b").symlink_to(pair.snapshot / "volume/a/b")

    def change_in_it(volume):
        write_at(volume / "a/b/c/file", 0, b"new")

    assert pair.difference(link_to_the_equal_directory, change_in_it) == "'volume/a/b' differs in its type"


def test_only_what_has_changed_is_listed_and_read(pair, monkeypatch):
    def write_a_block(volume):
        write_at(volume / "a/b/c/file", 5 * BLOCK, bytes(BLOCK - 1) + b"x")

    pair.create(write_a_block, write_a_block)
    listed, read = [], []
    scandir, pread = os.scandir, os.pread
    monkeypatch.setattr(os, "scandir", lambda path: listed.append(path.rpartition(b"/")[2]) or scandir(path))
    monkeypatch.setattr(os, "pread", lambda file, *part: read.append(part) or pread(file, *part))

    assert find_difference(pair.base, pair.patched, pair.snapshot) == ""
    assert listed == [b"", b""], "only the two top directories"
    assert read == [(BLOCK, 5 * BLOCK)] * 2


def compare_in_a_process(*paths):
    return subprocess.run([sys.executable, "-m", comparison.__name__, *paths], capture_output=True, check=False)


def test_process_prints_a_difference_as_safe_text(pair):
    pair.create(lambda volume: (volume / os.fsdecode(b"\x1b[2J\n\xff")).touch())
    done = compare_in_a_process(pair.base, pair.patched, pair.snapshot)
    assert (done.returncode, done.stdout) == (0, rb"'volume/\x1b[2J\n\udcff' exists only after the patches")


def test_process_fails_for_a_subvolume_of_another_base(pair):
    pair.create()
    done = compare_in_a_process(pair.patched, pair.base, pair.snapshot)
    assert (done.returncode, done.stdout, done.stderr) == (1, b"", b"it is not a read-only snapshot of the base\n")
