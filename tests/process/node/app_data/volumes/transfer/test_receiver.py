"""The passes of a volume transfer, with real rsync and find over an in-memory stream."""

import contextlib
import mmap
import os
import shutil
from contextlib import asynccontextmanager
from types import SimpleNamespace

import pytest
import trio
import trio.testing

from node.app_data.volumes.transfer import changed_files, rsync
from node.app_data.volumes.transfer.receiver import open_receiver
from orca.errors import ConflictError, NodeUnreachableError
from tests.process.node.app_data.volumes.transfer.pair import Pair, assert_same
from tests.support.node.standby import STANDBY
from tests.support.old_rsync import old_rsync_directory


@asynccontextmanager
async def receiving(source, peer="n-b"):
    """Yield a receiver of `source` and the directory of its copy."""
    pair = Pair(source, peer)
    async with open_receiver(pair.target, STANDBY) as receiver:
        await receiver.stage(STANDBY.id, "a")
        yield receiver, pair.copies / "a"


async def test_change_that_keeps_the_size_and_modification_time_is_copied(source):
    file = source / "page"
    file.write_text("old")
    os.utime(file, (5, 5))
    async with receiving(source) as (receiver, staged):
        await receiver.copy_live()
        file.write_text("new")
        os.utime(file, (5, 5))
        await receiver.copy_frozen(compares_contents=False)
    assert_same(source, staged)


async def test_second_write_to_a_mapped_page_is_copied(source, monkeypatch):
    """Only the first write to a clean page updates the file's times."""
    monkeypatch.setattr(changed_files, "MARGIN_MS", 20)
    (source / "map").write_bytes(bytes(4096))
    with (source / "map").open("r+b") as file, mmap.mmap(file.fileno(), 0) as mapped:
        mapped[:3] = b"old"
        await trio.sleep(0.1)  # beyond the margin
        async with receiving(source) as (receiver, staged):
            await receiver.copy_live()
            mapped[:3] = b"new"
            await receiver.copy_frozen(compares_contents=False)
    assert_same(source, staged)


async def test_names_that_are_no_longer_linked_get_their_own_contents(source):
    (source / "a").write_text("same")
    os.utime(source / "a", (5, 5))
    (source / "b").hardlink_to(source / "a")
    async with receiving(source) as (receiver, staged):
        await receiver.copy_live()
        (source / "a").unlink()
        (source / "a").write_text("diff")
        os.utime(source / "a", (5, 5))
        await receiver.copy_frozen(compares_contents=False)
    assert_same(source, staged)


async def test_link_that_becomes_a_directory_is_not_followed_on_the_target(source, tmp_path):
    outside = tmp_path / "outside/file"
    outside.parent.mkdir()
    outside.write_text("untouched")
    before = outside.stat().st_mtime_ns
    (source / "place").symlink_to(outside.parent)
    (source / "gone").write_text("deleted later")
    async with receiving(source) as (receiver, staged):
        await receiver.copy_live()
        (source / "gone").unlink()
        (source / "place").unlink()
        (source / "place").mkdir()
        (source / "place/file").write_text("inside")
        await receiver.copy_frozen(compares_contents=False)
    assert_same(source, staged)
    assert (outside.read_text(), outside.stat().st_mtime_ns) == ("untouched", before)


async def test_content_comparison_repairs_a_corrupt_copy_on_the_target(source, monkeypatch):
    monkeypatch.setattr(changed_files, "MARGIN_MS", -60_000)  # as if the file were old
    (source / "page").write_text("good")
    async with receiving(source) as (receiver, staged):
        await receiver.copy_live()
        (staged / "page").write_text("evil")
        shutil.copystat(source / "page", staged / "page")
        await receiver.copy_frozen(compares_contents=True)
    assert_same(source, staged)


async def test_only_the_recorded_target_is_served(source):
    with pytest.raises(ConflictError, match="the transfer has ended"):
        async with receiving(source, peer="n-c"):
            pass


@pytest.mark.parametrize("is_sparse", [True, False])
async def test_file_of_zeros_takes_as_much_space_as_on_the_source(source, is_sparse):
    with (source / "zeros").open("wb") as file:
        file.truncate(2**20) if is_sparse else file.write(bytes(2**20))
    async with receiving(source) as (receiver, staged):
        await receiver.copy_live()
        await receiver.copy_frozen(compares_contents=True)
    assert_same(source, staged)
    assert ((staged / "zeros").stat().st_blocks * 512 < 2**20) is is_sparse


async def test_stream_that_breaks_while_its_handler_is_cancelled_raises_no_exception_group(source):
    """The mesh does both at once when a peer is killed, and handles only plain errors."""

    async def receive():
        scope.cancel()
        with trio.CancelScope(shield=True):
            await trio.testing.wait_all_tasks_blocked()
        raise NodeUnreachableError("the peer closed the connection")

    async def send(_):
        await trio.sleep_forever()

    with trio.CancelScope() as scope, contextlib.suppress(NodeUnreachableError):
        await rsync.serve(SimpleNamespace(receive=receive, send=send), source)
    assert scope.cancel_called


@pytest.fixture(params=["installed", "3.2"])
def any_rsync(request, monkeypatch):
    if request.param == "3.2":
        monkeypatch.setenv("PATH", f"{old_rsync_directory()}:{os.environ['PATH']}")


@pytest.mark.usefixtures("any_rsync")
async def test_bytes_that_become_zeros_do_so_in_the_copy_of_a_volume_with_a_sparse_file(source):
    """Postgres zeroes the space of deleted rows. rsync 3.2.7 skips such bytes in place, and keeps the old ones."""
    with (source / "sparse").open("wb") as file:
        file.truncate(2**20)
    pages = [os.urandom(8192) for _ in range(64)]
    (source / "table").write_bytes(b"".join(pages))
    async with receiving(source) as (receiver, staged):
        await receiver.copy_live()
        (source / "table").write_bytes(b"".join(page[:24] + bytes(8168) for page in pages))
        await receiver.copy_frozen(compares_contents=False)
    assert_same(source, staged)
    assert (staged / "sparse").stat().st_blocks * 512 < 2**20


@pytest.mark.parametrize(
    ("versions", "is_combined"),
    [
        (((3, 3, 0), (3, 10, 0)), True),
        (((3, 2, 7), (3, 4, 1)), False),
        (((3, 4, 1), (3, 2, 7)), False),
        (((3, 4, 1), ()), False),
    ],
)
def test_holes_are_written_in_place_only_if_both_sides_are_known_to_be_recent(versions, is_combined):
    options = rsync.write_options(versions, is_in_place=True, is_sparse=True)
    assert options == (("--inplace", "--sparse") if is_combined else ("--sparse",))


@pytest.mark.usefixtures("any_rsync")
async def test_selinux_labels_stay_on_their_host_and_other_attributes_are_copied(source):
    if os.geteuid():
        pytest.skip("needs root")
    for name in ("old", "new"):
        (source / name).write_text(name)
        os.setxattr(source / name, "security.selinux", b"source_t")
        os.setxattr(source / name, "trusted.kept", b"yes")
    async with receiving(source) as (receiver, staged):
        shutil.copy2(source / "old", staged / "old")
        os.setxattr(staged / "old", "security.selinux", b"target_t")
        await receiver.copy_live()
        await receiver.copy_frozen(compares_contents=True)
    assert os.listxattr(staged / "new") == ["trusted.kept"]
    assert os.getxattr(staged / "old", "security.selinux") == b"target_t"


async def test_source_that_is_recreated_during_a_transfer_is_not_copied(source):
    (source / "rows").write_text("100")

    async def copy():
        async with receiving(source) as (receiver, _):
            await receiver.copy_live()
            shutil.rmtree(source)
            source.mkdir()
            await receiver.copy_frozen(compares_contents=True)

    with pytest.raises(ConflictError, match="was replaced"):
        await copy()
