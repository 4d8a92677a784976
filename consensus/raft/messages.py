"""Raft messages and their encoding.

Every message carries the sender's term and epoch, which the machine checks first. An unknown tag, a missing field or a
misplaced entry raises PeerProtocolError in the decoder and never reaches the machine. `divergence` says when a
message has the `outline` of the sender's log.
"""

from typing import Annotated, Final

import msgspec

from consensus.log_store_interface import Entry, EntryKind, SnapshotMeta, decode_membership
from consensus.raft.log_outline import LogOutline
from consensus.raft.request_ids_and_rejections import ProposalId, ReadId, RejectReason
from orca.errors import UNREADABLE, PeerProtocolError
from orca.model.ids import LogIndex, NodeId, Term

MESSAGE_BYTES_MAX: Final = 8 * 2**20
"""Message size limit: an append of the largest entry (`RaftConfig.payload_bytes_max`) plus ample overhead."""

_Count = Annotated[int, msgspec.Meta(ge=0, le=2**62)]
_Term = Annotated[Term, msgspec.Meta(ge=0, lt=2**56)]
_Index = Annotated[LogIndex, msgspec.Meta(ge=0, le=2**62)]


class _Message(msgspec.Struct, frozen=True, kw_only=True):
    """Common fields: the sender's term and the epoch of its log."""

    term: _Term
    epoch: _Count


class RestartQuery(msgspec.Struct, frozen=True, kw_only=True):
    """Asks a peer for its `LogReport`. `term` and `last_index` are what the sender found on its disk."""

    query_id: _Count
    term: _Term
    last_index: _Index


class LogReport(msgspec.Struct, frozen=True, kw_only=True):
    """Describes the sender's log to a restarted node. `has_forgotten`: that node promised more than its disk has."""

    query_id: _Count
    last_index: _Index
    last_term: _Term
    commit_index: _Index
    voters: tuple[NodeId, ...]
    is_leader: bool
    has_forgotten: bool


class PreVote(_Message, frozen=True, kw_only=True, omit_defaults=True, tag="PreVote"):
    """Asks whether the recipient would vote for the sender in the next term (§9.6).

    `term` is the sender's current term, not the one it would campaign in. With `restart` it is only that query.
    """

    last_index: _Index
    last_term: _Term
    restart: RestartQuery | None = None
    outline: LogOutline | None = None


class PreVoteReply(_Message, frozen=True, kw_only=True, omit_defaults=True, tag="PreVoteReply"):
    """Non-binding reply to a PreVote sent in `for_term`."""

    for_term: _Term
    is_granted: bool
    report: LogReport | None = None


class RequestVote(_Message, frozen=True, kw_only=True, tag="RequestVote"):
    """Requests a vote in `term` (§3.4).

    `is_transfer` means that the leader requested this election, so voters need not protect it (§4.2.3).
    """

    last_index: _Index
    last_term: _Term
    is_transfer: bool = False
    outline: LogOutline | None = None


class VoteReply(_Message, frozen=True, kw_only=True, tag="VoteReply"):
    """Reply to a RequestVote of this term. A granted vote has been persisted."""

    is_granted: bool


class AppendEntries(_Message, frozen=True, kw_only=True, tag="AppendEntries"):
    """Entries that follow entry `prev_index` of `prev_term` (§3.5)."""

    prev_index: _Index
    prev_term: _Term
    entries: tuple[Entry, ...]
    commit_index: _Index
    outline: LogOutline | None = None


class AppendReply(_Message, frozen=True, kw_only=True, tag="AppendReply"):
    """If accepted, the log up to `index` is persisted and matches the leader's.

    Otherwise `index` is the rejected `prev_index`, and (`hint_index`, `hint_term`) is the follower's last entry that
    may match, which lets the leader skip a whole term at a time (§3.5).
    """

    is_accepted: bool
    index: _Index
    hint_index: _Index = LogIndex(0)
    hint_term: _Term = Term(0)
    outline: LogOutline | None = None


class Heartbeat(_Message, frozen=True, kw_only=True, tag="Heartbeat"):
    """Asserts leadership and reports that the recipient's log is committed up to `commit_index`.

    `round` increases with each heartbeat; 0 requests no reply.
    """

    commit_index: _Index
    round: _Count = 0
    outline: LogOutline | None = None


class HeartbeatReply(_Message, frozen=True, kw_only=True, tag="HeartbeatReply"):
    """Confirms that the sender followed this term's leader as of heartbeat `round` (§6.4)."""

    round: _Count


class InstallSnapshot(_Message, frozen=True, kw_only=True, tag="InstallSnapshot"):
    """A snapshot chunk starting at `offset` (§5.3). `checksum` is the CRC-32 of all `size` bytes."""

    meta: SnapshotMeta
    size: _Count
    checksum: _Count
    offset: _Count
    data: bytes
    outline: LogOutline | None = None

    @property
    def is_last(self) -> bool:
        """Whether this is the final chunk."""
        return self.offset + len(self.data) == self.size


class SnapshotReply(_Message, frozen=True, kw_only=True, tag="SnapshotReply"):
    """Requests the chunk at `next_offset` of the snapshot up to `last_index`."""

    last_index: _Index
    next_offset: _Count


class TimeoutNow(_Message, frozen=True, kw_only=True, tag="TimeoutNow"):
    """Instructs the recipient to campaign immediately, to transfer leadership (§3.10)."""


class ForwardedProposal(msgspec.Struct, frozen=True, kw_only=True, array_like=True, gc=False):
    """One proposal forwarded to the leader."""

    proposal_id: ProposalId
    payload: bytes


class ForwardProposals(_Message, frozen=True, kw_only=True, tag="ForwardProposals"):
    """Proposals for this term's leader, which never forwards them further.

    `session` identifies the sender's incarnation and `sequence` the message within it, for deduplication.
    """

    session: _Count
    sequence: _Count
    proposals: tuple[ForwardedProposal, ...]


class ForwardAnswer(msgspec.Struct, frozen=True, kw_only=True, array_like=True):
    """The result of one forwarded proposal: its `index` in the message's term, or a rejection."""

    proposal_id: ProposalId
    index: _Index = LogIndex(0)
    reason: RejectReason | None = None
    detail: str = ""


class ForwardReply(_Message, frozen=True, kw_only=True, tag="ForwardReply"):
    """Reply to a ForwardProposals of `session`."""

    session: _Count
    answers: tuple[ForwardAnswer, ...]


class ForwardRead(_Message, frozen=True, kw_only=True, tag="ForwardRead"):
    """Requests a read index for these reads (§6.4)."""

    session: _Count
    read_ids: tuple[ReadId, ...]


class ForwardReadReply(_Message, frozen=True, kw_only=True, tag="ForwardReadReply"):
    """The read index for the reads of `session`, or None if they were rejected."""

    session: _Count
    read_ids: tuple[ReadId, ...]
    index: _Index | None = None


class EpochNotice(_Message, frozen=True, kw_only=True, tag="EpochNotice"):
    """Reply to any message of a lower epoch: a new quorum has been forced since."""


type Message = (
    PreVote
    | PreVoteReply
    | RequestVote
    | VoteReply
    | AppendEntries
    | AppendReply
    | Heartbeat
    | HeartbeatReply
    | InstallSnapshot
    | SnapshotReply
    | TimeoutNow
    | ForwardProposals
    | ForwardReply
    | ForwardRead
    | ForwardReadReply
    | EpochNotice
)

_encoder = msgspec.msgpack.Encoder()
_decoder: msgspec.msgpack.Decoder[Message] = msgspec.msgpack.Decoder(Message)


def encode_message(message: Message) -> bytes:
    """Encode `message` as a frame payload of at most `MESSAGE_BYTES_MAX` bytes."""
    encoded = _encoder.encode(message)
    assert len(encoded) <= MESSAGE_BYTES_MAX, f"message of {len(encoded)} bytes is too large: {type(message).__name__}"
    return encoded


def decode_message(payload: bytes) -> Message:
    """Decode a frame payload; raise PeerProtocolError for anything that a correct peer would not send."""
    if len(payload) > MESSAGE_BYTES_MAX:
        raise PeerProtocolError(f"Raft message of {len(payload)} bytes exceeds the limit of {MESSAGE_BYTES_MAX}")
    try:
        message = _decoder.decode(payload)
        if isinstance(message, AppendEntries):
            _check_entries(message)
        elif isinstance(message, InstallSnapshot):
            _check_chunk(message)
    except (*UNREADABLE, ValueError) as error:
        raise PeerProtocolError(f"invalid Raft message from peer: {error}") from error
    return message


def _check_entries(message: AppendEntries) -> None:
    """Check that entries are contiguous after `prev_index`, with non-decreasing terms up to the sender's."""
    index, term = message.prev_index, message.prev_term
    for entry in message.entries:
        index = LogIndex(index + 1)
        if entry.index != index or entry.term < term:
            raise ValueError(f"entry {entry.index} of term {entry.term} is at position {index}, after term {term}")
        term = entry.term
        if entry.kind is EntryKind.MEMBERSHIP:
            decode_membership(entry.payload)
    if term > message.term:
        raise ValueError(f"entry of term {term} in a message of term {message.term}")


def _check_chunk(message: InstallSnapshot) -> None:
    if message.offset + len(message.data) > message.size:
        raise ValueError(
            f"chunk of {len(message.data)} bytes at offset {message.offset} exceeds snapshot size {message.size}"
        )
    if message.meta.last_index < 1 or not 0 <= message.meta.last_term <= message.term:
        raise ValueError(f"invalid snapshot position: index {message.meta.last_index}, term {message.meta.last_term}")
