"""Record two pools, as root: `PYTHONPATH=CHECKOUT python -P tests/recorded/pool_images.py pools|journals DIRECTORY`.

For `pools`, an owner writes four versions of a volume, pins three and sends all to a standby. The third is the
checkpoint of an update, and both pools have their reserves. For `journals`, the owner writes five versions, and the
standby confirms the last three as patches from its journal, and stops before it has applied them.

`images.tar.xz` has both pool directories. `records/` has a copy of the JSON files and the journal in them, for tests
that cannot mount. `contents.json` has the files of each version, and what the records meant to the release.
"""

import hashlib
import json
import os
import shutil
import subprocess
import sys
import tempfile
from contextlib import asynccontextmanager
from pathlib import Path
from types import SimpleNamespace

import msgspec
import trio
from trio.testing import memory_stream_pair

from consensus.state.cluster import ClusterState
from consensus.state.records.failover import FailoverGroup
from consensus.state.records.volume_transfers import VolumeRef
from node.app_data.history.keeper import HistoryKeeper
from node.app_data.history.rpc import FindSnapshot, PinForRelease
from node.app_data.pool.file_system import PoolLocation
from node.app_data.pool.member_record import MemberRecord
from node.app_data.pool.member_store import MemberStore
from node.app_data.pool.set_aside import SetAsideArea, entry_name
from node.app_data.replication.messages import read_offer
from node.app_data.replication.receiver import Receiver
from node.app_data.replication.sender import Sender
from node.core.tasks.wakeup import Wakeup
from node.mesh.chunk_stream import ChunkStream
from node.mesh.length_prefixed_stream import FrameStream
from orca.model.failover.reports import NO_SNAPSHOT
from orca.model.failover.settings import FailoverSpec, HistorySpec

NODES = ("owner", "standby")
POOL_BYTES = 256 * 2**20
START_MS = 1_700_000_000_000
STEP_MS = 120_000
"""The time between two versions. It is long enough for the history to keep each."""
TIMEOUT_S = 60


class Pair:
    """An owner that sends to its standby in memory, with a wall clock that shows `now_ms`."""

    def __init__(self, nursery, owner, standby, now_ms):
        self.now_ms = now_ms
        self._nursery = nursery
        self.receiver = Receiver(standby, lambda: None)
        self.sender = Sender(owner, self, self, Wakeup())
        replica = SimpleNamespace(read_barrier=trio.lowlevel.checkpoint)
        context = SimpleNamespace(clock=self, replica=replica, state=ClusterState())
        self._history = HistoryKeeper(context, owner, tuple, lambda: None)

    def wall(self):
        return self.now_ms

    @asynccontextmanager
    async def connect(self, _node, _purpose):
        ours, theirs = memory_stream_pair()
        self._nursery.start_soon(self._serve, theirs)
        async with ours:
            yield FrameStream(ours)

    async def _serve(self, connection):
        async with connection:
            stream = ChunkStream(FrameStream(connection), "owner", TIMEOUT_S)
            await self.receiver.serve(read_offer(await stream.receive(), "owner"), stream)

    async def confirm(self, *, may_journal=False):
        """Wait until the standby has everything that was written."""
        ticket = self.sender.shipping.take_ticket(trio.current_time(), may_journal=may_journal)
        await self.sender.wait_until(lambda: self.sender.shipping.is_confirmed(ticket))

    async def ask(self, query):
        """Return the owner's response to a query about its history."""
        return await self._history.respond(query, self.sender)

    async def keep_checkpoint(self):
        """Keep the present data as an update does, and return its snapshot."""
        return await self._history.keep_for_undo(self.sender)


@asynccontextmanager
async def shipping(owner, standby, now_ms):
    """Yield a running `Pair` of two stores."""
    with trio.fail_after(TIMEOUT_S):
        async with trio.open_nursery() as nursery:
            pair = Pair(nursery, owner, standby, now_ms)
            nursery.start_soon(pair.sender.run)
            nursery.start_soon(pair.receiver.run)
            yield pair
            nursery.cancel_scope.cancel()


def describe_files(root):
    """Return the mode, owner, attributes and content of everything under `root`."""
    found = {}
    for path in sorted(root.rglob("*")):
        status = path.lstat()
        facts = [f"{status.st_mode:o}", f"{status.st_uid}:{status.st_gid}"]
        if path.is_symlink():
            facts.append(str(path.readlink()))
        elif path.is_file():
            facts.append(hashlib.sha256(path.read_bytes()).hexdigest())
            facts += [f"{name}={os.getxattr(path, name).decode()}" for name in os.listxattr(path) if "user." in name]
        found[str(path.relative_to(root))] = " ".join(facts)
    return found


def write_version(volume, number):
    """Change a page of a table in place, and replace one file with another."""
    table = volume / "table"
    if number == 1:
        volume.mkdir()
        table.write_bytes(hashlib.shake_128(b"table").digest(5 * 4096))
        table.chmod(0o640)
        os.chown(table, 70, 70)
        os.setxattr(table, "user.kind", b"table")
        (volume / "link").symlink_to("table")
    with table.open("r+b") as file:
        file.seek(number * 4096)
        file.write(f"version {number}".encode())
    (volume / f"post-{number - 1}").unlink(missing_ok=True)
    (volume / f"post-{number}").write_text(f"post {number}\n")


async def create_stores(directory):
    pools = [await PoolLocation(directory / node, "", POOL_BYTES).open() for node in NODES]
    group = FailoverGroup(
        id="g1",
        project="shop",
        settings=FailoverSpec(standbys=1, history=HistorySpec(keep_s=7200.0)),
        members=NODES,
        owner="owner",
        volumes=(VolumeRef(id="shop/data"),),
        mount=pools[0].mount,
        synchronous=("standby",),
        guarantors=("standby",),
        is_protected=True,
        is_asynchronous=False,
        has_had_standby=True,
    )
    stores = []
    for node, pool in zip(NODES, pools, strict=True):
        aside = SetAsideArea(pool.root, SimpleNamespace(fresh=lambda: "aside1"))
        store = MemberStore(pool, aside, MemberRecord(node=node, group=group, has_live=node == "owner"))
        await store.create()
        stores.append(store)
    return stores


async def fill_pools(directory, target):
    owner, standby = await create_stores(directory)
    await owner.make_live(NO_SNAPSHOT)
    volume = owner.live / entry_name(owner.record.group.volumes[0])
    versions = []
    async with shipping(owner, standby, START_MS) as pair:
        for number in range(1, 5):
            pair.now_ms = START_MS + number * STEP_MS
            write_version(volume, number)
            await pair.confirm()
            snapshot = msgspec.to_builtins(owner.record.newest)
            versions.append({"at_ms": pair.now_ms + 1000, "snapshot": snapshot, "files": describe_files(owner.live)})
            if number == 2:
                await pair.ask(PinForRelease(group="g1"))
            if number == 3:
                await pair.ask(FindSnapshot(group="g1", at_ms=versions[0]["at_ms"]))
                checkpoint = msgspec.to_builtins(await pair.keep_checkpoint())

    await standby.set_snapshot_aside(standby.record.history.snapshots[0], "were left behind by a takeover")
    for store in (owner, standby):
        await store.pool.renew_reserves()
    reserves = sorted(path.name for path in owner.pool.root.glob("reserve-*"))
    assert reserves, "the pool has no room for its reserves"

    records = await save_records((owner, standby), target)
    return {"versions": versions, "checkpoint": checkpoint, "reserves": reserves, "records": records}


async def fill_journal(directory, target):
    owner, standby = await create_stores(directory)
    await owner.make_live(NO_SNAPSHOT)
    volume = owner.live / entry_name(owner.record.group.volumes[0])
    versions = []
    async with shipping(owner, standby, START_MS) as pair:
        for number in range(1, 6):
            pair.now_ms = START_MS + number
            write_version(volume, number)
            # A standby uses its journal only once it has applied an increment.
            await pair.confirm(may_journal=number > 2)
            snapshot = msgspec.to_builtins(pair.sender.shipping.latest.snapshot)
            versions.append({"snapshot": snapshot, "files": describe_files(owner.live)})

    assert len(pair.receiver.journal.pending(standby.record)) == 3, "the standby caught up; retry on an idle machine"
    return {"versions": versions, "records": await save_records((owner, standby), target)}


async def save_records(stores, target):
    """Copy the records and journals to `target`, and return what the records mean."""
    for store in stores:
        await store.collect_garbage()
        for path in store.pool.root.glob("*/*.json"):
            copy = target / "records" / store.record.node / path.relative_to(store.pool.root)
            copy.parent.mkdir(parents=True, exist_ok=True)
            shutil.copyfile(path, copy)
        if store.journal.exists():
            shutil.copyfile(store.journal, target / "records" / store.record.node / store.directory.name / "journal")
    return {store.record.node: msgspec.to_builtins(store.record) for store in stores}


def unmount(directory):
    """Unmount the pools in `directory`."""
    for node in NODES:
        if (directory / node / "mnt").is_mount():
            subprocess.run(["umount", directory / node / "mnt"], check=True)


def main(kind, target):
    fill = {"pools": fill_pools, "journals": fill_journal}[kind]
    target.mkdir(parents=True)
    with tempfile.TemporaryDirectory() as scratch:
        directory = Path(scratch)
        try:
            contents = trio.run(fill, directory, target)
        finally:
            unmount(directory)
        for image in directory.glob("*/pool.img"):
            subprocess.run(["fallocate", "--dig-holes", image], check=True)
        subprocess.run(["tar", "--sparse", "-cJf", target / "images.tar.xz", "-C", directory, *NODES], check=True)
    (target / "contents.json").write_text(json.dumps(contents, indent=1) + "\n")


if __name__ == "__main__":
    main(sys.argv[1], Path(sys.argv[2]))
