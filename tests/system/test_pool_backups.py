"""Backups from a snapshot of the pool, on real btrfs and without a cluster."""

import io
import signal
import subprocess
import sys
import tarfile
from contextlib import asynccontextmanager, closing
from types import SimpleNamespace

import psutil
import pytest
import trio

from consensus.state.cluster import ClusterState
from consensus.state.records.failover import FailoverGroup, FailoverPhase
from consensus.state.records.volume_transfers import VolumeRef
from node.app_data.backups.reader_factory import PreparedVolume, ReaderFactory
from node.app_data.backups.snapshots import driver
from node.app_data.backups.snapshots.driver import Containers, Snapshots, Source
from node.app_data.backups.snapshots.pool_copy import PoolCopy
from node.app_data.pool.backup_snapshots import DIRECTORY, BackupSnapshots
from node.app_data.pool.file_system import PoolLocation
from node.app_data.pool.member_record import MemberRecord
from node.app_data.pool.member_store import MemberStore
from node.app_data.pool.mount_table import bind
from node.app_data.pool.set_aside import SetAsideArea
from node.core.clock.real_clock import SystemClock, SystemIds
from node.runtime.volume_place import VolumePlace
from orca.errors import ConflictError, NotAvailableError
from orca.model.failover.reports import NO_SNAPSHOT
from orca.model.failover.settings import FailoverSpec
from tests.system import test_failover_pool
from tests.system.test_failover_pool import SMALL, WAIT_S, run, until

pytestmark = pytest.mark.medium

directory = test_failover_pool.directory
WRITER = """
import itertools, os, sys
files = [os.open(path, os.O_WRONLY | os.O_CREAT) for path in sys.argv[1:]]
for number in itertools.count():
    for file in files:
        os.pwrite(file, b"%12d" % number, 0)
        os.fsync(file)
"""
"""The first file is always equal to the second, or one ahead of it."""
UPLOADER = """
import itertools, os, pathlib, sys
row = os.open(sys.argv[1], os.O_WRONLY | os.O_CREAT)
for number in itertools.count():
    pathlib.Path(sys.argv[2], str(number)).write_text("an upload")
    os.pwrite(row, b"%12d" % number, 0)
    os.fsync(row)
"""


class Owner:
    """A node whose pool has the volumes `db` and `files`, and the bind `inner` inside the latter."""

    def __init__(self, store, places):
        self.store, self.places = store, places
        self.state = ClusterState(failover={"shop": store.record.group})
        self.committed = store.record.group
        self.pool = BackupSnapshots({"g": store}, lambda: self.state, self._catch_up)
        self.snapshots = Snapshots(SystemClock(), pool=self.pool)

    async def _catch_up(self):
        if self.committed is None:
            raise NotAvailableError("no quorum")
        self.state.failover["shop"] = self.committed

    def kept(self):
        return list((self.store.pool.root / DIRECTORY).glob("*"))

    async def readers(self, *names):
        fixed = {"storage": "docker", "read": None, "check_identity": trio.lowlevel.checkpoint, "targets": ()}
        fixed |= {"writers": [None], "is_vouching": False, "has_dump": False}
        volumes = [PreparedVolume(id=f"shop/{name}", place=VolumePlace(self.places[name]), **fixed) for name in names]
        return list((await ReaderFactory(None, self.snapshots).open(volumes, ())).values())


@asynccontextmanager
async def owner_in(root):
    pool = await PoolLocation(root / "pool", "", SMALL).open()
    places = {"db": root / "db", "files": root / "files", "inner": root / "files/a/inner"}
    volumes = tuple(VolumeRef(id=f"shop/{name}", path="" if name == "db" else str(at)) for name, at in places.items())
    group = FailoverGroup(
        id="g",
        project="shop",
        settings=FailoverSpec(),
        members=("a", "b"),
        owner="a",
        volumes=volumes,
        mount=pool.mount,
    )
    store = MemberStore(pool, SetAsideArea(pool.root, SystemIds()), MemberRecord(node="a", group=group, has_live=True))
    await store.create()
    await store.make_live(NO_SNAPSHOT)
    for name in ("db", "files"):
        (store.live / name).mkdir()
        bind(store.live / name, places[name])
    places["inner"].mkdir(parents=True)
    with trio.fail_after(WAIT_S):
        async with trio.open_nursery() as nursery:
            owner = Owner(store, places)
            nursery.start_soon(owner.pool.collect_garbage, pool)
            yield owner
            nursery.cancel_scope.cancel()


async def files_of(reader):
    with closing(reader):
        async with reader.open() as chunks:
            data = b"".join([chunk async for chunk in chunks])
    with tarfile.open(fileobj=io.BytesIO(data)) as archive:
        return {entry.name: archive.extractfile(entry).read() for entry in archive if entry.isfile()}


async def test_volumes_under_writes_are_from_one_instant(directory):
    async with owner_in(directory) as owner:
        counters, seen = (owner.places["db"] / "n", owner.places["inner"] / "n"), []
        writer = await trio.lowlevel.open_process([sys.executable, "-c", WRITER, *counters], stdin=subprocess.DEVNULL)
        try:
            await until(lambda: counters[1].exists() and counters[1].stat().st_size)
            for _ in range(10):
                db, files, inner = await owner.readers("db", "files", "inner")
                assert {(one.method, one.snapshot.pause_ms, *one.omissions) for one in (db, inner)} == {("snapshot", 0)}
                first = int((await files_of(db))["volume/n"])
                await until(lambda: int(counters[1].read_text()) > first + 1)  # noqa: B023
                second = (await files_of(inner))["volume/n"]
                assert await files_of(files) == {"volume/a/inner/n": second}
                assert first - int(second) in {0, 1}
                seen.append(first)
        finally:
            writer.kill()
            with trio.CancelScope(shield=True):
                await writer.wait()
        assert seen == sorted(set(seen))
        await until(lambda: not owner.kept())


async def test_snapshot_has_the_unsynced_file_of_every_synced_row(directory):
    @asynccontextmanager
    async def paused(_name, _writers, _limit_s):
        writer.send_signal(signal.SIGSTOP)
        await until(lambda: psutil.Process(writer.pid).status() == psutil.STATUS_STOPPED)
        yield
        writer.send_signal(signal.SIGCONT)

    async def mounts():
        return [SimpleNamespace(source="/app", is_writable=True, allocation="a")]

    async with owner_in(directory) as owner:
        owner.snapshots.containers = Containers(mounts=mounts, paused=paused)
        places = {f"shop/{name}": VolumePlace(owner.places[name], ("/app",)) for name in ("db", "files")}
        row = owner.places["db"] / "row"
        writer = await trio.lowlevel.open_process([sys.executable, "-c", UPLOADER, row, owner.places["files"]])
        try:
            await until(lambda: row.exists() and row.stat().st_size)
            for _ in range(10):
                sources = [Source(id=name, place=place, read=None) for name, place in places.items()]
                db, files = [
                    await files_of(SimpleNamespace(open=snapshot.open, close=snapshot.copy.close))
                    for snapshot in await owner.snapshots.take(sources, ())
                ]
                assert files[f"volume/{int(db['volume/row'])}"] == b"an upload"
        finally:
            writer.kill()
            with trio.CancelScope(shield=True):
                await writer.wait()


async def test_snapshot_has_unsynced_files_and_outlives_its_group(directory):
    async with owner_in(directory) as owner:
        (owner.places["db"] / "row").write_text("unsynced")
        (reader,) = await owner.readers("db")
        await owner.store.delete_live()
        await owner.store.delete()
        assert not owner.store.directory.exists()
        assert await files_of(reader) == {"volume/row": b"unsynced"}
        await until(lambda: not owner.kept())


async def test_snapshot_of_a_crashed_daemon_is_deleted(directory):
    async with owner_in(directory) as owner, trio.open_nursery() as nursery:
        (reader,) = await owner.readers("db")
        assert len(owner.kept()) == 1
        nursery.start_soon(BackupSnapshots({}, ClusterState, None).collect_garbage, owner.store.pool)
        await until(lambda: not owner.kept())
        reader.close()
        nursery.cancel_scope.cancel()


async def test_owner_that_may_have_been_replaced_is_not_backed_up(directory):
    async with owner_in(directory) as owner:
        group = owner.committed
        for committed, error in (
            (None, NotAvailableError),
            (group.revised(phase=FailoverPhase.ELECTING), ConflictError),
            (group.revised(owner="b", epoch=2), ConflictError),
        ):
            owner.state.failover["shop"], owner.committed = group, committed
            with pytest.raises(error, match="another"):
                await owner.readers("db", "files")
            await until(lambda: not owner.kept())


@pytest.mark.parametrize("kind", ["subvolume", "mount"])
async def test_files_that_a_snapshot_would_lack_are_copied(directory, kind):
    async with owner_in(directory) as owner:
        nested = owner.places["db"] / "nested"
        if kind == "subvolume":
            run("btrfs", "subvolume", "create", nested)
        else:
            (directory / "other").mkdir()
            bind(directory / "other", nested)
        (nested / "file").write_text("data")
        (reader,) = await owner.readers("db")
        assert await files_of(reader) == {"volume/nested/file": b"data"}


@pytest.mark.parametrize("can_lock", [True, False])
async def test_myisam_tables_are_locked_during_the_snapshot(directory, monkeypatch, can_lock):
    @asynccontextmanager
    async def locked(_):
        table.write_text("locked")
        yield can_lock
        table.write_text("unlocked")

    monkeypatch.setattr(driver, "mysql_tables_locked", locked)
    async with owner_in(directory) as owner:
        (table := owner.places["db"] / "shop/posts.MYD").parent.mkdir()
        for path in (table, table.with_suffix(".MYI"), owner.places["db"] / "ibdata1"):
            path.write_text("in the middle of a write")
        source = Source(id="shop/db", place=VolumePlace(owner.places["db"]), read=None, mysql=object())
        (snapshot,) = await owner.snapshots.take([source], ())
        assert (type(snapshot.copy), snapshot.has_unlocked_tables) == (PoolCopy, not can_lock)
        files = await files_of(SimpleNamespace(open=snapshot.open, close=snapshot.copy.close))
        assert files["volume/shop/posts.MYD"] == b"locked"
        await until(lambda: not owner.kept())
