"""Apps that write with O_DIRECT, on real btrfs and without a cluster. The guest tests run this on Linux 6.1."""

import itertools
import mmap
import os
import subprocess
import threading

import pytest
import trio

from node.app_data.pool import subvolumes
from node.app_data.pool.file_system import PoolLocation
from node.app_data.pool.space import MIB
from node.app_data.pool.volume_mounts import clone, snapshot_volume
from orca.host import safe_paths
from tests.support.file_operations import describe, opened, toggle_flag
from tests.support.mariadb import ENVIRONMENT, running_mariadb
from tests.system.test_failover_pool import SMALL, directory, run, shipping_pair

__all__ = ["directory"]

WRITERS = 4
ROWS_PER_WRITER = 25
"""How many rows each writer commits, at least, between two snapshots."""
TABLE = "create table posts (writer int, number int, body text, primary key (writer, number), key (body(20)))"


def write_while_changing_the_buffer(file):
    """Write as QEMU does for a guest that changes a page which is on its way to the disk."""
    stop = threading.Event()
    with mmap.mmap(-1, MIB // 4) as buffer, opened(file, os.O_WRONLY | os.O_DIRECT) as descriptor:

        def change():
            for contents in itertools.cycle([os.urandom(len(buffer)) for _ in range(3)]):
                buffer[:] = contents
                if stop.is_set():
                    return

        changer = threading.Thread(target=change)
        changer.start()
        try:
            for _ in range(16):
                os.write(descriptor, buffer)
        finally:
            stop.set()
            changer.join()


def read_from_disk(file):
    with file.open("rb") as reader:
        os.fsync(reader.fileno())
        os.posix_fadvise(reader.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        return reader.read()


async def assert_equal_digests(pair):
    snapshot = pair.standby.record.newest
    assert await pair.owner.digest(snapshot) == await pair.standby.digest(snapshot)


async def test_file_whose_buffer_changes_during_a_write_stays_readable_also_after_a_takeover(directory):
    async with shipping_pair(directory) as pair:
        names = ("plain", "with a flag")
        for name in names:
            (pair.owner.live / name).write_text("data")
        toggle_flag(pair.owner.live / "with a flag", "d")

        write_while_changing_the_buffer(pair.owner.live / "plain")
        written = read_from_disk(pair.owner.live / "plain")
        await pair.confirm()
        assert (pair.copy / "plain").read_bytes() == written
        await assert_equal_digests(pair)

    await pair.standby.make_live(pair.standby.record.newest)
    for name in names:
        write_while_changing_the_buffer(pair.standby.live / name)
        assert len(read_from_disk(pair.standby.live / name)) == 4 * MIB


@pytest.mark.medium
async def test_standby_follows_a_clone_between_files_with_and_without_checksums(directory):
    async with shipping_pair(directory) as pair:
        run("mount", "-o", "remount,datasum", pair.standby.pool.root)
        (pair.owner.live / "old").write_bytes(contents := os.urandom(MIB))
        await pair.confirm()

        run("mount", "-o", "remount,nodatasum", pair.standby.pool.root)
        run("cp", "--reflink=always", pair.owner.live / "old", pair.owner.live / "new")
        await pair.confirm()
        assert (pair.copy / "new").read_bytes() == contents
        assert pair.sender.shipping.lanes["standby"].failures == 0


@pytest.mark.medium
@pytest.mark.parametrize("option", ["datasum", "nodatasum"])
async def test_volume_with_both_kinds_of_files_can_be_cloned_and_its_guard_takes_no_space(directory, option):
    pool = await PoolLocation(directory / "pool", "", SMALL).open()
    live, guard = pool.root / "live", pool.root / "unused/db"
    subvolumes.create(live, None)
    volume = live / "db"
    volume.mkdir(0o751)
    os.chown(volume, 33, 33)
    (live / "another volume").touch()
    for kind, name in (("datasum", "db"), ("nodatasum", "0")):
        run("mount", "-o", f"remount,{kind}", pool.root)
        (volume / name).write_bytes(os.urandom(MIB))
    run("mount", "-o", f"remount,{option}", pool.root)

    await clone(volume, pool.root / "clone")
    await snapshot_volume(volume, guard)

    assert describe(guard) == describe(pool.root / "clone") == describe(volume)
    _total, exclusive, *_ = run("btrfs", "filesystem", "du", "--raw", "-s", guard).splitlines()[1].split()
    assert exclusive == "0"
    safe_paths.remove(guard.parent)


async def insert_rows(server, writer, committed):
    """Commit rows and rewrite earlier ones until cancelled. Count them in `committed`."""
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    client = await trio.lowlevel.open_process(server.client, env=ENVIRONMENT, **pipes)
    try:
        for number in itertools.count():
            await client.stdin.send_all(
                f"insert into posts values ({writer}, {number}, repeat(md5(rand()), 100));"
                f"update posts set body = reverse(body) where writer = {writer} and number = {number // 2};"
                "select 1;\n".encode()
            )
            assert await client.stdout.receive_some() == b"1\n"
            committed[writer] = number + 1
    finally:
        client.kill()
        with trio.CancelScope(shield=True):
            await client.wait()
            await client.stdio.aclose()


async def test_mariadb_starts_on_the_standby_with_every_confirmed_row(directory):
    """The files have checksums on every kernel, as those in a pool of 0.3.0 do. Without them, less can go wrong."""
    owner_disk, standby_disk = os.environ.get("ORCA_TEST_DISKS", " ").split(" ")
    async with shipping_pair(directory, standby_disk, owner_setting=owner_disk, file_bytes=2048 * MIB) as pair:
        for store in (pair.owner, pair.standby):
            run("mount", "-o", "remount,datasum", store.pool.root)
        (pair.owner.live / "db").mkdir()

        async with running_mariadb(pair.owner.live / "db") as server, trio.open_nursery() as nursery:
            await server.query(TABLE)
            assert {"ibdata1", "posts.ibd"} <= server.files_with_direct_io()
            await pair.confirm()

            committed = [0] * WRITERS
            for writer in range(WRITERS):
                nursery.start_soon(insert_rows, server, writer, committed)
            for _ in range(4):
                # So few rows would otherwise reach only the log, and the table's file would not be written.
                wanted = max(committed) + ROWS_PER_WRITER
                while min(committed) < wanted:
                    await server.query("flush tables posts for export; unlock tables; do sleep(0.3)")
                confirmed = list(committed)
                await pair.confirm()

            # The writers are still running, so this snapshot is like a power cut.
            await pair.standby.make_live(pair.standby.record.newest)
            nursery.cancel_scope.cancel()

        await pair.confirm()
        await assert_equal_digests(pair)

    async with running_mariadb(pair.standby.live / "db") as server:
        for writer, count in enumerate(confirmed):
            found = await server.query(f"select count(*) from posts where writer = {writer} and number < {count}")
            assert int(found) == count
        assert (await server.query("check table posts extended")).split() == ["shop.posts", "check", "status", "OK"]
