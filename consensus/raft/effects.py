"""Effects that the Raft machine asks its driver to perform, in list order."""

from collections.abc import Sequence

import msgspec

from consensus.log_store_interface import Entry, HardState, LogWrite, Membership, Snapshot
from consensus.raft.messages import Message
from consensus.raft.request_ids_and_rejections import ProposalId, ReadId, RejectReason
from orca.model.ids import LogIndex, NodeId, Term


class SaveHardState(msgspec.Struct, frozen=True, kw_only=True):
    """Barrier: persist the term, vote and epoch before later effects."""

    hard_state: HardState


class SaveEntries(msgspec.Struct, frozen=True, kw_only=True):
    """Barrier: durably truncate the log at `truncate_from`, then append `entries`."""

    entries: tuple[Entry, ...]
    truncate_from: LogIndex | None = None


class SaveSnapshot(msgspec.Struct, frozen=True, kw_only=True):
    """Barrier: durably store the snapshot and drop the entries that it covers."""

    snapshot: Snapshot


class SendMessage(msgspec.Struct, frozen=True, kw_only=True):
    """Send `message` to `to`, best effort. If it precedes the step's saves, it need not wait for them."""

    to: NodeId
    message: Message


class RestoreSnapshot(msgspec.Struct, frozen=True, kw_only=True):
    """Replace the replicated state with `snapshot`."""

    snapshot: Snapshot


class Apply(msgspec.Struct, frozen=True, kw_only=True):
    """Apply the committed `entries` in order.

    Empty and MEMBERSHIP entries do not change the replicated state.
    """

    entries: tuple[Entry, ...]


class Accepted(msgspec.Struct, frozen=True, kw_only=True):
    """The proposal was appended at `index` in `term`; applying that entry yields its outcome.

    If an entry of another term is applied at `index`, the proposal is lost.
    """

    proposal_id: ProposalId
    term: Term
    index: LogIndex


class ProposalRejected(msgspec.Struct, frozen=True, kw_only=True):
    """The proposal will never be applied. `leader`, if known, is where to retry."""

    proposal_id: ProposalId
    reason: RejectReason
    leader: NodeId | None = None
    detail: str = ""


class ProposalLost(msgspec.Struct, frozen=True, kw_only=True):
    """The proposal's outcome is unknown: it may have been applied, or may still be."""

    proposal_id: ProposalId


class ReadReady(msgspec.Struct, frozen=True, kw_only=True):
    """The read is linearizable once entry `index` is applied (§6.4).

    The local state may still lag; the caller must wait for it.
    """

    read_id: ReadId
    index: LogIndex


class ReadRejected(msgspec.Struct, frozen=True, kw_only=True):
    """The commit index cannot be confirmed here. `leader`, if known, is where to retry."""

    read_id: ReadId
    reason: RejectReason
    leader: NodeId | None = None


class LeaderChanged(msgspec.Struct, frozen=True, kw_only=True):
    """The leader of `term` changed; None means that no leader is known."""

    term: Term
    leader: NodeId | None


class MembershipChanged(msgspec.Struct, frozen=True, kw_only=True):
    """Entry `index` changed the membership, effective as soon as it is appended (§4.1).

    If the entry is later overwritten, another MembershipChanged reverts it.
    """

    membership: Membership
    index: LogIndex


class Outranked(msgspec.Struct, frozen=True, kw_only=True):
    """The local log has diverged from the group of `epoch` and must be archived.

    A new quorum was forced, or this node led alone after a rollback. The machine stops participating.
    """

    epoch: int


class Contradicted(msgspec.Struct, frozen=True, kw_only=True):
    """The leader has proof that the log of `node` is of another history. Only a new epoch can end that."""

    node: NodeId


class LogMessage(msgspec.Struct, frozen=True, kw_only=True):
    """A message for the node's log."""

    message: str


type Save = SaveHardState | SaveEntries | SaveSnapshot
type Effect = (
    Save
    | SendMessage
    | RestoreSnapshot
    | Apply
    | Accepted
    | ProposalRejected
    | ProposalLost
    | ReadReady
    | ReadRejected
    | LeaderChanged
    | MembershipChanged
    | Outranked
    | Contradicted
    | LogMessage
)


def collect_write(
    effects: Sequence[Effect], commit_index: LogIndex | None = None
) -> tuple[list[SendMessage], LogWrite | None, list[Effect]]:
    """Split a step's effects into messages to send first, the write, and effects to perform afterwards.

    The write also carries `commit_index`, the machine's commit index after the step, because that is free. A step has
    at most one save of each kind, and they form one transaction. Without saves the write is None and all effects are in
    the third part.
    """
    hard_state: HardState | None = None
    saved_entries: SaveEntries | None = None
    snapshot: Snapshot | None = None
    first: int | None = None
    end = 0
    for position, effect in enumerate(effects):
        match effect:
            case SaveHardState():
                assert hard_state is None, "more than one SaveHardState in a step"
                hard_state = effect.hard_state
            case SaveEntries():
                assert saved_entries is None, "more than one SaveEntries in a step"
                saved_entries = effect
            case SaveSnapshot():
                assert snapshot is None, "more than one SaveSnapshot in a step"
                snapshot = effect.snapshot
            case _:
                continue
        assert first is None or position == end, f"{effect} follows {effects[position - 1]}: saves must be adjacent"
        first = position if first is None else first
        end = position + 1
    if first is None:
        return [], None, list(effects)
    before: list[SendMessage] = []
    for effect in effects[:first]:
        assert isinstance(effect, SendMessage), f"{effect} precedes the saves: only messages may"
        before.append(effect)
    write = LogWrite(
        hard_state=hard_state,
        truncate_from=None if saved_entries is None else saved_entries.truncate_from,
        entries=() if saved_entries is None else saved_entries.entries,
        snapshot=snapshot,
        commit_index=commit_index,
    )
    return before, write, list(effects[end:])
