"""The mount options of pools on real btrfs, without a cluster."""

import contextlib
import itertools
import os
import sqlite3
import threading
from types import SimpleNamespace

import pytest

from node.app_data.pool import btrfs, subvolumes
from node.app_data.pool.file_system import PoolLocation
from orca.errors import ConflictError
from tests.system.test_failover_pool import SMALL, device, directory, run

__all__ = ["device", "directory"]
pytestmark = pytest.mark.medium


def pretend_kernel(monkeypatch, release):
    monkeypatch.setattr(os, "uname", lambda: SimpleNamespace(release=release))


def options_of(path):
    return set(run("findmnt", "--noheadings", "--output", "OPTIONS", "--target", path).split(","))


def replace_repeatedly(file, stop):
    draft = file.with_suffix(".new")
    for version in itertools.count():
        draft.write_text(f"{version:08}" * 1000)
        draft.rename(file)
        if stop.wait(0.001):
            return


async def test_snapshot_has_the_whole_file_that_was_renamed_without_a_sync(directory):
    pool = await PoolLocation(directory / "pool", "", SMALL).open()
    live, stop = pool.root / "live", threading.Event()
    run("btrfs", "subvolume", "create", live)
    (live / "file").write_text("0" * 8000)

    writer = threading.Thread(target=replace_repeatedly, args=(live / "file", stop))
    writer.start()
    try:
        for number in range(60):
            await btrfs.run("btrfs", "subvolume", "snapshot", "-r", live, pool.root / str(number))
    finally:
        stop.set()
        writer.join()

    contents = [(pool.root / f"{number}/file").read_text() for number in range(60)]
    assert len(set(contents)) > 1
    assert [text[:20] for text in contents if not text.isdigit() or text != text[:8] * 1000] == []


async def test_new_pool_holds_its_reserves_and_writes_little_for_a_row_and_its_snapshot(directory):
    pool = await PoolLocation(directory / "pool", "", 0).open()
    await pool.renew_reserves()
    assert len(list(pool.root.glob("reserve-for-*"))) == 2
    live = pool.root / "live"
    subvolumes.create(live, None)

    with contextlib.closing(sqlite3.connect(live / "db", isolation_level=None)) as database:
        database.execute("create table rows (body text)")
        for number in range(200):
            if number == 100:
                written_before = pool.written_bytes()
            database.execute("insert into rows values (hex(randomblob(250)))")
            subvolumes.create(pool.root / str(number), live, is_read_only=True)

    assert (pool.written_bytes() - written_before) / 100 < 400_000


@pytest.mark.parametrize("kind", ["file", "device"])
async def test_pool_of_an_earlier_release_gets_the_option_while_it_is_in_use(directory, device, kind):
    location = PoolLocation(directory / "pool", device if kind == "device" else "", SMALL)
    before = await location.open()
    options = options_of(before.root)
    assert "flushoncommit" in options
    run("mount", "-o", "remount,noflushoncommit", before.root)
    assert "flushoncommit" not in options_of(before.root)

    with (before.root / "file").open("wb", buffering=0) as file:
        after = await location.open()
        file.write(b"data")

    assert (options_of(after.root), after.mount, after.warning) == (options, before.mount, "")


async def test_btrfs_of_the_host_keeps_its_options_and_gets_ours_back(directory, device, monkeypatch):
    pretend_kernel(monkeypatch, "6.15.0")
    host = directory / "host"
    host.mkdir()
    run("mkfs.btrfs", device)
    run("mount", "-o", "nosuid,noatime,compress=zstd:1,commit=77", device, host)
    expected = options_of(host) | {"flushoncommit"}
    pool = await PoolLocation(directory / "pool", str(host), 0).open()
    assert options_of(host) == expected

    async def deny(*_):
        raise ConflictError("permission denied")

    run("mount", "-o", "remount,noflushoncommit", host)
    with monkeypatch.context() as patch:
        patch.setattr(btrfs, "run", deny)
        await pool.maintain()
    assert f"mount {host} with the option flushoncommit" in pool.warning

    await pool.maintain()
    assert (options_of(host), pool.warning) == (expected, "")


async def test_own_pool_stops_making_checksums_on_a_kernel_that_can_get_them_wrong(directory, monkeypatch):
    location = PoolLocation(directory / "pool", "", SMALL)
    pretend_kernel(monkeypatch, "6.15.0")
    options = options_of((await location.open()).root)
    assert "nodatasum" not in options

    pretend_kernel(monkeypatch, "6.1.0-59-amd64")
    pool = await location.open()
    assert (options_of(pool.root), pool.warning) == (options | {"nodatasum"}, "")


async def test_btrfs_of_the_host_keeps_its_checksums_on_such_a_kernel_with_a_warning(directory, device, monkeypatch):
    pretend_kernel(monkeypatch, "6.1.0-59-amd64")
    host = directory / "host"
    host.mkdir()
    run("mkfs.btrfs", device)
    run("mount", device, host)

    pool = await PoolLocation(directory / "pool", str(host), 0).open()
    assert "nodatasum" not in options_of(host)
    assert f"mount {host} with the option nodatasum" in pool.warning

    run("mount", "-o", "remount,nodatasum", host)
    await pool.maintain()
    assert pool.warning == ""
