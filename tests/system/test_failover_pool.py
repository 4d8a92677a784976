"""Pools and snapshots on real btrfs, without a cluster."""

import filecmp
import itertools
import mmap
import os
import random
import subprocess
from contextlib import asynccontextmanager
from types import SimpleNamespace

import msgspec
import pytest
import trio
from msgspec.structs import replace

from consensus.state.records.failover import Deletion, FailoverGroup, FailoverPhase
from node.app_data.history.failed_update import FailedUpdateSnapshots
from node.app_data.history.keeper import HistoryKeeper
from node.app_data.pool import btrfs
from node.app_data.pool.file_system import PoolLocation
from node.app_data.pool.member_record import MemberRecord
from node.app_data.pool.member_store import RECORD, MemberStore
from node.app_data.pool.mount_table import read_mounts, unbind
from node.app_data.pool.set_aside import SetAsideArea
from node.app_data.pool.space import MIB
from node.app_data.replication import lease
from node.app_data.replication.messages import Inventory, read_offer
from node.app_data.replication.receiver import Receiver
from node.app_data.replication.record_changes import with_taken
from node.app_data.replication.sender import GIVE_WAY_S, Sender
from node.app_data.replication.shipping import Lane
from node.app_data.volumes.transfer.rsync import copy_locally
from node.core.clock.real_clock import SystemClock, SystemIds
from node.core.tasks.wakeup import Wakeup
from node.mesh.chunk_stream import ChunkStream
from node.mesh.length_prefixed_stream import FrameStream
from orca.errors import ConflictError, OrcaError
from orca.model.failover.reports import NO_SNAPSHOT, SnapshotId
from orca.model.failover.settings import FailoverSpec, HistorySpec
from orca.model.restores.views import VolumeSource
from tests.support import host_clock

pytestmark = pytest.mark.medium

SMALL = 256 * MIB
WAIT_S = 600 if os.environ.get("ORCA_IS_EMULATED") else 60


def run(*command):
    return subprocess.run(list(map(str, command)), check=True, capture_output=True, text=True).stdout.strip()


@pytest.fixture
def directory(tmp_path):
    yield tmp_path
    for mount in reversed(read_mounts()):
        if mount.point.is_relative_to(tmp_path):
            unbind(mount.point)
    for image in tmp_path.rglob("*.img"):
        image.unlink()


@pytest.fixture
def device(directory):
    run("truncate", "--size", SMALL, directory / "disk.img")
    name = run("losetup", "--find", "--show", directory / "disk.img")
    yield name
    run("losetup", "--detach", name)


class Pair:
    """An owner and its standby, connected in memory. `others` are further standbys, and `stalled` read no data."""

    def __init__(self, nursery, owner, standby, *others):
        self.owner, self.standby, self.others, self._nursery = owner, standby, others, nursery
        self.stalled = set()
        self._receivers = {store.record.node: Receiver(store, lambda: None) for store in (standby, *others)}
        self.receiver = self._receivers["standby"]
        mesh = SimpleNamespace(connect=self._connect)
        self.sender = Sender(owner, mesh, SystemClock(), Wakeup())
        nursery.start_soon(self.sender.run)
        for receiver in self._receivers.values():
            nursery.start_soon(receiver.run)

    @asynccontextmanager
    async def _connect(self, node, _purpose):
        ours, theirs = map(trio.SocketStream, trio.socket.socketpair())
        self._nursery.start_soon(self._serve, node, theirs)
        async with ours:
            yield FrameStream(ours)

    async def _serve(self, node, connection):
        async with connection:
            stream = ChunkStream(FrameStream(connection), "owner", WAIT_S)
            try:
                offer, receiver = read_offer(await stream.receive(), "owner"), self._receivers[node]
                if node in self.stalled:
                    await stream.send(msgspec.msgpack.encode(Inventory(snapshots=())))
                    await trio.sleep_forever()
                await receiver.serve(offer, stream)
            except OrcaError as error:
                self.refusal = error.message

    async def confirm(self, **options):
        ticket = self.sender.shipping.take_ticket(trio.current_time(), **options)
        await self.sender.wait_until(lambda: self.sender.shipping.is_confirmed(ticket))

    @property
    def copy(self):
        return self.standby.path_of(self.standby.record.newest)


@asynccontextmanager
async def shipping_pair(
    directory, setting="", verify_every_s=3600, others=(), *, owner_setting="", file_bytes=SMALL, **settings
):
    group = FailoverGroup(
        id="g",
        project="shop",
        settings=FailoverSpec(verify_every_s=verify_every_s, **settings),
        members=("owner", "standby", *others),
        owner="owner",
        synchronous=("standby",),
        is_asynchronous=False,
    )
    stores = []
    for node, where in (("owner", owner_setting), ("standby", setting), *((node, "") for node in others)):
        pool = await PoolLocation(directory / node, where, file_bytes).open()
        record = MemberRecord(node=node, group=group, has_live=node == "owner")
        stores.append(MemberStore(pool, SetAsideArea(pool.root, SystemIds()), record))
        await stores[-1].create()
    await stores[0].make_live(NO_SNAPSHOT)
    with trio.fail_after(WAIT_S):
        async with trio.open_nursery() as nursery:
            yield Pair(nursery, *stores)
            nursery.cancel_scope.cancel()


async def until(condition):
    while not condition():  # noqa: ASYNC110
        await trio.sleep(0.05)


async def test_pool_file_grows_and_keeps_its_data(directory):
    pool = await PoolLocation(directory / "pool", "", SMALL).open()
    (pool.root / "file").write_text("data")
    await pool.maintain()
    assert pool.space.size == SMALL
    larger = PoolLocation(directory / "pool", "", 2 * SMALL)
    (directory / "pool/lock").unlink()  # as if the first daemon had exited
    again = await larger.open()
    await again.maintain()
    assert (again.space.size, again.mount, (again.root / "file").read_text()) == (2 * SMALL, pool.mount, "data")


async def test_pool_that_is_mounted_again_has_another_identity(directory):
    location = PoolLocation(directory / "pool", "", SMALL)
    first = await location.open()
    run("umount", first.root)
    with pytest.raises(ConflictError, match="no btrfs file system is mounted"):
        await first.maintain()
    assert (await location.open()).mount != first.mount


async def test_two_nodes_cannot_share_a_pool(directory):
    await PoolLocation(directory / "first", str(directory), SMALL).open()
    with pytest.raises(ConflictError, match="another node uses"):
        await PoolLocation(directory / "second", str(directory), SMALL).open()


async def test_device_with_data_is_not_formatted(directory, device):
    run("mkfs.ext4", "-q", device)
    with pytest.raises(ConflictError, match=r"has data \(ext4\)"):
        await PoolLocation(directory / "pool", device, 0).open()
    assert run("wipefs", "--noheadings", "--output", "TYPE", device) == "ext4"


@pytest.mark.parametrize("kind", ["file", "device", "subvolume of the host"])
async def test_confirmed_writes_are_on_the_standby_although_nobody_synced_them(directory, device, kind):
    setting, host = {"file": "", "device": device}.get(kind), directory / "host"
    if setting is None:
        host.mkdir()
        run("mkfs.btrfs", device)
        run("mount", device, host)
        run("btrfs", "subvolume", "create", host / "@")
        run("umount", host)
        run("mount", "-o", "subvol=@", device, host)
        setting = str(host)
    async with shipping_pair(directory, setting) as pair:
        file = pair.owner.live / "file"
        file.write_bytes(b"a" * MIB)
        await pair.confirm()
        with file.open("r+b") as opened, mmap.mmap(opened.fileno(), MIB) as pages:
            for letter in b"bcd":
                pages[0] = letter
                await pair.confirm()
                assert (pair.copy / "file").read_bytes()[0] == letter
        run("cp", "--reflink=always", file, pair.owner.live / "clone")
        await pair.confirm()
        assert (pair.copy / "clone").read_bytes() == file.read_bytes()
        assert await pair.standby.digest(pair.standby.record.newest) == await pair.owner.digest(
            pair.owner.record.newest
        )
    assert (directory / "standby/pool.img").exists() == (kind == "file")
    assert not (host / "pool.img").exists()


def write_fragmented_file(path):
    """Write a file as a database does, so that its extents end in the middle of the pages that are read ahead."""
    with path.open("wb", buffering=0) as file:
        file.write(os.urandom(2 * MIB))
        for _ in range(120):
            os.fsync(file.fileno())
            os.pwrite(file.fileno(), os.urandom(4096 * random.randint(1, 4)), 4096 * random.randrange(500))


async def test_two_standbys_get_the_same_data_as_the_owner(directory):
    """On kernels with large folios, two senders of one snapshot get zeros for some of its pages."""
    async with shipping_pair(directory, others=("second",)) as pair:
        shipping, stores = pair.sender.shipping, (pair.standby, *pair.others)
        files = [pair.owner.pool.root / f"file-{number}" for number in range(8)]
        for file in files:
            write_fragmented_file(file)
        for _ in range(8):
            run("cp", "--reflink=always", *files, pair.owner.live)
            ticket = shipping.take_ticket(trio.current_time())
            await pair.sender.wait_until(
                lambda own=ticket: all(shipping.has_reached(own, one) for one in shipping.lanes)
            )
            for store, file in itertools.product(stores, files):
                assert filecmp.cmp(file, store.path_of(store.record.newest) / file.name, shallow=False)
            for file in pair.owner.live.iterdir():
                file.unlink()
            await pair.confirm()
            for store in (pair.owner, *stores):
                await store.collect_garbage()


async def test_standby_that_stalls_in_a_snapshot_does_not_keep_it_from_the_other(directory):
    async with shipping_pair(directory, others=("second",)) as pair:
        await pair.confirm()
        lanes = pair.sender.shipping.lanes
        await until(lambda: lanes["second"].acknowledged is not None and lanes["second"].sending is None)
        pair.stalled.add("second")
        lanes["standby"].retry_at = float("inf")  # so that the stalled one is first
        content = os.urandom(16 * MIB)
        (pair.owner.live / "file").write_bytes(content)
        ticket = pair.sender.shipping.take_ticket(trio.current_time())
        await pair.sender.wait_until(lambda: True)  # which starts the round
        await until(lambda: lanes["second"].requested)
        lanes["standby"].retry_at = 0
        await pair.sender.wait_until(lambda: pair.sender.shipping.is_confirmed(ticket))
        assert ((pair.copy / "file").read_bytes(), lanes["standby"].failures) == (content, 0)
        assert pair.standby.record.newest > lanes["second"].sending.snapshot


async def test_stream_gives_way_to_a_later_snapshot_only_for_a_while(directory):
    async with shipping_pair(directory, others=("second",)) as pair:
        await pair.confirm()
        earlier = pair.owner.record.newest
        await pair.sender.wait_for_standbys()
        sent_at = []

        async def send(_chunk):
            sent_at.append(trio.current_time())

        began_at = trio.current_time()
        with pair.sender._reading(earlier), pair.sender._reading(pair.owner.record.next_snapshot()):
            await pair.sender._send(SimpleNamespace(send=send), Lane(), earlier, None)
        assert sent_at[0] >= began_at + GIVE_WAY_S


async def test_reads_take_no_snapshot(directory):
    async with shipping_pair(directory) as pair:
        (pair.owner.live / "file").write_text("data")
        await pair.confirm()
        before = pair.owner.record.newest
        assert (pair.owner.live / "file").read_text() == "data"
        await pair.confirm()
        assert pair.owner.record.newest == before


async def test_lease_confirms_a_read_but_not_a_write_to_mapped_memory(directory, monkeypatch):
    monkeypatch.setattr(lease, "LEASE_S", WAIT_S)
    async with shipping_pair(directory) as pair:
        shipping = pair.sender.shipping
        file = pair.owner.live / "file"
        file.write_bytes(b"a" * MIB)
        with file.open("r+b") as opened, mmap.mmap(opened.fileno(), MIB) as pages:
            pages[0] = ord("b")
            await pair.confirm()
            await pair.confirm()
            shipping.lanes["standby"].retry_at = float("inf")  # it gets no more offers
            await pair.confirm(may_journal=True, may_use_lease=True)

            pages[0] = ord("c")
            ticket = shipping.take_ticket(trio.current_time(), may_journal=True, may_use_lease=True)
            await pair.sender.wait_until(lambda: shipping.latest.tickets >= ticket)
            assert not shipping.is_confirmed(ticket)


@pytest.mark.parametrize("write", ["append", "overwrite", "new file", None])
async def test_write_that_only_the_log_had_at_a_crash_counts_as_a_change(directory, write):
    """A former owner deletes live data that is unchanged, and an owner does not send it."""
    async with shipping_pair(directory) as pair:
        (pair.owner.live / "file").write_bytes(b"a" * 8192)
        await pair.confirm()
    await pair.owner.sync()
    if write is not None:
        name, mode = {"append": ("file", "ab"), "overwrite": ("file", "r+b"), "new file": ("new", "wb")}[write]
        with (pair.owner.live / name).open(mode, buffering=0) as file:
            file.write(b"b" * 4096)
            os.fsync(file.fileno())
    (directory / "rebooted").mkdir()
    image = directory / "rebooted/pool.img"
    run("dd", f"if={directory}/owner/pool.img", f"of={image}", "iflag=direct", "bs=4M", "conv=sparse")
    run("umount", pair.owner.pool.root)

    pool = await PoolLocation(image.parent, "", SMALL).open()
    store = MemberStore(pool, SetAsideArea(pool.root, SystemIds()), pair.owner.record)

    assert any(b"b" in path.read_bytes() for path in store.live.iterdir()) == (write is not None)
    assert await store.has_changed(is_exact=True) == (write is not None)


async def test_snapshots_without_a_record_are_not_taken_for_garbage(directory):
    async with shipping_pair(directory) as pair:
        (pair.owner.live / "file").write_text("data")
        await pair.confirm()
    old = pair.standby
    run("btrfs", "subvolume", "create", old.snapshots / "9-9")  # one that was still arriving
    (old.directory / RECORD).unlink()

    store = MemberStore(old.pool, old.aside, MemberRecord(node="standby", group=old.record.group))
    await store.create()
    await store.collect_garbage()

    (note,) = store.aside.unreported()
    assert (store.aside.path / note.name / "file").read_text() == "data"


async def test_old_snapshots_are_deleted(directory):
    async with shipping_pair(directory) as pair:
        for number in range(8):
            (pair.owner.live / "file").write_text(str(number))
            await pair.confirm()
        for store in (pair.owner, pair.standby):
            await store.collect_garbage()
            assert set(store.snapshots.iterdir()) == set(map(store.path_of, store.record.snapshots))
            assert len(store.record.snapshots) <= 3


async def test_standby_can_leave_while_snapshots_are_being_sent(directory):
    async with shipping_pair(directory) as pair:
        await pair.confirm()
        (pair.owner.live / "file").write_text("data")
        lane = pair.sender.shipping.lanes["standby"]
        pair.sender.shipping.take_ticket(trio.current_time())
        await pair.sender.wait_until(lambda: True)  # which starts the round
        while lane.sending is None:  # nothing announces the beginning of an offer
            await trio.lowlevel.checkpoint()
        alone = pair.owner.record.group.revised(members=("owner",), synchronous=(), is_asynchronous=True)
        await pair.owner.update(lambda record: record.adopted(alone))
        await pair.sender.adopt(alone)
        await pair.confirm()
        assert not pair.sender.shipping.lanes


async def test_standby_in_an_election_stores_and_confirms_nothing(directory):
    async with shipping_pair(directory) as pair:
        await pair.confirm()
        electing = pair.standby.record.group.revised(phase=FailoverPhase.ELECTING)
        await pair.standby.update(lambda record: record.adopted(electing))
        final, shipping = pair.standby.record.newest, pair.sender.shipping
        (pair.owner.live / "file").write_text("late")
        ticket = shipping.take_ticket(trio.current_time())
        await pair.sender.wait_until(lambda: shipping.lanes["standby"].failures >= 2)
        assert (pair.refusal, pair.standby.record.newest) == ("it is electing an owner", final)
        assert not shipping.is_confirmed(ticket)


async def test_nothing_is_confirmed_while_a_snapshot_would_leave_out_a_subvolume(directory):
    async with shipping_pair(directory) as pair:
        await pair.confirm()
        before, shipping = pair.standby.record.newest, pair.sender.shipping
        run("btrfs", "subvolume", "create", pair.owner.live / "nested")
        ticket = shipping.take_ticket(trio.current_time())
        await pair.sender.wait_until(lambda: shipping.lanes["standby"].acknowledged.snapshot > before)
        assert (pair.sender.has_nested_subvolumes, shipping.is_confirmed(ticket)) == (True, False)
        (pair.owner.live / "nested").rmdir()
        await pair.sender.wait_until(lambda: shipping.is_confirmed(ticket))


@pytest.mark.parametrize("damage", ["modified", "deleted"])
async def test_snapshot_that_was_tampered_with_is_replaced_before_anything_is_confirmed(directory, damage):
    async with shipping_pair(directory) as pair:
        (pair.owner.live / "file").write_text("data")
        await pair.confirm()
        if damage == "deleted":
            run("btrfs", "subvolume", "delete", pair.copy)
        else:
            run("btrfs", "property", "set", "-f", pair.copy, "ro", "false")
            (pair.copy / "file").unlink()
            run("btrfs", "property", "set", "-f", pair.copy, "ro", "true")
        await pair.confirm()
        assert ((pair.copy / "file").read_text(), pair.receiver.was_damaged) == ("data", True)


async def test_comparison_finds_contents_that_differ_and_keeps_both(directory):
    async with shipping_pair(directory, verify_every_s=0.2) as pair:
        (pair.owner.live / "file").write_text("data")
        await pair.confirm()
        verified_at_ms = pair.standby.record.verified_at_ms
        await until(lambda: pair.standby.record.verified_at_ms > verified_at_ms)
        assert not pair.receiver.was_damaged
        await pair.standby.update(lambda record: replace(record, seal=0))  # so that only the comparison can tell
        damaged = pair.copy
        run("btrfs", "property", "set", "-f", damaged, "ro", "false")
        (damaged / "file").write_text("date")
        run("btrfs", "property", "set", "-f", damaged, "ro", "true")
        await until(lambda: pair.copy != damaged)
        assert ((pair.copy / "file").read_text(), pair.receiver.was_damaged) == ("data", True)

        # Without checksums, the standby's may have been the right one.
        await pair.standby.collect_garbage()
        (note,) = pair.standby.aside.unreported()
        assert (pair.standby.aside.path / note.name / "file").read_text() == "date"


async def test_local_comparison_sees_a_change_that_keeps_size_and_time(tmp_path):
    source, target = tmp_path / "source", tmp_path / "target"
    for path in (source, target):
        path.mkdir()
    (source / "file").write_text("old")
    assert (await copy_locally(source, target, (), file="")).code == 0
    times = (source / "file").stat()
    (source / "file").write_text("new")
    os.utime(source / "file", ns=(times.st_atime_ns, times.st_mtime_ns))
    compared = await copy_locally(source, target, ("--checksum", "--dry-run", "--itemize-changes"), file="")
    assert (compared.output.split()[-1], (target / "file").read_text()) == ("file", "old")


async def test_standby_follows_a_return_to_an_earlier_snapshot_although_no_file_was_written(directory):
    async with shipping_pair(directory) as pair:
        owner = pair.owner
        (owner.live / "posts").write_bytes(posts := os.urandom(MIB))
        await pair.confirm()
        run("btrfs", "subvolume", "snapshot", owner.path_of(owner.record.newest), owner.replacement)
        (owner.live / "posts").unlink()
        (owner.live / "spam").write_bytes(os.urandom(MIB))
        await pair.confirm()

        btrfs.exchange(owner.replacement, owner.live)
        await pair.confirm()

        assert {path.name: path.read_bytes() for path in pair.copy.iterdir()} == {"posts": posts}
        (owner.live / "new").write_text("its inode number was that of the spam")
        await pair.confirm()
        assert await owner.digest(owner.record.newest) == await pair.standby.digest(owner.record.newest)


@pytest.mark.parametrize(
    ("table_mib", "free_mib", "needed", "now_ms", "expected"),
    [
        pytest.param(10, None, (), 70_000, [4, 5, 6], id="over its budget"),
        pytest.param(10, None, (1,), 70_000, [1, 5, 6], id="over its budget, with a restore"),
        pytest.param(10, 0, (2,), 70_000, [2, 6], id="in a full pool"),
        pytest.param(1, 0, (), 70_000, [1, 2, 3, 4, 5, 6], id="small, in a full pool"),
        pytest.param(1, None, (2,), 30 * 86_400_000, [2, 6], id="too old"),
    ],
)
async def test_history_gives_way_oldest_first_but_not_what_a_restore_needs(
    directory, table_mib, free_mib, needed, now_ms, expected
):
    settings = FailoverSpec(history=HistorySpec(bytes_max=15 * MIB))
    group = FailoverGroup(id="g", project="shop", settings=settings, members=("owner",), owner="owner")
    store = await owner_store(directory, group)
    pool = store.pool
    (store.live / "unchanged").write_bytes(os.urandom(20 * MIB))
    for number in range(1, 7):
        (store.live / "a table").write_bytes(os.urandom(table_mib * MIB))
        run("btrfs", "subvolume", "snapshot", "-r", store.live, store.path_of(snapshot := SnapshotId(1, number)))
        await store.update(lambda record: with_taken(record, snapshot, 0, {}, (), number * 10_000))  # noqa: B023
    await pool.maintain()
    pool.space = pool.space if free_mib is None else pool.space._replace(free=free_mib * MIB)
    kept = [VolumeSource(volume="", origin="", kind="", at_ms=0, group="g", snapshot=SnapshotId(1, n)) for n in needed]
    context = SimpleNamespace(
        clock=SimpleNamespace(wall=lambda: now_ms),
        replica=SimpleNamespace(read_barrier=trio.lowlevel.checkpoint),
        state=SimpleNamespace(
            restores={"shop": SimpleNamespace(needed=lambda _now: kept, left_by_update=())}, updates={}
        ),
    )

    await HistoryKeeper(context, store, tuple, lambda: None).maintain()
    await store.collect_garbage()

    assert sorted(path.name for path in store.snapshots.iterdir()) == [f"1-{number}" for number in expected]


async def owner_store(directory, group):
    """Return the store of an owner with empty live data, in a small pool."""
    pool = await PoolLocation(directory / "owner", "", SMALL).open()
    store = MemberStore(
        pool, SetAsideArea(pool.root, SystemIds()), MemberRecord(node="owner", group=group, has_live=True)
    )
    await store.create()
    await store.make_live(NO_SNAPSHOT)
    return store


async def test_history_gives_way_although_the_pool_has_no_byte_left_for_its_record(directory):
    group = FailoverGroup(id="g", project="shop", settings=FailoverSpec(), members=("owner",), owner="owner")
    store = await owner_store(directory, group)
    pool = store.pool
    await pool.renew_reserves()
    for number, size in ((1, SMALL // 3), (2, 1)):
        (store.live / "a table").write_bytes(bytes(size))
        run("btrfs", "subvolume", "snapshot", "-r", store.live, store.path_of(snapshot := SnapshotId(1, number)))
        await store.update(lambda record: with_taken(record, snapshot, 0, {}, (), number * 10_000))  # noqa: B023

    for _ in range(3):  # each sync frees a few blocks
        run("sh", "-c", '! dd if=/dev/zero bs=4K >> "$0"', store.live / "a log")
        await store.sync()
    with pytest.raises(ConflictError, match="No space left"):
        await store.update(lambda record: record.with_current(snapshot, 25_000))
    await pool.maintain()
    context = SimpleNamespace(
        clock=SimpleNamespace(wall=lambda: 30_000),
        replica=SimpleNamespace(read_barrier=trio.lowlevel.checkpoint),
        state=SimpleNamespace(restores={}),
    )

    await HistoryKeeper(context, store, tuple, lambda: None).maintain()
    await store.wait_for_freed_space()

    assert store.record.snapshots == (snapshot,)
    assert pool.space.free >= SMALL // 3


@pytest.mark.parametrize(
    ("left_mib", "free_mib", "expected"),
    [(1, None, [1, 2, 3, 4, 5, 6]), (1, 0, [1, 2, 4, 5, 6]), (80, 0, [1, 2, 5, 6])],
    ids=["pool has room", "update left little", "update took the space"],
)
async def test_snapshots_of_a_failed_update_give_way_first(directory, left_mib, free_mib, expected):
    """The second snapshot is the checkpoint, the next two have the failed release's data, and then clients write."""
    group = FailoverGroup(id="g", project="shop", settings=FailoverSpec(), members=("owner",), owner="owner")
    store = await owner_store(directory, group)
    pool = store.pool
    for number in range(1, 7):
        (store.live / "a table").write_bytes(bytes(left_mib * MIB if number == 4 else number))
        run("btrfs", "subvolume", "snapshot", "-r", store.live, store.path_of(snapshot := SnapshotId(1, number)))
        await store.update(lambda record: with_taken(record, snapshot, 0, {}, (), number * 10_000))  # noqa: B023
    pool.space = pool.space if free_mib is None else pool.space._replace(free=free_mib * MIB)
    kept, left = (SimpleNamespace(group="g", snapshot=SnapshotId(1, number)) for number in (2, 4))
    checkpoint = SimpleNamespace(needed=lambda _now: [], kept=[kept], left_by_update=[left])
    context = SimpleNamespace(
        clock=SimpleNamespace(wall=lambda: 70_000),
        replica=SimpleNamespace(read_barrier=trio.lowlevel.checkpoint),
        state=SimpleNamespace(restores={"shop": checkpoint}, updates={}),
    )

    await HistoryKeeper(context, store, tuple, lambda: None).maintain()

    assert [snapshot.number for snapshot in store.record.snapshots] == expected


async def test_failed_update_is_not_blamed_for_older_files_once_its_checkpoint_is_gone(directory):
    """The checkpoint was snapshot 2. A large file is older than the update, and a client deletes it afterwards."""
    group = FailoverGroup(id="g", project="shop", settings=FailoverSpec(), members=("owner",), owner="owner")
    store = await owner_store(directory, group)
    (store.live / "an upload").write_bytes(bytes(80 * MIB))
    for number in (1, 3, 4, 5):
        if number == 5:
            (store.live / "an upload").unlink()
        run("btrfs", "subvolume", "snapshot", "-r", store.live, store.path_of(snapshot := SnapshotId(1, number)))
        await store.update(lambda record: with_taken(record, snapshot, 0, {}, (), number * 10_000))  # noqa: B023
    kept, left = (SimpleNamespace(group="g", snapshot=SnapshotId(1, number)) for number in (2, 4))
    checkpoint = SimpleNamespace(kept=[kept], left_by_update=[left])

    expendable = await FailedUpdateSnapshots(store).expendable(checkpoint, is_undoing=False)

    assert expendable == [SnapshotId(1, 3)]


async def test_clock_that_jumps_ahead_expires_no_history(directory):
    group = FailoverGroup(id="g", project="shop", settings=FailoverSpec(), members=("owner",), owner="owner")
    pool = await PoolLocation(directory / "owner", "", SMALL).open()
    store = MemberStore(
        pool, SetAsideArea(pool.root, SystemIds()), MemberRecord(node="owner", group=group, has_live=True)
    )
    await store.create()
    host = host_clock.Host()
    context = SimpleNamespace(clock=host.clock, state=SimpleNamespace(restores={}))
    keeper = HistoryKeeper(context, store, tuple, lambda: None)

    # The jump lasts long enough for the node to follow it.
    minute, year = host_clock.MINUTE, host_clock.YEAR
    steps = ((minute, 0), (minute, 0), (minute, 0), (6 * minute, year), (minute, year))
    for number, (duration_ms, error_ms) in enumerate(steps, start=1):
        host.run(duration_ms, error_ms)
        assert host.node_error_ms == error_ms
        now_ms = host.clock.wall()
        await store.update(lambda record: with_taken(record, SnapshotId(1, number), 0, {}, (), now_ms))  # noqa: B023
        await keeper.maintain()

    assert [snapshot.number for snapshot in store.record.history.snapshots] == [1, 2, 3, 4, 5]


async def test_history_keeps_the_last_snapshot_of_a_removed_volume_until_it_expires(directory):
    """Thinning alone would keep only the first snapshot and the last, which is empty."""
    hour_ms = 3_600_000
    deletion = Deletion(at_ms=20_000, recorded_at_ms=20_000, until_ms=24 * hour_ms)
    group = FailoverGroup(
        id="g", project="shop", settings=FailoverSpec(), members=("owner",), owner="owner", deletion=deletion
    )
    store = await owner_store(directory, group)
    pool = store.pool
    for number in (1, 2, 3):
        run("btrfs", "subvolume", "snapshot", "-r", store.live, store.path_of(snapshot := SnapshotId(1, number)))
        await store.update(lambda record: with_taken(record, snapshot, 0, {}, (), number * 10_000))  # noqa: B023
    await pool.maintain()

    for now_ms, expected in ((23 * hour_ms, ["1-1", "1-2", "1-3"]), (25 * hour_ms, ["1-3"])):
        clock = SimpleNamespace(wall=lambda now_ms=now_ms: now_ms)
        context = SimpleNamespace(clock=clock, state=SimpleNamespace(restores={}))
        await HistoryKeeper(context, store, tuple, lambda: None).maintain()
        await store.collect_garbage()
        assert sorted(path.name for path in store.snapshots.iterdir()) == expected
