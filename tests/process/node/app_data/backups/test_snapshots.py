"""Snapshots of directories that change, with a stand-in for the engine's pause."""

import io
import mmap
import os
import random
import shutil
import sqlite3
import tarfile
import threading
from contextlib import asynccontextmanager, closing, contextmanager
from functools import partial
from types import SimpleNamespace

import pytest

from node.app_data.backups.omissions import Servers
from node.app_data.backups.snapshots import file_copy, pass_policy
from node.app_data.backups.snapshots.driver import Containers, Snapshots, Source
from node.app_data.backups.volume_reader import SnapshotReader
from node.runtime.docker.volume.paths import ContainerMount
from node.runtime.volume_place import VolumePlace
from node.runtime.wasm.volume_backup import WasmVolumeData
from orca.errors import OrcaError

MIB = 2**20
CLOCK = SimpleNamespace(wall=lambda: 1)


class App:
    """A container that makes one `write` before each look at its files, unless it is paused."""

    def __init__(self, root, write, *, allocation="a1"):
        self.root, self.write, self.allocation = root, write, allocation
        self.running, self.pauses, self.is_paused = threading.Lock(), 0, False

    async def mounts(self):
        if not self.is_paused:
            self.write()
        mount = {"container": "c1", "name": "app", "allocation": self.allocation, "is_writable": True}
        return [ContainerMount(source=str(self.root), **mount)]

    @asynccontextmanager
    async def paused(self, _name, _writers, _limit_s):
        with self.running:
            self.pauses, self.is_paused = self.pauses + 1, True
            yield
            self.is_paused = False

    async def take(self, *volumes, is_direct=True, unpausable=()):
        data = WasmVolumeData(self.root.parent)
        sources = [
            Source(
                place=VolumePlace(self.root / name if is_direct else None, (str(self.root),)),
                read=partial(data.read, self.root.name, name),
            )
            for name in volumes or ("data",)
        ]
        return await Snapshots(CLOCK, self.root, Containers(self.mounts, self.paused)).take(sources, unpausable)


@pytest.fixture
def data(tmp_path, monkeypatch):
    monkeypatch.setattr(pass_policy, "QUIET_WAIT_S", 0.05)
    monkeypatch.setattr(file_copy, "sync_file_system", lambda _: None)  # it would wait for the other tests' writes
    (tmp_path / "project/data").mkdir(parents=True)
    return tmp_path.resolve() / "project/data"


async def files_of(snapshot, **settings):
    settings = {"is_stopped": False, "is_vouching": False, "has_dump": False} | settings
    with closing(SnapshotReader(storage="", served_by="", servers=Servers(), snapshot=snapshot, **settings)) as reader:
        async with reader.open() as chunks:
            archive = b"".join([chunk async for chunk in chunks])
    with tarfile.open(fileobj=io.BytesIO(archive)) as tar:
        return {entry.name[7:]: tar.extractfile(entry).read() for entry in tar if entry.isreg() or entry.islnk()}


def present(directory):
    return {str(path.relative_to(directory)): path.read_bytes() for path in directory.rglob("*") if path.is_file()}


@contextmanager
def transfers(path, journal_mode, running):
    """Move money between accounts on all pages of a database, without a break."""
    done = threading.Event()
    with closing(sqlite3.connect(path, check_same_thread=False)) as database:
        database.executescript(
            f"""pragma journal_mode = {journal_mode}; pragma synchronous = off; pragma wal_autocheckpoint = 20;
            create table accounts(id integer primary key, balance, padding); create index balances on accounts(balance);
            with recursive n(i) as (select 1 union all select i + 1 from n where i < 4000)
            insert into accounts select i, 0, randomblob(900) from n;"""
        )

        def transfer():
            with running, database:
                for amount in (7, -7):
                    account = random.randint(1, 4000)
                    database.execute("update accounts set balance = balance + ? where id = ?", (amount, account))

        def work():
            while not done.wait(0.0005):
                transfer()

        writer = threading.Thread(target=work)
        writer.start()
        try:
            yield transfer
        finally:
            done.set()
            writer.join()


@pytest.mark.parametrize("is_direct", [True, False], ids=["files", "engine"])
@pytest.mark.parametrize("journal_mode", ["delete", "wal"])
async def test_database_under_writes_is_copied_whole_in_one_pause(data, tmp_path, journal_mode, is_direct):
    app = App(data.parent, None)
    with transfers(data / "bank.db", journal_mode, app.running) as app.write:
        (snapshot,) = await app.take(is_direct=is_direct)
        for name, content in (await files_of(snapshot)).items():
            (tmp_path / name).write_bytes(content)
    with closing(sqlite3.connect(tmp_path / "bank.db")) as restored:
        assert restored.execute("pragma integrity_check").fetchall() == [("ok",)]
        assert restored.execute("select count(*), sum(balance) from accounts").fetchall() == [(4000, 0)]
    assert app.pauses == 1


async def test_files_that_come_go_grow_and_shrink_are_those_of_the_pause(data):
    choose = random.Random(1)
    (data / "kept").write_bytes(b"kept")
    (data / "linked").hardlink_to(data / "kept")

    def write():
        for path in (data / str(number) / "file" for number in range(12)):
            shutil.rmtree(path.parent, ignore_errors=True)
            if size := choose.choice([0, 1, 5000, MIB + 1, 3 * MIB]):
                path.parent.mkdir()
                path.write_bytes(choose.randbytes(size // 2) + bytes(size - size // 2))

    (snapshot,) = await App(data.parent, write).take()
    expected = present(data)
    write()
    assert await files_of(snapshot) == expected


async def test_write_to_a_mapped_page_is_copied_although_no_timestamp_shows_it(data):
    (data / "mapped").write_bytes(bytes(8))
    with (data / "mapped").open("r+b") as file, mmap.mmap(file.fileno(), 8) as page:
        (snapshot,) = await App(data.parent, lambda: page.__setitem__(slice(8), os.urandom(8))).take()
        assert await files_of(snapshot) == {"mapped": page[:]}


async def test_volumes_of_one_replica_share_their_instant(data):
    (data.parent / "log").mkdir()

    def write():
        position = os.urandom(8)
        (data / "position").write_bytes(position)
        (data.parent / "log/position").write_bytes(position)

    tables, log = await App(data.parent, write).take("data", "log")
    assert await files_of(tables) == await files_of(log)


@pytest.mark.parametrize("is_direct", [True, False], ids=["files", "engine"])
async def test_idle_service_is_not_paused(data, is_direct):
    (data / "file").write_text("idle")
    app = App(data.parent, lambda: None)
    (snapshot,) = await app.take(is_direct=is_direct)
    assert (await files_of(snapshot), app.pauses) == ({"file": b"idle"}, 0)


@pytest.mark.parametrize("allocation", [None, "replicated"])
@pytest.mark.parametrize(
    ("head", "settings", "is_accepted"),
    [
        (b"", {}, False),
        (b"", {"is_vouching": True}, True),
        (b"SQLite format 3\0", {"is_vouching": True}, False),
        (b"SQLite format 3\0", {"has_dump": True}, True),
    ],
)
async def test_writer_that_may_not_be_paused_needs_the_users_word(data, allocation, head, settings, is_accepted):
    app = App(data.parent, lambda: (data / "file").write_bytes(head + os.urandom(8)), allocation=allocation)
    (snapshot,) = await app.take(unpausable={"replicated"})
    assert (app.pauses, "keep changing" in snapshot.problem) == (0, True)
    if is_accepted:
        assert list(await files_of(snapshot, **settings)) == ["file"]
    else:
        with pytest.raises(OrcaError, match=r"cannot copy .* consistently"):
            await files_of(snapshot, **settings)


async def test_process_on_the_host_that_writes_during_the_pause_is_noticed(data):
    app = App(data.parent, lambda: None)
    mounts = app.mounts

    async def write_even_while_paused():
        with (data / "file").open("ab") as file:
            file.write(b"more")
        return await mounts()

    app.mounts = write_even_while_paused
    (snapshot,) = await app.take()
    assert app.pauses == pass_policy.PAUSES_MAX
    with pytest.raises(OrcaError, match="consistently"):
        await files_of(snapshot)


@pytest.mark.parametrize("is_direct", [True, False], ids=["files", "engine"])
@pytest.mark.parametrize("change", [None, "write", "delete"])
async def test_file_without_room_for_a_copy_is_read_in_place_unless_it_changes(data, monkeypatch, is_direct, change):
    monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(free=MIB))
    monkeypatch.setattr(file_copy, "MARGIN_NS", 0)
    monkeypatch.setattr(file_copy, "tracks_mapped_writes", lambda _: True)
    (data / "large").write_bytes(os.urandom(2 * MIB))
    (snapshot,) = await App(data.parent, lambda: None).take(is_direct=is_direct)
    if change is None:
        assert await files_of(snapshot) == present(data)
        return
    (data / "large").write_bytes(b"later") if change == "write" else (data / "large").unlink()
    with pytest.raises(OrcaError, match="no room"):
        await files_of(snapshot)
