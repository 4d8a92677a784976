"""The btrfs pools that a release wrote open whole, and replication and history go on from them."""

import json
import re
import subprocess
from pathlib import Path

import pytest
import trio

from node.app_data.history.rpc import FindSnapshot
from node.app_data.pool import btrfs, subvolumes
from node.app_data.pool.file_system import PoolLocation
from node.app_data.pool.member_store import RECORD, MemberStore, read_record
from node.app_data.pool.prerequisites import missing_prerequisite
from node.app_data.pool.set_aside import SetAsideArea
from node.app_data.replication.receiver import Receiver
from node.core.clock.real_clock import SystemIds
from orca.model.failover.reports import SnapshotId
from tests.recorded.pool_images import NODES, POOL_BYTES, STEP_MS, describe_files, shipping, unmount, write_version
from tests.recorded.recordings import JOURNALS, POOLS

pytestmark = pytest.mark.skipif(
    bool(missing_prerequisite()) or not Path("/dev/loop-control").exists(), reason="needs root, btrfs and loop devices"
)


def contents_of(recording):
    return json.loads((recording / "contents.json").read_text())


WITH_UPDATE = [recording for recording in sorted(POOLS.iterdir()) if "checkpoint" in contents_of(recording)]


@pytest.fixture(params=sorted(POOLS.iterdir()), ids=lambda path: path.name)
def recording(request):
    return request.param


@pytest.fixture
def versions(recording):
    return contents_of(recording)["versions"]


@pytest.fixture
def directory(recording, tmp_path):
    subprocess.run(["tar", "-xf", recording / "images.tar.xz", "-C", tmp_path], check=True)
    images = [tmp_path / node / "pool.img" for node in NODES]
    for image in images:
        # Tests run in parallel, and older kernels cannot mount two file systems that have the same ID.
        subprocess.run(["btrfstune", "-m", image], check=True, capture_output=True, env=btrfs.ENVIRONMENT)
    yield tmp_path
    unmount(tmp_path)
    for image in images:
        image.unlink()


async def open_store(directory):
    """Mount a pool and find its one copy, as a node does when it starts."""
    pool = await PoolLocation(directory, "", POOL_BYTES).open()
    (path,) = pool.root.glob(f"*/{RECORD}")
    return MemberStore(pool, SetAsideArea(pool.root, SystemIds()), read_record(path.parent))


def assert_has_history(store, versions):
    for version in versions:
        entry = store.record.history.at(version["at_ms"])
        assert describe_files(store.path_of(entry.snapshot)) == version["files"], entry


async def test_both_copies_have_every_version_and_nothing_is_taken_for_garbage(directory, versions):
    owner = await open_store(directory / "owner")
    standby = await open_store(directory / "standby")
    for store in (owner, standby):
        await store.collect_garbage()
        assert store.find_tampering() == ""
        assert_has_history(store, versions)

    assert describe_files(owner.live) == versions[-1]["files"]
    assert not await owner.has_changed(is_exact=True)
    (note,) = standby.aside.unreported()
    assert describe_files(standby.aside.path / note.name) == versions[0]["files"]


def test_recordings_have_pools_with_each_size_of_metadata_blocks(recording, directory):
    command = ["btrfs", "inspect-internal", "dump-super", directory / "owner/pool.img"]
    superblock = subprocess.run(command, check=True, capture_output=True, text=True, env=btrfs.ENVIRONMENT).stdout
    (block_bytes,) = re.findall(r"^nodesize\s+(\d+)$", superblock, re.MULTILINE)
    assert int(block_bytes) == (16384 if recording.name in {"0.3.0", "0.4.0", "0.5.0"} else 4096)


async def test_owner_finds_an_old_snapshot_and_sends_the_next_as_an_increment(directory, versions):
    owner = await open_store(directory / "owner")
    standby = await open_store(directory / "standby")
    parent = subvolumes.describe(standby.path_of(standby.record.newest))

    async with shipping(owner, standby, versions[-1]["at_ms"] + STEP_MS) as pair:
        reply = await pair.ask(FindSnapshot(group="g1", at_ms=versions[2]["at_ms"]))
        write_version(owner.live / "data", 5)
        await pair.confirm()

    assert (reply.found.snapshot, reply.found.entries) == (SnapshotId(*versions[2]["snapshot"]), ("data",))
    assert (standby.record.newest, pair.receiver.was_damaged) == (SnapshotId(1, 5), False)
    received = standby.path_of(standby.record.newest)
    assert subvolumes.describe(received).parent == parent.id
    assert describe_files(received) == describe_files(owner.live) != versions[-1]["files"]
    for store in (owner, standby):
        await store.collect_garbage()
        assert_has_history(store, versions)


@pytest.mark.parametrize("recording", WITH_UPDATE, ids=lambda path: path.name)
@pytest.mark.parametrize("node", NODES)
async def test_checkpoint_has_the_data_from_before_its_update_and_the_reserves_can_be_released(
    recording, directory, versions, node
):
    contents = contents_of(recording)
    store = await open_store(directory / node)
    await store.collect_garbage()
    assert describe_files(store.path_of(SnapshotId(*contents["checkpoint"]))) == versions[2]["files"]

    # A reserve that this release does not find would take its space for ever.
    pool = store.pool
    assert sorted(path.name for path in pool.root.glob("reserve-*")) == contents["reserves"]
    await pool.undo_reserve.release()
    await pool.history_reserve.release()
    assert not list(pool.root.glob("reserve-*"))


async def take_over(standby):
    group = standby.record.group
    elected = group.revised(owner="standby", epoch=group.version + 1, mount="", ancestors=(standby.record.position,))

    await standby.update(lambda record: record.adopted(elected))
    await standby.make_live(standby.record.live_source(standby.pool.mount))
    await standby.collect_garbage()


async def test_standby_takes_over_with_the_newest_data_and_its_history(directory, versions):
    standby = await open_store(directory / "standby")

    await take_over(standby)

    assert describe_files(standby.live) == versions[-1]["files"]
    assert_has_history(standby, versions)


@pytest.mark.parametrize("recording", sorted(JOURNALS.iterdir()), ids=lambda path: path.name)
async def test_standby_replays_its_whole_journal_and_takes_over_with_every_confirmed_write(directory, versions):
    standby = await open_store(directory / "standby")
    await standby.collect_garbage()
    assert describe_files(standby.path_of(standby.record.newest)) == versions[1]["files"]

    receiver = Receiver(standby, lambda: None)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(receiver.run)
        await receiver.replay()
        nursery.cancel_scope.cancel()
    assert (receiver.journal.failure, standby.record.damage) == ("", "")
    assert standby.record.newest == SnapshotId(*versions[-1]["snapshot"])

    await take_over(standby)
    assert describe_files(standby.live) == versions[-1]["files"]
