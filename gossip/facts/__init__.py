"""Facts: per-node key-value state, replicated to all nodes by gossip.

A *fact* is a key and value published by one node, its *writer*: an allocation's health, free memory, the applied log
index. With a single writer no agreement is needed, and the later version wins. The protocol is Scuttlebutt
reconciliation (van Renesse, Dumitriu, Gough, Thomas: *Efficient Reconciliation and Flow Control for Anti-Entropy
Protocols*, 2008), with tombstone garbage collection as in chitchat.

Versions. A writer numbers all its updates in one sequence, so a single number describes how much of it a node has. Each
run of a writer has an *incarnation*, and a later one replaces everything from an earlier one. It starts with an empty
version 1, so that even a writer with no facts supersedes its previous run. A writer that sees a later incarnation of
itself raises its own above that and republishes everything.

Dissemination:

- *Push.* Updates go as deltas to two random peers every quarter of a second, with a retransmit limit as in SWIM, and
  recipients pass them on. A delta names the version that it starts from; a recipient that is behind requests the gap.
- *Summary.* Each node sends a random peer a bucketed hash of everything it has: a second after a change or a mismatch,
  then at doubling intervals of up to eight seconds (Trickle, RFC 6206). An idle cluster sends nothing else. A node
  cannot know that it missed an update, so the nodes that have it send summaries soonest. On a mismatch the peer returns
  a digest of those buckets, and the first node sends what the peer lacks and requests what it lacks itself: three
  messages, as in the paper.
- Deltas are split to fit a packet, lowest version first, so that every chunk leaves a consistent state. Anything larger
  than a few packets goes over a stream.

Removals are tombstones, kept for ten minutes. A node that was away for longer gets a *reset* (`writer_state` has the
rules and explains why they are safe).

Departed writers. Facts with a TTL are hidden that long after their writer fails or leaves, and reappear if it returns.
All its facts are deleted after an hour. Facts are accepted only for current members, so a node that deletes them later
cannot resurrect them. Summaries cover only current members.

Wire format. A frame is a memberlist user message that starts with 0xF0 (`frames`). A Serf agent would log a warning for
it, so frames are exchanged only with members tagged `orca`. A Serf agent that runs alongside a node has the node's ID
in its `id` tag, and frames for that node go over the mesh. Frames of another schema are dropped and counted; within a
schema, fields are only appended.

Limits. A key is at most 128 bytes, a value 64 KiB, a writer 8,192 facts and 4 MiB, and the store 256 MiB. Frames per
peer and facts per writer are rate limited. A delta that would exceed a limit is rejected whole, and its writer is
ignored for a minute. A full store evicts the longest-departed writers first. Responses go to the member's known
address, never to the packet's source, and are limited in size per peer.

Kill switch. A paused node neither sends nor accepts facts, and keeps those that it has. Its own facts can still change
and are sent when it resumes. This lets an operator stop a bad fact from spreading.

Trust. All members share one key, so a hostile member can forge another's facts until that node notices and raises its
incarnation. Decisions rest on the desired state in Raft; facts only inform them.
"""

from gossip.facts.config import FactsConfig
from gossip.facts.effects import Fact, FactLearned, FactsEffect, IncarnationRaised, SendBulk, SendFacts
from gossip.facts.events import (
    FactRemoved,
    FactsEvent,
    FactWritten,
    FrameReceived,
    Paused,
    PeerAppeared,
    PeerDeparted,
    Resumed,
)
from gossip.facts.frames import FRAME_TYPE, frame_sender
from gossip.facts.machine import Facts

__all__ = [
    "FRAME_TYPE",
    "Fact",
    "FactLearned",
    "FactRemoved",
    "FactWritten",
    "Facts",
    "FactsConfig",
    "FactsEffect",
    "FactsEvent",
    "FrameReceived",
    "IncarnationRaised",
    "Paused",
    "PeerAppeared",
    "PeerDeparted",
    "Resumed",
    "SendBulk",
    "SendFacts",
    "frame_sender",
]
