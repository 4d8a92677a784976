"""Raft (Ongaro, *Consensus: Bridging Theory and Practice*, 2014) as a state machine without I/O.

`step(event, now)` returns effects. The machine has no clock, randomness or I/O of its own, and payloads are opaque to
it. Section numbers in comments refer to the thesis.

Where to change what. `machine` builds the parts and routes each event and message to one of them. They share
`state` (term, role and log) and `outbox` (this step's messages and responses). Each part's docstring says what it owns,
reads and changes. A part calls only parts that are listed before it.

- `election_timer`: when to campaign, and the backoff.
- `peers`: whom the leader replicates to, who responds, and heartbeat rounds.
- `follower`: storing the leader's entries.
- `forwarding`: proposals and reads on a node that is not the leader.
- `divergence`: telling two histories apart.
- `snapshots`: compaction, and sending and receiving snapshots.
- `replication`: sending entries, and the commit rule.
- `reads`: ReadIndex on the leader.
- `leadership_transfer`: handing over to another voter.
- `proposals`: accepting or rejecting proposals on the leader.
- `roles`: every change of term, vote, role, leader or epoch.
- `transaction`: the order of effects, and the rollback after a failed save.
- `membership`: adding, promoting and removing nodes.
- `leadership`: taking office, and stepping down without a quorum.
- `rollback_recovery`: the survey after a start.
- `election`: campaigning and voting.
- `feed_catchup`: committed entries from nodes other than the leader.

A new event or message needs its type in `events` or `messages`, a handler in its part and a case in `machine`. State
that lasts only while the node leads needs a reset in the machine's `on_step_down`.

Roles. A *follower* accepts entries from a leader. A voter whose randomized election timeout expires becomes a
*pre-candidate* and checks whether it could win (§9.6). With a quorum of pre-votes it becomes a *candidate* in a new
term and requests votes (§3.4); with a quorum of votes it becomes the *leader*. A sole voter does all of this in its
first Tick. Learners, and nodes that have an empty log and no group yet, only follow.

Rules.
- A term is never reused: the term and vote are persisted before any message of that term is sent (§3.8). A restart
  therefore starts a new term.
- A healthy leader is not disrupted: a node that heard from it within an election timeout ignores candidates (§4.2.3). A
  leader that loses contact with a quorum steps down (§6.2).
- The election timeout grows while elections keep failing, so that a slow group still gets a leader.
- A leader commits entries of earlier terms only together with one of its own, so it first appends a no-op (§3.6.2).
  Committing the no-op also enables reads (§6.4).
- A follower discards an entry only if it conflicts with the leader's (§3.5). It crashes rather than discard a committed
  one.
- Entries are applied once per incarnation, in order, after they are persisted. A proposal is *accepted* when it has an
  index; applying that entry yields its outcome.
- A *rejected* proposal will never be applied. A *lost* one may have been.
- A follower forwards proposals and reads to its leader once. The leader deduplicates them within its term and never
  forwards them further.
- Reads use ReadIndex (§6.4): the commit index at the start of a heartbeat round that began after the read arrived and
  that a quorum acknowledged. No clock is trusted.
- Membership changes one node at a time (§4.1), once the previous change and an entry of the leader's term are committed
  (the 2015 correction), and takes effect when appended. Learners are promoted once caught up (§4.2.1). A leader that
  removes itself steps down when the removal commits (§4.2.2).
- If a change cannot commit because of an undetected failure, the leader that made it reverts it as soon as a quorum of
  the previous membership responds. The leader of two voters continues alone if the other is silent, since no quorum
  excludes the leader (`MembershipChanges.fall_back`; not in the thesis).
- To transfer leadership, the leader stops accepting proposals, catches one voter up and sends it TimeoutNow (§3.10).
- A peer whose next entry is no longer in memory is sent the snapshot, one acknowledged chunk at a time. An interrupted
  transfer resumes; a different snapshot restarts from the beginning (§5.3).
- A node's disk may have been restored from a snapshot. After a start it therefore asks the other voters what it must
  have, and neither votes nor acknowledges against that (`rollback_recovery`).
- If a restore goes unnoticed and the group has two histories, a node follows only a leader of its own. A leader that
  meets the other history is *contradicted*, and its node forces a new quorum (`divergence`).
- Every message carries the epoch, which increases whenever a new quorum is forced. A message with a lower epoch
  gets the higher one in reply. A node that sees a higher epoch is *outranked* and stops participating.

Non-voters accept committed entries and snapshots from any node (`feed_catchup`).

Memory is bounded. The machine holds the log after the last snapshot (the owner of the state decides when to take one,
from `tail_entries` and `tail_bytes`), some trailing entries before it, a limited number of uncommitted entries, the
in-flight appends and one snapshot transfer per peer, and tables of pending requests.

Effects and the disk. Effects are performed in list order. Messages that do not depend on the local disk precede the
saves: a leader sends appends while it writes (§10.2.1), and counts its own entries as stored only afterwards. The saves
of a step are adjacent and form one transaction (`collect_write`). The remaining effects are performed once it is
durable and before the next step, so no "save done" event is needed. If the transaction fails, the driver drops the
remaining effects and steps `SaveFailed`: the machine rolls back that step and re-emits the responses that still hold. A
leader with peers steps down, because they may have entries that it discarded. A sole voter stays leader. An election
that could not be persisted is retried after a random delay.

A driver must deliver queued messages before a due Tick, because after a pause they may show that the leader is alive.
It batches what arrives during a write (`ProposedMany`, `MessagesReceived`) so that one sync covers it all.

Not implemented: lease-based reads (§6.4.1; they trust clocks), joint consensus (§4.3; single-node changes suffice) and
time-based batching (consecutive writes batch naturally).
"""

from consensus.raft.config import RaftConfig
from consensus.raft.effects import (
    Accepted,
    Apply,
    Effect,
    LeaderChanged,
    LogMessage,
    MembershipChanged,
    Outranked,
    ProposalLost,
    ProposalRejected,
    ReadReady,
    ReadRejected,
    RestoreSnapshot,
    Save,
    SaveEntries,
    SaveHardState,
    SaveSnapshot,
    SendMessage,
    collect_write,
)
from consensus.raft.events import (
    AddLearner,
    EntriesLearned,
    Event,
    MembershipChange,
    MembershipProposed,
    MessageReceived,
    MessagesReceived,
    PeerUnreachable,
    Promote,
    Proposed,
    ProposedMany,
    ReadRequested,
    Remove,
    SaveFailed,
    SnapshotLearned,
    SnapshotTaken,
    Tick,
    TransferRequested,
)
from consensus.raft.machine import RaftMachine
from consensus.raft.messages import MESSAGE_BYTES_MAX, Message, decode_message, encode_message
from consensus.raft.peer_progress import PeerProgress, PeerState
from consensus.raft.quorum_recovery import LogPosition, blank_write, epoch_number, next_epoch, recovery_write
from consensus.raft.request_ids_and_rejections import ProposalId, ReadId, RejectReason
from consensus.raft.state import Role

__all__ = [
    "MESSAGE_BYTES_MAX",
    "Accepted",
    "AddLearner",
    "Apply",
    "Effect",
    "EntriesLearned",
    "Event",
    "LeaderChanged",
    "LogMessage",
    "LogPosition",
    "MembershipChange",
    "MembershipChanged",
    "MembershipProposed",
    "Message",
    "MessageReceived",
    "MessagesReceived",
    "Outranked",
    "PeerProgress",
    "PeerState",
    "PeerUnreachable",
    "Promote",
    "ProposalId",
    "ProposalLost",
    "ProposalRejected",
    "Proposed",
    "ProposedMany",
    "RaftConfig",
    "RaftMachine",
    "ReadId",
    "ReadReady",
    "ReadRejected",
    "ReadRequested",
    "RejectReason",
    "Remove",
    "RestoreSnapshot",
    "Role",
    "Save",
    "SaveEntries",
    "SaveFailed",
    "SaveHardState",
    "SaveSnapshot",
    "SendMessage",
    "SnapshotLearned",
    "SnapshotTaken",
    "Tick",
    "TransferRequested",
    "blank_write",
    "collect_write",
    "decode_message",
    "encode_message",
    "epoch_number",
    "next_epoch",
    "recovery_write",
]
