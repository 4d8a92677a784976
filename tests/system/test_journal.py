"""A standby's journal and the owner's unrecorded snapshots, on real btrfs and without a cluster."""

import inspect
import math
import os
import zlib
from contextlib import asynccontextmanager

import pytest
import trio
from msgspec.structs import replace

from consensus.state.records.failover import FailoverPhase
from node.app_data.pool import member_store
from node.app_data.pool.file_system import PoolLocation
from node.app_data.pool.member_store import MemberStore, load_store, read_record
from node.app_data.pool.set_aside import SetAsideArea
from node.app_data.pool.space import MIB
from node.app_data.replication import increments, journal
from node.app_data.replication import receiver as receiver_module
from node.app_data.replication.increment_reader import IncrementReader
from node.app_data.replication.journal_file import JournalFile
from node.app_data.replication.patch_proofs import PatchProofs
from node.app_data.replication.receiver import Receiver
from node.app_data.replication.send_stream.writer import SnapshotWriter
from node.core.clock.real_clock import SystemIds
from orca.model.failover.reports import CopyFault
from orca.version import VERSION
from tests.system.test_failover_pool import SMALL, directory, run, shipping_pair, until

__all__ = ["directory"]
pytestmark = pytest.mark.medium


@pytest.fixture
def no_timers(monkeypatch):
    """Leave it to the test when a journal is made obsolete or is replayed."""
    monkeypatch.setattr(increments, "JOURNAL_S", math.inf)
    monkeypatch.setattr(journal, "REPLAY_AFTER_S", math.inf)


with_and_without_patches = pytest.mark.parametrize("may_patch", [True, False], ids=["patches", "snapshots"])


@asynccontextmanager
async def journalling_pair(directory, *, may_patch=True, **options):
    """Yield a pair whose standby has applied an increment, and so may use its journal."""
    async with shipping_pair(directory, snapshot_every_s=3600, **options) as pair:
        if not may_patch:
            await pair.owner.update(lambda record: replace(record, wrong_patch_in=VERSION))
        await pair.confirm()
        (pair.owner.live / "rows").write_text("")
        await pair.confirm()
        yield pair


async def post(pair, row):
    """Add a row without syncing it, and wait as its response would."""
    with (pair.owner.live / "rows").open("a") as file:
        file.write(f"{row}\n")
    await pair.confirm(may_journal=True)


def rows_in(subvolume):
    return (subvolume / "rows").read_text().split()


def report_of(receiver, store):
    return receiver.journal.report(store.record.report(store.pool.mount), store.record)


async def begin_election(store, **changes):
    electing = store.record.group.revised(phase=FailoverPhase.ELECTING, **changes)
    await store.update(lambda record: record.adopted(electing))


@asynccontextmanager
async def restarted(store):
    """Yield the receiver that a new daemon has for a standby."""
    receiver = Receiver(store, lambda: None)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(receiver.run)
        await receiver.check_intact()
        yield receiver
        nursery.cancel_scope.cancel()


class PowerCuts:
    """Copies the disks of both nodes as a power cut would leave them, with the rows that were confirmed by then."""

    def __init__(self, directory, monkeypatch):
        self._directory = directory
        self._monkeypatch = monkeypatch
        self.confirmed = []
        self.cuts = []

    def cut(self, step):
        place = self._directory / f"cut-{len(self.cuts)}"
        for node in ("owner", "standby"):
            (place / node).mkdir(parents=True)
            run("cp", "--sparse=always", self._directory / node / "pool.img", place / node)
            for journal_file in (self._directory / node).glob("*.journal"):
                run("cp", journal_file, place / node)
        self.cuts.append((step, place, list(self.confirmed)))

    def cut_after(self, owner, name, step):
        original = getattr(owner, name)

        def call(*arguments, **options):
            result = original(*arguments, **options)
            self.cut(step)
            return result

        async def call_async(*arguments, **options):
            result = await original(*arguments, **options)
            self.cut(step)
            return result

        self._monkeypatch.setattr(owner, name, call_async if inspect.iscoroutinefunction(original) else call)

    def cut_before_the_sync_of_the_journal(self):
        original = os.fdatasync

        def fdatasync(descriptor):
            self.cut("the journal is written")
            original(descriptor)

        self._monkeypatch.setattr(os, "fdatasync", fdatasync)


@asynccontextmanager
async def rebooted(place):
    pool = await PoolLocation(place, "", SMALL).open()
    yield await load_store(pool, SetAsideArea(pool.root, SystemIds()), pool.root / "shop-g")
    run("umount", pool.root)


@pytest.mark.usefixtures("no_timers")
@with_and_without_patches
async def test_power_cut_at_each_step_of_a_confirmation_loses_no_confirmed_write(directory, monkeypatch, may_patch):
    """Each node has every confirmed row by itself, so it does not matter which of them lost its power."""
    with monkeypatch.context() as patches:
        power = PowerCuts(directory, patches)
        async with journalling_pair(directory, may_patch=may_patch) as pair:
            await post(pair, "first")
            power.confirmed.append("first")

            power.cut_after(IncrementReader, "take_snapshot", "the owner has described its change")
            power.cut_after(IncrementReader, "make_patch", "the owner has described its change")
            power.cut_before_the_sync_of_the_journal()
            power.cut_after(JournalFile, "append", "the journal is synced")
            await post(pair, "second")
            power.confirmed.append("second")
            power.cut("the write is confirmed")

            power.cut_after(SnapshotWriter, "write", "the standby has written a snapshot")
            power.cut_after(receiver_module, "sync_file_system_of", "a pool is synced")
            power.cut_after(member_store, "write_durably", "a record is stored")
            power.cut_after(JournalFile, "clear", "the journal is cleared")
            await pair.confirm()
            await until(lambda: any(step == "the journal is cleared" for step, _, _ in power.cuts))
            await pair.owner.flush()

            # The same steps once more, now with a replay instead of the owner's stream.
            await post(pair, "third")
            power.confirmed.append("third")
            await pair.receiver.replay()

    assert len({step for step, _, _ in power.cuts}) == 8
    for store in (pair.owner, pair.standby):
        run("umount", store.pool.root)  # the copies have the same identity

    for step, place, confirmed in power.cuts:
        async with rebooted(place / "standby") as standby, restarted(standby) as receiver:
            await receiver.replay()
            await begin_election(standby)
            final = report_of(receiver, standby).final
            assert rows_in(standby.path_of(final))[: len(confirmed)] == confirmed, step
        async with rebooted(place / "owner") as owner:
            assert owner.record.next_snapshot() > final, f"{step}: the owner would reuse the name of a snapshot"
            position = owner.find_live_position() or owner.record.newest
            assert position >= final, f"{step}: the owner would lose the election after its reboot"
            if not position.is_patch:
                assert rows_in(owner.path_of(position))[: len(confirmed)] == confirmed, step
            assert rows_in(owner.live)[: len(confirmed)] == confirmed, step


@pytest.mark.usefixtures("no_timers")
@with_and_without_patches
async def test_standby_joins_an_election_only_with_what_its_journal_has_confirmed(directory, may_patch):
    async with journalling_pair(directory, may_patch=may_patch) as pair:
        stored = pair.standby.record.newest
        for row in ("a", "b", "c"):
            await post(pair, row)
        run("cp", "--reflink=always", pair.owner.live / "rows", pair.owner.live / "clone")
        await post(pair, "d")
        assert pair.standby.record.newest == stored

        await begin_election(pair.standby)
        assert report_of(pair.receiver, pair.standby).final is None
        await until(lambda: report_of(pair.receiver, pair.standby).final is not None)

        final = report_of(pair.receiver, pair.standby).final
        assert rows_in(pair.standby.path_of(final)) == ["a", "b", "c", "d"]
        assert final.is_patch == may_patch
        await pair.sender.take_snapshot()
        assert await pair.standby.digest(final) == await pair.owner.digest(pair.owner.record.newest)


@pytest.mark.usefixtures("no_timers")
async def test_journal_replays_patches_and_snapshots_in_any_order(directory):
    async with journalling_pair(directory) as pair:
        stored = pair.standby.record.newest
        await post(pair, "patched")
        await pair.receiver.replay()
        await post(pair, "patched-again")
        os.link(pair.owner.live / "rows", pair.owner.live / "link")  # no patch describes this
        await post(pair, "snapshot")
        await post(pair, "last")
        pending = pair.receiver.journal.pending(pair.standby.record)
        assert [increment.snapshot.is_patch for increment in pending] == [True, False, True]

        await pair.receiver.replay()

        assert pair.standby.record.newest.base.number == stored.number + 1
        assert (pair.copy / "link").read_text().split() == ["patched", "patched-again", "snapshot", "last"]


@pytest.mark.parametrize("is_wrong", [False, True], ids=["right", "wrong"])
async def test_standby_checks_patches_and_a_wrong_one_turns_them_off(directory, monkeypatch, is_wrong):
    make_patch = IncrementReader.make_patch
    find_difference = PatchProofs._find_difference
    differences = []

    async def make_wrong_patch(*arguments):
        patch = await make_patch(*arguments)
        return patch._replace(stream=zlib.compress(zlib.decompress(patch.stream).replace(b"right", b"wrong")))

    async def note_difference(*arguments):
        differences.append(await find_difference(*arguments))
        return differences[-1]

    monkeypatch.setattr(PatchProofs, "_find_difference", note_difference)
    if is_wrong:
        monkeypatch.setattr(IncrementReader, "make_patch", make_wrong_patch)
    async with journalling_pair(directory) as pair:
        await post(pair, "right")
        await until(lambda: differences and pair.standby.record.trusts_patches != is_wrong)
        assert rows_in(pair.copy) == ["right"], "the snapshot stands"
        assert ("rows" in pair.receiver.proofs.recent_difference(trio.current_time())) == is_wrong

        await pair.confirm()
        await post(pair, "next")
        assert pair.sender.shipping.has_patches != is_wrong
        assert read_record(pair.owner.directory).trusts_patches != is_wrong


async def test_both_standbys_store_the_same_snapshot_soon_after_a_journalled_write(directory):
    async with journalling_pair(directory, others=("second",)) as pair:
        await post(pair, "a")
        stores = (pair.standby, *pair.others)
        await until(lambda: not pair.sender.shipping.has_patches)
        await until(lambda: all(store.record.newest == pair.owner.record.newest for store in stores))
        await until(lambda: pair.standby.journal.stat().st_size == 0)
        assert [rows_in(store.path_of(store.record.newest)) for store in stores] == [["a"], ["a"]]


@pytest.mark.usefixtures("no_timers")
@pytest.mark.parametrize("reason", ["large write", "little room", "unwritable journal"])
async def test_write_is_stored_before_it_is_confirmed_if_the_journal_cannot_take_it(directory, reason):
    async with journalling_pair(directory) as pair:
        await post(pair, "a")
        if reason == "large write":
            (pair.owner.live / "video").write_bytes(os.urandom(2 * MIB))
        elif reason == "little room":
            pair.standby.pool.space = pair.standby.pool.space._replace(free=40 * MIB)
        else:
            pair.standby.journal.unlink()
            pair.standby.journal.mkdir()
        await post(pair, "b")
        assert rows_in(pair.copy) == ["a", "b"]
        assert not pair.sender.shipping.lanes["standby"].failures


@pytest.mark.usefixtures("no_timers")
async def test_standby_whose_journal_is_corrupt_cannot_be_elected(directory):
    async with journalling_pair(directory) as pair:
        await post(pair, "a")
        await post(pair, "b")
    with pair.standby.journal.open("r+b") as file:
        file.seek(40)
        file.write(b"damage")

    standby = MemberStore(pair.standby.pool, pair.standby.aside, pair.standby.record)
    async with restarted(standby) as receiver:
        await begin_election(standby)
        report = report_of(receiver, standby)
    assert (report.final, report.fault, report.has_data) == (None, CopyFault.DAMAGED, False)


@pytest.mark.usefixtures("no_timers")
async def test_standby_that_cannot_replay_gets_the_writes_from_its_owner_again(directory):
    async with journalling_pair(directory) as pair:
        await post(pair, "a")
        run("chattr", "+i", pair.standby.snapshots)
        await pair.receiver.replay()
        run("chattr", "-i", pair.standby.snapshots)
        assert report_of(pair.receiver, pair.standby).fault is CopyFault.DAMAGED

        await post(pair, "b")

        assert rows_in(pair.copy) == ["a", "b"]
        assert report_of(pair.receiver, pair.standby).fault is CopyFault.NONE
