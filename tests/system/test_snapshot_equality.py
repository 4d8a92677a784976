"""A standby's snapshot equals the owner's, on real btrfs and without a cluster."""

import os
import random
import stat
from contextlib import asynccontextmanager

import pytest
import trio

from node.app_data.pool import btrfs, subvolumes
from node.app_data.pool.file_system import PoolLocation
from node.app_data.pool.mount_table import read_mounts, unbind
from node.app_data.pool.space import MIB
from node.app_data.replication.send_stream.commands import MAGIC, Attribute, Kind, encode_command
from orca.errors import ConflictError
from tests.support.file_operations import RandomOperations, everything_in, flags_of, toggle_flag
from tests.support.snapshot_copies import Copy, replicating

pytestmark = pytest.mark.medium


@pytest.fixture
def project(tmp_path):
    @asynccontextmanager
    async def running():
        copies = [Copy(await PoolLocation(tmp_path / name, "", 256 * MIB).open()) for name in ("a", "b")]
        async with replicating(*copies) as project:
            yield project

    yield running
    for mount in reversed(read_mounts()):
        if mount.point.is_relative_to(tmp_path):
            unbind(mount.point)
    for image in tmp_path.rglob("*.img"):
        image.unlink()


def seeds():
    """CI replays fixed seeds, and a long run adds a fresh one. ORCA_FILE_SEEDS lists others."""
    if given := os.environ.get("ORCA_FILE_SEEDS"):
        return [int(seed) for seed in given.split()]
    return [1, pytest.param(None, marks=pytest.mark.long, id="fresh")]


@pytest.mark.parametrize("seed", seeds())
async def test_standby_equals_the_owner_after_random_operations_takeovers_and_restores(project, seed):
    seed = seed or random.randrange(10**6)
    rng = random.Random(seed)
    operations = RandomOperations(rng)
    async with project() as running:
        for number in range(40):
            performed = operations.perform(running.owner.volume, rng.choice((3, 20, 80)))
            print(f"ORCA_FILE_SEEDS={seed}, snapshot {running.newest + 1}: {performed}")  # noqa: T201
            await running.replicate(as_increment=number % 2 == 0)
            if rng.random() < 0.2:
                await running.continue_from(running.newest, on_standby=True)
            elif rng.random() < 0.1:
                await running.continue_from(rng.randint(1, running.newest))
    assert operations.succeeded == set(operations.names)
    assert running.increment_count > 0


async def test_setuid_and_setgid_survive_a_change_of_owner(project):
    async with project() as running:
        program = running.owner.volume / "program"
        program.write_text("#!/bin/sh")
        program.chmod(0o6755)
        await running.replicate()
        os.chown(program, 33, 33)
        program.chmod(0o6755)
        copy = await running.replicate()
        assert stat.S_IMODE((copy / "program").stat().st_mode) == 0o6755


async def test_sparse_file_that_is_rewritten_in_place_is_neither_sent_nor_stored_at_its_full_size(project):
    async with project() as running:
        for offset in (300 * MIB, 400 * MIB):
            with (running.owner.volume / "disk").open("wb") as file:
                file.write(os.urandom(8192))
                file.seek(offset)
                file.write(os.urandom(8192))
            await running.standby.write(*await running.stream())

        copy = running.standby.snapshots / "2/volume/disk"
        await trio.run_process(["cmp", copy, running.owner.volume / "disk"])
        assert running.sent_bytes < MIB
        assert copy.stat().st_blocks * 512 < MIB


async def test_files_without_copy_on_write_keep_that_flag(project):
    async with project() as running:
        volume = running.owner.volume
        (volume / "empty at first").touch()
        await running.replicate()
        for path in (volume, volume / "empty at first"):
            toggle_flag(path, "C")
        for name in ("empty at first", "inherits it"):
            (volume / name).write_bytes(os.urandom(MIB))
        copy = await running.replicate()
        assert [flags_of(path) for path in everything_in(copy)] == ["C", "C", "C"]


async def test_compression_is_kept_where_the_standby_can_compress_and_never_fails_a_snapshot(project):
    async with project() as running:
        volume = running.owner.volume
        toggle_flag(volume, "c")
        (volume / "inherits it").write_text("text")
        await running.replicate()
        assert os.listxattr(running.standby.snapshots / "1/volume") == ["btrfs.compression"]

        await btrfs.run("mount", "-o", "remount,nodatasum", running.standby.snapshots.parent)
        (volume / "new").write_text("text")
        await running.replicate()

        # Here a new file inherits the flag, although it has no checksums.
        await running.continue_from(2, on_standby=True)
        (running.owner.volume / "without checksums").write_text("text")
        await running.replicate()
        await running.continue_from(3, on_standby=True)
        toggle_flag(running.owner.volume / "without checksums", "d")
        await running.replicate()


async def test_directory_that_loses_compression_can_lose_copy_on_write_in_the_same_snapshot(project):
    async with project() as running:
        directory = running.owner.volume / "directory"
        directory.mkdir()
        await btrfs.run("chattr", "+c", directory)
        await running.replicate()

        await btrfs.run("chattr", "-c", directory)
        await btrfs.run("chattr", "+C", directory)
        copy = await running.replicate()
        assert flags_of(copy / "directory") == flags_of(directory)


async def test_former_owner_accepts_an_increment_that_clones_from_its_own_snapshot(project):
    async with project() as running:
        (running.owner.volume / "file").write_bytes(os.urandom(8 * MIB))
        await running.replicate()
        await running.continue_from(1, on_standby=True)
        await btrfs.run("cp", "--reflink=always", running.owner.volume / "file", running.owner.volume / "clone")
        await running.replicate()
        assert running.sent_bytes < MIB


async def test_btrfs_receive_of_an_older_standby_accepts_the_kernels_stream(project):
    async with project() as running:
        (running.owner.volume / "file").write_bytes(bytes(MIB))
        await running.replicate()
        await running.continue_from(1, on_standby=True)
        (running.owner.volume / "file").write_text("from a snapshot that we wrote")
        stream = b"".join(await running.stream(is_extended=False))
        await trio.run_process(["btrfs", "receive", running.standby.snapshots], stdin=stream, env=btrfs.ENVIRONMENT)
        assert (running.standby.snapshots / "2/volume/file").read_text() == "from a snapshot that we wrote"


@pytest.mark.parametrize("cut_bytes", [1, 10, 5000], ids=["in its end", "before its end", "in a write"])
async def test_stream_that_is_cut_off_is_not_marked_as_received(project, cut_bytes):
    async with project() as running:
        (running.owner.volume / "file").write_bytes(os.urandom(MIB))
        stream, standby = b"".join(await running.stream()), running.standby
        with pytest.raises(ConflictError, match="it is incomplete"):
            await standby.write(stream[:-cut_bytes])
        assert not subvolumes.describe(standby.snapshots / "1").is_received

        await btrfs.run("btrfs", "subvolume", "delete", standby.snapshots / "1")
        await standby.write(stream[:5], stream[5:20], stream[20:])
        assert subvolumes.describe(standby.snapshots / "1").is_received


async def test_write_goes_to_the_file_that_has_its_path_now(project):
    def write(text):
        return (Kind.WRITE, {Attribute.PATH: b"file", Attribute.FILE_OFFSET: 0, Attribute.DATA: text})

    commands = [
        (Kind.SUBVOL, {Attribute.PATH: b"1", Attribute.UUID: b"u" * 16, Attribute.CTRANSID: 1}),
        (Kind.MKFILE, {Attribute.PATH: b"file", Attribute.INODE: 257}),
        (Kind.MKFILE, {Attribute.PATH: b"draft", Attribute.INODE: 258}),
        write(b"replaced"),
        (Kind.RENAME, {Attribute.PATH: b"draft", Attribute.PATH_TO: b"file"}),
        write(b"kept"),
        (Kind.END, {}),
    ]
    async with project() as running:
        await running.standby.write(MAGIC, *(encode_command(*command) for command in commands))
        assert (running.standby.snapshots / "1/file").read_bytes() == b"kept"


async def test_link_in_a_stream_does_not_lead_out_of_the_snapshots(project, tmp_path):
    outside = tmp_path / "outside"
    outside.write_text("the host's")
    commands = [
        (Kind.SUBVOL, {Attribute.PATH: b"1", Attribute.UUID: b"u" * 16, Attribute.CTRANSID: 1}),
        (Kind.SYMLINK, {Attribute.PATH: b"link", Attribute.INODE: 257, Attribute.PATH_LINK: bytes(tmp_path)}),
        (Kind.WRITE, {Attribute.PATH: b"link/outside", Attribute.FILE_OFFSET: 0, Attribute.DATA: b"changed"}),
    ]
    async with project() as running:
        with pytest.raises(ConflictError, match="'link/outside': No such file"):
            await running.standby.write(MAGIC, *(encode_command(*command) for command in commands))
    assert outside.read_text() == "the host's"
