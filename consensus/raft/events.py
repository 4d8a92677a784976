"""Input events of the Raft machine."""

import msgspec

from consensus.log_store_interface import Entry, Snapshot
from consensus.raft.log_outline import LogOutline
from consensus.raft.messages import Message
from consensus.raft.request_ids_and_rejections import ProposalId, ReadId
from orca.model.ids import LogIndex, NodeId, Term


class Tick(msgspec.Struct, frozen=True, kw_only=True):
    """The time returned by `deadline()` has passed. Early or late ticks are harmless."""


class Restarted(msgspec.Struct, frozen=True, kw_only=True):
    """The log was read from a disk that may have been rolled back. Must precede the first Tick or message.

    `nodes` are the cluster's nodes, which a sole voter asks in place of other voters.
    """

    nodes: tuple[NodeId, ...] = ()


class Stalled(msgspec.Struct, frozen=True, kw_only=True):
    """The node has recently been too busy for `duration_s` to send or read messages. Precedes a Tick."""

    duration_s: float


class MessageReceived(msgspec.Struct, frozen=True, kw_only=True):
    """A message from `sender`, as identified by the transport."""

    sender: NodeId
    message: Message


class MessagesReceived(msgspec.Struct, frozen=True, kw_only=True):
    """A batch of messages in arrival order, persisted in one write."""

    messages: tuple[MessageReceived, ...]


class Proposed(msgspec.Struct, frozen=True, kw_only=True):
    """A request to append the non-empty `payload` to the log."""

    proposal_id: ProposalId
    payload: bytes


class ProposedMany(msgspec.Struct, frozen=True, kw_only=True):
    """A batch of proposals, persisted in order in one write."""

    proposals: tuple[Proposed, ...]


class AddLearner(msgspec.Struct, frozen=True, kw_only=True, tag="AddLearner"):
    """Add `node` as a learner, which receives the log but does not vote (§4.2.1)."""

    node: NodeId


class Promote(msgspec.Struct, frozen=True, kw_only=True, tag="Promote"):
    """Promote the caught-up learner `node` to voter."""

    node: NodeId


class Remove(msgspec.Struct, frozen=True, kw_only=True, tag="Remove"):
    """Remove the voter or learner `node`."""

    node: NodeId


type MembershipChange = AddLearner | Promote | Remove


class MembershipProposed(msgspec.Struct, frozen=True, kw_only=True):
    """A request for a single-node membership change (§4.1). Only the leader accepts it.

    Like any proposal, it completes when its entry is applied.
    """

    proposal_id: ProposalId
    change: MembershipChange


class TransferRequested(msgspec.Struct, frozen=True, kw_only=True):
    """A request to transfer leadership to `to`, or to the most up-to-date voter if None (§3.10)."""

    to: NodeId | None = None


class PeerUnreachable(msgspec.Struct, frozen=True, kw_only=True):
    """A hint, possibly wrong, that messages to `node` were dropped."""

    node: NodeId


class ReadRequested(msgspec.Struct, frozen=True, kw_only=True):
    """A request for a linearizable read."""

    read_id: ReadId


class SnapshotTaken(msgspec.Struct, frozen=True, kw_only=True):
    """`payload` is the replicated state after applying entry `upto`.

    The log up to `upto`, which must be after the last snapshot, can be discarded.
    """

    upto: LogIndex
    payload: bytes


class EntriesLearned(msgspec.Struct, frozen=True, kw_only=True):
    """Committed entries of `epoch` from the feed. According to the source, `leader` leads `term`.

    `contradicted_by` is the source, if its log contradicts this node's. It has committed up to `source_commit_index`.
    """

    epoch: int
    term: Term
    entries: tuple[Entry, ...]
    leader: NodeId | None = None
    contradicted_by: NodeId | None = None
    source_commit_index: LogIndex = LogIndex(0)


class SnapshotLearned(msgspec.Struct, frozen=True, kw_only=True):
    """A snapshot of the committed state of `epoch` from the feed."""

    epoch: int
    snapshot: Snapshot


class OutlineLearned(msgspec.Struct, frozen=True, kw_only=True):
    """The outline of the log that `node`, which need not be a member, has in `epoch`."""

    node: NodeId
    epoch: int
    outline: LogOutline


class SaveFailed(msgspec.Struct, frozen=True, kw_only=True):
    """None of the last step's saves reached the disk.

    Valid only if the store guarantees that (`StoreFullError`). After any other error the disk contents are unknown: no
    effect of this step may be performed, and the log must be reloaded.
    """

    detail: str


type Event = (
    Tick
    | Restarted
    | Stalled
    | MessageReceived
    | MessagesReceived
    | Proposed
    | ProposedMany
    | MembershipProposed
    | TransferRequested
    | PeerUnreachable
    | ReadRequested
    | SnapshotTaken
    | EntriesLearned
    | SnapshotLearned
    | OutlineLearned
    | SaveFailed
)
