"""What a standby confirms and reports, with a real journal file and a pool that needs no btrfs."""

from contextlib import nullcontext
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from consensus.state.records.failover import FailoverPhase
from node.app_data.pool.disk_wear import DiskWear
from node.app_data.pool.member_record import MemberRecord
from node.app_data.replication.journal_file import JournalFile
from node.app_data.replication.messages import Increment, Offer, read_inventory
from node.app_data.replication.receiver import Receiver
from orca.errors import ConflictError
from orca.model.failover.reports import CopyFault
from tests.unit.consensus.failover.groups import EPOCH, group, snapshots

ELECTING = group(phase=FailoverPhase.ELECTING)
STORED, WRITTEN = snapshots(1, 2)
WRITE = Increment(snapshot=WRITTEN, parent=STORED, stream=b"w" * 9000, data_at_ms=2)
OFFER = Offer(
    project="shop", group="g1", epoch=EPOCH, snapshot=WRITTEN, data_at_ms=2, may_journal=True, increments=(WRITE,)
)


class Store:
    """Stands for the `MemberStore` of standby `b`, whose only snapshot is intact."""

    def __init__(self, directory):
        self.directory = directory
        self.snapshots = directory / "snapshots"
        self.journal = directory / "journal"
        self.record = MemberRecord(node="b", group=group(), snapshots=(STORED,))
        self.pool = SimpleNamespace(space=SimpleNamespace(is_low=False), writing=nullcontext)
        self.wear = DiskWear()

    async def update(self, change):
        self.record = change(self.record)

    def find_tampering(self):
        return ""


class OwnerStream:
    """Collects the responses to owner `a`."""

    peer = "a"

    def __init__(self):
        self.responses = []

    async def send(self, frame):
        self.responses.append(read_inventory(frame, "b"))


async def test_write_is_confirmed_once_it_is_in_the_journal(tmp_path):
    store, stream = Store(tmp_path), OwnerStream()
    await Receiver(store, lambda: None).serve(OFFER, stream)
    assert [response.journal_end for response in stream.responses] == [WRITTEN]
    assert JournalFile(store.journal, "g1").read() == (WRITE,)


async def test_write_is_not_confirmed_if_an_election_began_while_it_was_stored(tmp_path, monkeypatch):
    """The response would also renew the lease of an owner that is being replaced."""
    store, stream = Store(tmp_path), OwnerStream()
    append = JournalFile.append

    def append_during_election(*arguments, **options):
        store.record = replace(store.record, group=ELECTING)
        return append(*arguments, **options)

    monkeypatch.setattr(JournalFile, "append", append_during_election)
    with pytest.raises(ConflictError):
        await Receiver(store, lambda: None).serve(OFFER, stream)
    assert stream.responses == []


async def test_standby_whose_journal_has_lost_confirmed_writes_cannot_be_elected(tmp_path):
    store = Store(tmp_path)
    await Receiver(store, lambda: None).serve(OFFER, OwnerStream())
    content = bytearray(store.journal.read_bytes())
    content[100] ^= 1
    store.journal.write_bytes(content)

    store.record = replace(store.record, group=ELECTING)
    restarted = Receiver(store, lambda: None)
    await restarted.check_intact()
    report = restarted.journal.report(store.record.report("mount-b"), store.record)
    assert (report.fault, report.final) == (CopyFault.DAMAGED, None)


async def test_standby_does_not_vouch_for_a_snapshot_that_it_lacks(tmp_path):
    offer, stream = replace(OFFER, increments=(), may_journal=False, is_comparison=True), OwnerStream()
    with pytest.raises(ConflictError, match="no longer has the snapshot"):
        await Receiver(Store(tmp_path), lambda: None).serve(offer, stream)
    assert stream.responses == []


@pytest.mark.parametrize(
    "changes",
    [{"damage": "a file was changed"}, {"snapshots": snapshots(0)}, {"group": group(epoch=EPOCH + 1)}],
    ids=["damaged", "gap", "later epoch"],
)
async def test_journal_is_replayed_only_onto_the_intact_snapshot_that_it_continues(tmp_path, changes):
    store = Store(tmp_path)
    store.record = replace(store.record, **changes)
    with pytest.raises(ConflictError, match="does not continue"):
        await Receiver(store, lambda: None)._replay((WRITE,))
