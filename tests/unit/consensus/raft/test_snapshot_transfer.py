import zlib

from consensus.log_store_interface import Snapshot
from consensus.raft.messages import InstallSnapshot
from consensus.raft.snapshot_transfer import PartialSnapshot, SnapshotTransfer
from orca.model.ids import Term
from tests.support.contracts.log_store import snapshot_at
from tests.unit.consensus.raft.machine_harness import B, Bench, sent

SNAPSHOT = snapshot_at(40, 2, b"0123456789")


def piece(offset: int, data: bytes, snapshot: Snapshot = SNAPSHOT, checksum: int | None = None) -> InstallSnapshot:
    return InstallSnapshot(
        term=Term(3),
        epoch=0,
        meta=snapshot.meta,
        size=len(snapshot.payload),
        checksum=zlib.crc32(snapshot.payload) if checksum is None else checksum,
        offset=offset,
        data=data,
    )


def test_chunks_in_order_make_the_snapshot() -> None:
    partial = PartialSnapshot(100)
    assert not partial.take(piece(0, b"0123"))
    assert partial.take(piece(4, b"456789"))
    assert partial.finish() == SNAPSHOT
    assert partial.held_bytes == 0


def test_duplicate_or_early_chunk_is_ignored() -> None:
    partial = PartialSnapshot(100)
    partial.take(piece(4, b"4567"))
    assert partial.held_bytes == 0
    partial.take(piece(0, b"0123"))
    partial.take(piece(0, b"0123"))
    partial.take(piece(6, b"6789"))
    assert partial.held_bytes == 4
    partial.check_invariants()


def test_different_snapshot_restarts_the_transfer() -> None:
    partial = PartialSnapshot(100)
    partial.take(piece(0, b"0123"))
    newer = snapshot_at(41, 2, b"abcdefgh")
    assert not partial.take(piece(4, b"efgh", newer))
    assert partial.held_bytes == 0
    assert not partial.take(piece(0, b"abcd", newer))
    assert partial.take(piece(4, b"efgh", newer))
    assert partial.finish() == newer


def test_corrupt_snapshot_is_not_accepted() -> None:
    partial = PartialSnapshot(100)
    assert partial.take(piece(0, b"01234x6789"))
    assert partial.finish() is None
    assert partial.held_bytes == 0


def test_empty_snapshot_completes_immediately() -> None:
    empty = snapshot_at(3, 1, b"")
    partial = PartialSnapshot(100)
    assert partial.take(piece(0, b"", empty))
    assert partial.finish() == empty


def test_oversized_snapshot_is_detected_at_its_first_chunk() -> None:
    assert PartialSnapshot(9).is_too_large(piece(0, b"0123"))
    assert not PartialSnapshot(10).is_too_large(piece(0, b"0123"))


def test_sender_resumes_at_the_receivers_offset() -> None:
    transfer = SnapshotTransfer(SNAPSHOT)
    assert transfer.next_chunk(4) == b"0123"
    transfer.sent(1)
    transfer.seek(0)
    waiting = [transfer.is_waiting]
    transfer.seek(8)
    assert [*waiting, transfer.is_waiting] == [True, False], "an old answer that comes again asks for nothing"
    assert transfer.next_chunk(4) == b"89"
    transfer.seek(99)
    assert transfer.offset == 8, "nobody can want what there is not"


def test_chunk_older_than_an_acknowledged_heartbeat_is_resent() -> None:
    transfer = SnapshotTransfer(SNAPSHOT)
    transfer.sent(3)
    transfer.on_heartbeat_reply(3)
    waiting = [transfer.is_waiting]
    transfer.on_heartbeat_reply(4)
    assert [*waiting, transfer.is_waiting] == [True, False]


def test_follower_keeps_its_log_and_asks_again_for_a_corrupt_snapshot():
    bench = Bench(1, 1, term=3)
    effects = bench.hear(B, piece(0, b"01234x6789"))
    assert (bench.machine.outline.last_index, bench.machine.commit_index) == (2, 0)
    assert [message.next_offset for message in sent(effects)] == [0]

    bench.hear(B, piece(0, SNAPSHOT.payload))
    assert bench.machine.commit_index == 40
