"""An owner's and a standby's copy of a project on real btrfs, without a cluster."""

import subprocess
import zlib
from contextlib import asynccontextmanager, contextmanager

import trio

from node.app_data.pool import btrfs, subvolumes
from node.app_data.replication.increment_reader import IncrementReader
from node.app_data.replication.send_stream.reader import send_extended_stream, send_kernel_stream
from node.app_data.replication.send_stream.writer import SnapshotWriter
from tests.support.file_operations import describe


class Copy:
    """One node's pool, with its live data and its snapshots."""

    def __init__(self, pool):
        self.snapshots = pool.root / "snapshots"
        self.snapshots.mkdir()
        self.live = pool.root / "live"
        self.volume = self.live / "volume"
        self.writer = SnapshotWriter(pool, self.snapshots)

    async def write(self, *chunks):
        remaining = iter(chunks)

        async def next_chunk():
            return next(remaining, b"")

        await self.writer.write(next_chunk)


class Project:
    """An owner and a standby. Their snapshots are numbered from 1."""

    def __init__(self, owner, standby):
        self.owner, self.standby = owner, standby
        self.newest = self.sent_bytes = self.increment_count = 0
        self.increments = IncrementReader()
        subvolumes.create(owner.live, None)
        owner.volume.mkdir()

    async def stream(self, *, is_extended=True, as_increment=False):
        """Take a snapshot, and return its chunks. A small one can be read `as_increment` for a journal."""
        parent = self.owner.snapshots / str(self.newest) if self.newest else None
        self.newest += 1
        snapshot, chunks = self.owner.snapshots / str(self.newest), []

        async def send(chunk):
            chunks.append(chunk)

        if as_increment and parent is not None:
            stream = await self.increments.take_snapshot(self.owner.live, snapshot, parent)
            if stream:
                self.increment_count += 1
                return [zlib.decompress(stream)]
        else:
            await btrfs.run("btrfs", "subvolume", "snapshot", "-r", self.owner.live, snapshot)

        if is_extended:
            await send_extended_stream(snapshot, parent, self.owner.live, send)
        else:
            await send_kernel_stream(snapshot, parent, send)
        self.sent_bytes = sum(map(len, chunks))
        return chunks

    async def replicate(self, **options):
        """Send a snapshot, check that the standby's equals it, and return the standby's volume."""
        await self.standby.write(*await self.stream(**options))
        original, copy = (node.snapshots / str(self.newest) / "volume" for node in (self.owner, self.standby))
        assert differences(describe(original), describe(copy)) == {}
        return copy

    async def continue_from(self, number, *, on_standby=False):
        """Make an earlier snapshot the live data, as a restore or a takeover does."""
        await btrfs.run("btrfs", "subvolume", "delete", self.owner.live)
        if on_standby:
            self.owner, self.standby = self.standby, self.owner
        subvolumes.create(self.owner.live, self.owner.snapshots / str(number))


def differences(expected, found):
    different = dict.fromkeys(expected.keys() ^ found.keys(), "only on one side")
    for name in expected.keys() & found.keys():
        for fact, value in expected[name].items():
            if found[name].get(fact) != value:
                different[name, fact] = (value, found[name].get(fact))
    return different


@asynccontextmanager
async def replicating(owner, standby):
    """Yield the project of two copies, while its processes run."""
    async with trio.open_nursery() as nursery:
        for copy in (owner, standby):
            nursery.start_soon(copy.writer.run)
        project = Project(owner, standby)
        nursery.start_soon(project.increments.run)
        yield project
        nursery.cancel_scope.cancel()


@contextmanager
def mounted_btrfs(directory, node_bytes=4096, features="no-holes", options=()):
    """Yield the root of a new file system, which is mounted as a pool is. Its sparse image is in `directory`."""
    image, root = directory / "image", directory / "mnt"
    root.mkdir(parents=True)
    with image.open("wb") as file:
        file.truncate(2**31)

    def run(*command):
        subprocess.run(command, check=True, capture_output=True, env=btrfs.ENVIRONMENT)

    run("mkfs.btrfs", "--metadata", "single", "--nodesize", str(node_bytes), "--features", features, image)
    run("mount", "-o", ",".join(("loop", "noatime", "flushoncommit", *options)), image, root)
    try:
        yield root
    finally:
        run("umount", "--lazy", root)
        image.unlink()
