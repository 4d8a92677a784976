"""Record the messages about failover, restores and WAL.

`python -m tests.recorded` includes them.
"""

import msgspec

from node.app_data.backups.repository import peer_rpc
from node.app_data.backups.repository.catalog import Part
from node.app_data.backups.repository.wal_positions import Mark, Replay
from node.app_data.history.rpc import FindSnapshot, FoundSnapshot, HistoryReply, ListSnapshots, PinForRelease
from node.app_data.pool.history_record import Entry, History, Pin
from node.app_data.replication.messages import Increment, Inventory, Offer
from orca.model.failover.reports import ChangeReport, CopyFault, CopyReport, PoolReport, SnapshotId
from orca.model.failover.settings import WriteHold
from orca.model.nodes.facts import NodeFacts
from orca.model.restores.views import RestorePhase
from orca.version import VERSION
from tests.recorded.recordings import Piece, meaning

AT_MS = 1_700_000_000_000
EARLIER = SnapshotId(2, 9)
LATER = SnapshotId(5, 3)
PIN = Pin(EARLIER, AT_MS + 60_000, release=4)


def failover_messages():
    """Yield the kind, name and value of each message between the members of a failover group."""
    offer = Offer(
        project="shop",
        group="g1",
        epoch=5,
        snapshot=LATER,
        data_at_ms=AT_MS,
        holdings={"n-1": (EARLIER, LATER), "n-2": (EARLIER,)},
        in_use=(EARLIER,),
        taken_at_ms=AT_MS + 20,
        pins=(PIN,),
    )
    yield "snapshot_offer", "snapshot", offer
    yield "snapshot_offer", "comparison", msgspec.structs.replace(offer, is_comparison=True)
    patch = Increment(snapshot=SnapshotId(5, 3, patch=42), parent=LATER, stream=b"commands", data_at_ms=AT_MS)
    patching = {"snapshot": patch.snapshot, "may_journal": True, "increments": (patch,), "mount": "mount-1"}
    yield "snapshot_offer", "patch", msgspec.structs.replace(offer, **patching)
    yield "snapshot_offer", "check of patches", msgspec.structs.replace(offer, equal_patches=(patch,))
    yield "snapshot_inventory", "wrong patch", Inventory(newest=LATER, wrong_patch_in="mount-1")
    yield "snapshot_inventory", "intact", Inventory(snapshots=(EARLIER, LATER), newest=LATER, verified_at_ms=AT_MS)
    yield "snapshot_inventory", "damaged", Inventory(newest=LATER)
    journaling = Inventory(newest=EARLIER, journal_end=LATER, is_journal_open=True, lease_s=2.0)
    yield "snapshot_inventory", "journal and lease", journaling
    yield "confirmation", "hold", WriteHold(project="shop", group="g1", epoch=5, timeout_s=30.0)

    owner = CopyReport(
        group="g1",
        version=7,
        mount="mount-1",
        has_data=True,
        following=("n-2",),
        failures={"n-3": "it does not respond"},
        behind_since_ms={"n-3": AT_MS},
        is_confirmed=True,
        has_stepped_down=True,
        change=ChangeReport(change="c1", is_switched=True, failure="the disk is full"),
    )
    electing = CopyReport(
        group="g2", fault=CopyFault.FULL, problem="its pool is full", was_damaged=True, final=LATER, final_at_ms=AT_MS
    )
    pool = PoolReport(room_bytes=2**30, copies={"shop": owner, "blog": electing})
    facts = NodeFacts(
        id="n-1", name="one", version=VERSION, architecture="x86_64", cpu_milli=4000, memory_bytes=2**33, pool=pool
    )
    yield "node_fact", "pool", facts

    stuck = PoolReport(room_bytes=2**30, copies={"shop": msgspec.structs.replace(owner, is_stuck=True)})
    yield "node_fact", "stuck pool", msgspec.structs.replace(facts, pool=stuck)


def history_messages():
    """Yield the queries with which a restore finds a snapshot, and their responses."""
    yield "history_query", "list", ListSnapshots(group="g1")
    yield "history_query", "pin", PinForRelease(group="g1")
    yield "history_query", "find by time", FindSnapshot(group="g1", at_ms=AT_MS, release=4)
    yield "history_query", "find by ID", FindSnapshot(group="g1", snapshot=EARLIER)

    history = History(entries=(Entry(EARLIER, AT_MS, AT_MS + 5), Entry(LATER, AT_MS + 10, AT_MS + 15)), pins=(PIN,))
    found = FoundSnapshot(snapshot=EARLIER, at_ms=AT_MS, entries=("data", "uploads"))
    yield "history_response", "list", HistoryReply(history=history)
    yield "history_response", "found", HistoryReply(found=found)

    redated = Entry(LATER, AT_MS, AT_MS, clock_ms=AT_MS - 60_000, clock_until_ms=AT_MS - 30_000)
    ambiguous = msgspec.structs.replace(found, is_ambiguous=True)
    yield "history_response", "clock set back", HistoryReply(history=History(entries=(redated,)), found=ambiguous)


def backup_messages():
    """Yield the requests with which the runner archives WAL and restores volumes, and their results."""
    mark = Mark(
        system="7301",
        segment_bytes=2**24,
        timeline=2,
        tail=2**25,
        end=2**25 + 512,
        until_ms=AT_MS,
        history="1:16777300",
        digest="d1",
        service="shop/db",
        revision=3,
        path="data",
        has_other_files=True,
    )
    replay = Replay(volume="shop/db", base_bytes=4096, start=2**24, mark=mark, at_ms=AT_MS - 5)
    part = Part(id="p1", kind="volume", name="shop/db", at_ms=AT_MS - 9, until_ms=AT_MS - 8, omitted="a tablespace")
    restore = ("r1", RestorePhase.REPLACING)
    requests = (
        peer_rpc.ReadVolume(volume="shop/db", backup="b1", companions=("shop/data",)),
        peer_rpc.PrepareVolume(volume="shop/db", storage="docker"),
        peer_rpc.WriteVolume(
            volume="shop/db", storage="docker", overwrite=True, source="n-2", restore=restore, replay=replay
        ),
        peer_rpc.FindFiles(volume="shop/db"),
        peer_rpc.ReadWal(volume="shop/db", previous=mark),
        peer_rpc.ReleaseWal(volume="shop/db"),
        peer_rpc.RunTrial(service="shop/db", slot=1, parts=(part,), replays=(replay,)),
    )
    for request in requests:
        # A request travels with the log index that its receiver must have applied.
        yield "backup_request", type(request).__name__, (41, request)

    yield "backup_result", "WAL", peer_rpc.Result(mark=mark, continues=True)
    volume = peer_rpc.Result(files=3, method="postgres", until_ms=AT_MS, age_ms=7, pause_ms=2, omissions=("a file",))
    yield "backup_result", "volume", volume


def of_app_data():
    """Yield every message as a piece of a recording."""
    for kind, name, message in (*failover_messages(), *history_messages(), *backup_messages()):
        yield Piece(kind=kind, name=name, data=msgspec.msgpack.encode(message).hex(), means=meaning(message))
