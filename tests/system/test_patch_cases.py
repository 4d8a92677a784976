"""Patches for ordinary work, and for cases that random changes rarely meet. On real btrfs and without a cluster."""

import os
import sqlite3
from contextlib import closing

import pytest

from node.app_data.pool import btrfs, subvolumes
from node.app_data.replication.patches import patcher
from tests.support.counting_writer import CountingWriter
from tests.support.file_operations import KIB, opened, toggle_flag, write_at
from tests.support.patch_rounds import patch_rounds

pytestmark = pytest.mark.medium

BLOCK = 4 * KIB


@pytest.mark.parametrize("journal_mode", ["delete", "wal"])
async def test_sqlite_needs_no_snapshot(tmp_path, journal_mode):
    async with patch_rounds(tmp_path) as rounds:
        with closing(sqlite3.connect(rounds.volume / "app.db", isolation_level=None)) as database:
            database.execute(f"pragma journal_mode = {journal_mode}")
            database.execute("pragma wal_autocheckpoint = 10")
            database.execute("create table notes (text blob)")
            for number in range(20):
                database.execute("insert into notes values (randomblob(?))", (500 * number,))
                assert await rounds.finish_round(), rounds.refusals
        await rounds.finish_with_a_comparison()


async def test_replaced_files_and_rotated_logs_need_no_snapshot(tmp_path):
    async with patch_rounds(tmp_path) as rounds:
        volume = rounds.volume
        for number in range(20):
            (volume / "settings.new").write_text(f"version {number}\n" * 100 * number)
            (volume / "settings.new").rename(volume / "settings")
            with (volume / "log").open("a") as file:
                file.write("a request\n" * 100)
            if number % 7 == 6:
                (volume / "log").rename(volume / "log.1")
            assert await rounds.finish_round(), rounds.refusals
        await rounds.finish_with_a_comparison()


async def test_patch_is_empty_if_only_another_project_has_written(tmp_path):
    async with patch_rounds(tmp_path) as rounds:
        (rounds.volume / "file").write_text("text")
        assert await rounds.make_patch()
        await rounds.commit_for_another_project()
        assert await rounds.make_patch()
        assert rounds.patches[-1] == b""


async def test_any_write_during_a_round_makes_the_patcher_start_again(tmp_path, monkeypatch):
    find_changes = patcher.find_changes
    interruptions = []

    def find_changes_and_write(*arguments):
        changes = find_changes(*arguments)
        if interruptions:
            writer.take_step(interruptions.pop())
        return changes

    monkeypatch.setattr(patcher, "find_changes", find_changes_and_write)
    async with patch_rounds(tmp_path) as rounds:
        with closing(CountingWriter(rounds.volume / "files", rounds.rng)) as writer:
            await rounds.take_snapshot()
            for way in writer.WAYS:
                (rounds.volume / "other").write_text(way)
                interruptions.append(way)
                assert await rounds.finish_round(), rounds.refusals
            assert writer.finished == len(writer.WAYS)


async def test_block_that_is_written_again_at_the_same_address_is_sent_again(tmp_path):
    async with patch_rounds(tmp_path) as rounds:
        path = rounds.volume / "file"
        path.write_bytes(os.urandom(BLOCK))
        for commits in (1, 2, 3, 4, 5):
            # Each commit frees the previous address for the next write.
            for _ in range(commits):
                write_at(path, 0, os.urandom(BLOCK))
                await rounds.commit_for_another_project()
            assert await rounds.finish_round(), rounds.refusals


async def test_file_that_is_written_in_place_needs_a_snapshot(tmp_path):
    async with patch_rounds(tmp_path) as rounds:
        path = rounds.volume / "file"
        path.touch()
        toggle_flag(path, "C")
        path.write_bytes(os.urandom(BLOCK))
        await rounds.take_snapshot()

        # Only the first write after a snapshot goes to a new address.
        for _ in range(2):
            write_at(path, 0, os.urandom(BLOCK))
            assert not await rounds.make_patch()
        assert rounds.refusals == {"a file is written in place": 2}


async def test_file_without_a_name_in_the_snapshot_is_sent_whole_once_it_has_one(tmp_path):
    async with patch_rounds(tmp_path) as rounds:
        with opened(rounds.volume, os.O_WRONLY | os.O_TMPFILE) as file, opened("/proc/self/fd") as descriptors:
            os.write(file, os.urandom(3 * BLOCK))
            os.setxattr(file, "user.a", b"value")
            await rounds.take_snapshot()
            os.link(str(file), rounds.volume / "file", src_dir_fd=descriptors)
        assert await rounds.finish_round(), rounds.refusals


async def test_path_that_is_too_long_needs_a_snapshot(tmp_path):
    async with patch_rounds(tmp_path) as rounds:
        deepest = rounds.volume.joinpath(*["n" * 200] * 19)
        deepest.mkdir(parents=True)
        (deepest / "file").write_text("text")
        await rounds.finish_with_a_comparison()

        with opened(deepest) as directory:
            os.mkdir("n" * 200, dir_fd=directory)
        assert not await rounds.make_patch()
        assert rounds.refusals == {"a path is too long": 1}


async def test_nested_subvolume_needs_a_snapshot_only_when_it_comes_and_goes(tmp_path):
    async with patch_rounds(tmp_path) as rounds:
        subvolumes.create(rounds.volume / "nested", None)
        assert not await rounds.finish_round()

        (rounds.volume / "file").write_text("text")
        assert await rounds.make_patch()
        async with rounds.patched_copy() as patched:
            await rounds.compare_with_a_new_snapshot(patched)

        await btrfs.run("btrfs", "subvolume", "delete", rounds.volume / "nested")
        assert not await rounds.finish_round()
        assert rounds.refusals == {"a directory contains a subvolume": 2}
