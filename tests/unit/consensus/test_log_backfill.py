"""Backfilling adds committed entries to a stored log, and keeps every promise that the log holds."""

import random

import pytest

from consensus.log_backfill import backfill_writes
from consensus.log_store_interface import Entry, HardState, LoadedLog, MemoryLogStore, Snapshot, SnapshotMeta
from consensus.raft import RaftConfig, RaftMachine


def log(terms, compacted=0, committed=0, voted_for=None):
    entries = tuple(Entry(term=int(term), index=index, payload=b"") for index, term in enumerate(terms, 1))
    meta = SnapshotMeta(last_index=compacted, last_term=entries[compacted - 1].term)
    return LoadedLog(
        hard_state=HardState(term=entries[-1].term, voted_for=voted_for),
        snapshot=Snapshot(meta=meta, payload=b"") if compacted else None,
        entries=entries[compacted:],
        commit_index=committed,
    )


@pytest.mark.parametrize(
    ("stored", "learned", "expected"),
    [
        pytest.param(log("11", voted_for="b"), log("111", 0, 3), log("111", 0, 3, "b"), id="the vote stays"),
        pytest.param(log("1111"), log("11", 0, 2), log("1111", 0, 2), id="uncommitted entries stay"),
        pytest.param(log("1111", voted_for="b"), log("122", 0, 3), log("122", 0, 3), id="a deposed leader's go"),
        pytest.param(log("11"), log("11222", 4, 5), log("11222", 4, 5), id="a later snapshot"),
        pytest.param(log("1111"), log("1111", 2, 3), log("1111", 2, 3), id="a snapshot within the log"),
        pytest.param(log("1122", 4, 4), log("11", 0, 2), log("1122", 4, 4), id="the failed write was stored"),
    ],
)
def test_backfill_stores_what_is_committed(stored, learned, expected):
    store = MemoryLogStore(kept=stored)
    for write in backfill_writes(stored, RaftMachine("a", frozenset(), learned, RaftConfig(), random.Random(0))):
        store.write(write)
    assert store.load() == expected
