"""Unpacking a build context, and removing build directories."""

import io
import os
import tarfile
import tempfile

import pytest
import trio

from node.runtime.docker.image.build_directory import BuildDirectory
from node.runtime.docker.image.context_tree import ContextTree
from orca.errors import InvalidRequestError, PayloadTooLargeError

FILE, DIRECTORY, LINK, HARD_LINK = tarfile.REGTYPE, tarfile.DIRTYPE, tarfile.SYMTYPE, tarfile.LNKTYPE


def archive(*entries):
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as tar:
        for name, kind, target in entries:
            member = tarfile.TarInfo(name)
            member.type, member.linkname, member.mode, member.mtime = kind, str(target), 0o750, 1000
            tar.addfile(member)
    return io.BytesIO(buffer.getvalue())


async def test_modes_times_links_and_additional_contexts_are_kept(tmp_path):
    tar = archive(
        ("./", DIRECTORY, ""),
        ("bin/run", FILE, ""),
        ("same", HARD_LINK, "bin/run"),
        ("python", LINK, "/usr/bin/python3"),
        (".orca-contexts/0/lib", FILE, ""),
    )
    await trio.to_thread.run_sync(ContextTree(tmp_path, 1).unpack, tar)
    assert sorted(one.name for one in (tmp_path / "context").iterdir()) == ["bin", "python", "same"]
    status = (tmp_path / "context/same").stat()
    assert (status.st_mode & 0o777, int(status.st_mtime)) == (0o750, 1000)
    assert str((tmp_path / "context/python").readlink()) == "/usr/bin/python3"
    assert (tmp_path / "context-0/lib").is_file()


@pytest.mark.parametrize(
    "entries",
    [
        [("../outside/new", FILE, "")],
        [("link", LINK, "../outside"), ("link/new", FILE, "")],
        [("link", LINK, "../outside"), ("link", DIRECTORY, "")],
        [("link", DIRECTORY, ""), ("link", LINK, "../outside"), ("link/new", FILE, "")],
        [("link", LINK, "../outside"), ("copy", HARD_LINK, "link/old")],
        [("copy", HARD_LINK, "../outside/old")],
    ],
)
async def test_archive_cannot_reach_outside_its_directory(tmp_path, entries):
    outside = tmp_path / "outside"
    outside.mkdir()
    (outside / "old").touch()
    before = outside.stat(), (outside / "old").stat()
    with pytest.raises(InvalidRequestError):
        await trio.to_thread.run_sync(ContextTree(tmp_path, 0).unpack, archive(*entries))
    assert (outside.stat(), (outside / "old").stat()) == before


async def test_archive_that_expands_beyond_the_limit_is_not_unpacked(tmp_path):
    member = tarfile.TarInfo("huge")
    member.size = 2**40
    with pytest.raises(PayloadTooLargeError):
        await trio.to_thread.run_sync(ContextTree(tmp_path, 0).unpack, io.BytesIO(member.tobuf()))
    assert not (tmp_path / "context/huge").exists()


def test_directory_of_a_killed_node_is_removed_and_that_of_a_long_build_is_not(tmp_path, monkeypatch):
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    running, abandoned = BuildDirectory(), tmp_path / "orca-buildkit-abandoned"
    (abandoned / "context").mkdir(parents=True, mode=0o500)
    for path in (running.path, abandoned):
        os.utime(path, (0, 0))
    BuildDirectory().remove()
    assert list(tmp_path.iterdir()) == [running.path]
    running.remove()
