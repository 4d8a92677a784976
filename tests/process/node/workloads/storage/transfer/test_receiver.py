"""The passes of a volume transfer, with real rsync and find over an in-memory stream."""

import contextlib
import mmap
import os
import shutil
import subprocess
from contextlib import asynccontextmanager
from types import SimpleNamespace

import pytest
import trio
import trio.testing

from consensus.state.cluster import ClusterState
from consensus.state.volume_records import VolumeHome, VolumeRecord
from node.cluster.backup.restore_locks import RestoreLocks
from node.core.clock_and_ids import SystemClock
from node.mesh.length_prefixed_stream import FrameStream
from node.workloads.storage.transfer import changed_files, rsync
from node.workloads.storage.transfer.local_volumes import LocalVolumes
from node.workloads.storage.transfer.receiver import open_receiver
from node.workloads.storage.transfer.sender import Sender
from node.workloads.storage.transfer.writer_pause import WriterPause
from orca.errors import ConflictError, NodeUnreachableError
from tests.support.node.standby import STANDBY


@pytest.fixture
def source(tmp_path):
    if not shutil.which("rsync"):
        pytest.skip("needs rsync")
    directory = tmp_path / "a %HOME% /shop/data"
    directory.mkdir(parents=True)
    return directory


@asynccontextmanager
async def receiving(source, peer="n-b"):
    """Yield a receiver of `source` and the directory of its copy."""
    root = source.parents[2]
    record = VolumeRecord(id="shop/data", homes=(VolumeHome(service="shop/db", slot=0, node="n-a"),))
    state = ClusterState(volumes={record.id: record}, standbys={STANDBY.id: STANDBY})
    sending = SimpleNamespace(
        node="n-a",
        name="a",
        state=state,
        clock=SystemClock(),
        replica=SimpleNamespace(read_barrier=trio.lowlevel.checkpoint, situation=lambda: SimpleNamespace(state=state)),
        volumes=LocalVolumes(None, source.parents[1], {}, ClusterState),
    )
    ownership = SimpleNamespace(record_copy=trio.lowlevel.checkpoint)
    sender = Sender(sending, ownership, WriterPause("", root, None), RestoreLocks())

    @asynccontextmanager
    async def connect(node, purpose):
        ours, theirs = trio.testing.memory_stream_pair()
        async with trio.open_nursery() as nursery, ours:
            nursery.start_soon(sender.serve, peer, FrameStream(theirs))
            yield FrameStream(ours)

    context = SimpleNamespace(
        name="b", mesh=SimpleNamespace(connect=connect), volumes=LocalVolumes(None, root / "b", {}, ClusterState)
    )
    async with open_receiver(context, STANDBY) as receiver:
        await receiver.stage(STANDBY.id, "a")
        yield receiver, root / "b/shop/.data.orca-copies/copy/a"


def assert_same(source, staged):
    done = subprocess.run(["diff", "-r", "--no-dereference", source, staged], capture_output=True, check=False)
    assert not done.returncode, done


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
    with pytest.RaisesGroup(pytest.RaisesExc(ConflictError, match="the transfer has ended"), flatten_subgroups=True):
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
