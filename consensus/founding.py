"""The first contents of a new cluster's Raft log. No I/O."""

from collections.abc import Iterable

from consensus.log_store_interface import HardState, LogWrite, Membership, Snapshot, SnapshotMeta
from consensus.state.cluster import ClusterState
from consensus.state.commands.base import SCHEMA
from consensus.state.snapshot import encode_snapshot
from orca.model.ids import LogIndex, NodeId, Term


def founding_write(voters: Iterable[NodeId], state: ClusterState | None = None) -> LogWrite:
    """Return the write that starts a blank log with `state`, by default an empty one of the latest schema.

    It is a snapshot, because a log that is applied from its first entry starts at schema 1 in every release.
    """
    payload = encode_snapshot(state or ClusterState(schema=SCHEMA))
    membership = Membership(voters=tuple(sorted(voters)))
    meta = SnapshotMeta(last_index=LogIndex(1), last_term=Term(1), membership=membership)
    snapshot = Snapshot(meta=meta, payload=payload)
    return LogWrite(hard_state=HardState(term=Term(1)), snapshot=snapshot, commit_index=LogIndex(1))
