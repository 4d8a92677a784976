"""The Serf layer on top of SWIM: join and leave intents, user events, queries and coordinates.

SWIM (`gossip.swim`) detects which members respond. This layer tells a graceful leave from a failure, broadcasts ordered
events, runs queries and estimates round-trip times. It is wire-compatible with HashiCorp Serf, so a `serf agent` is an
ordinary member. It does no I/O and is SWIM's delegate: SWIM calls it, and it responds only with effects.

Time. There are three Lamport clocks, for members, events and queries (`lamport_clock`). A time implausibly far ahead is
rejected, so that no peer can exhaust a clock.

Status. A member is *alive*, *leaving*, *left* or *failed*. Each status carries the Lamport time of an intent. A newer
intent wins; an older one is ignored and not rebroadcast, which ends its spread. When SWIM declares a member dead,
leaving becomes left and alive becomes failed. An intent for an unknown member is buffered for five minutes. A leave
intent about the local node that it did not send, such as from an earlier run, is refuted with a newer join intent. A
push/pull merges left members first.

        join intent, SWIM joined              leave intent
    .--------------------------> ALIVE ----------------------> LEAVING
    |                              |  SWIM: dead                  |  SWIM: dead or left
    |                              v        leave intent          v
    `--------------------------- FAILED --------------------->  LEFT

Unlike in Serf, a member whose SWIM leave message arrived counts as left even if its intent was lost. Serf agents learn
this from the next push/pull.

Leaving. The intent is broadcast until its retransmit limit or for 5 s. SWIM then leaves (`LeaveSwim`, completed by
`SwimLeft`), the node acknowledges probes for 1 s more, and `Left` is emitted.

Events and queries (`user_events`, `queries`). Ring buffers of 512 Lamport times detect duplicates. A joining node may
ignore earlier events. A new message is delivered once and rebroadcast unchanged. A query gets at most one response,
before its deadline, sent directly and through relays if requested. `filter_regex` matches filters in linear time; an
invalid filter matches nothing and is counted. Names that start with `_serf_` are internal (`internal_queries`): ping,
name conflicts and the keyring, so `serf keys` works on Orca nodes. `key_management.Rotation` replaces a key without
cutting off any member.

Lost peers (`reconnect`). Serf and memberlist eventually give up on them; here they are retried indefinitely, so a
partition heals within a minute of its repair. `PersistPeers` saves peers and clocks across a restart, so the node
rejoins automatically and does not redeliver old events. Changes are batched for a second, so a crash may repeat that
second's events: delivery is at least once across a crash, and exactly once otherwise.

Coordinates (`coordinates`). Vivaldi coordinates, carried in acks.

All state is bounded: queues hold 4,096 broadcasts, rings are limited in entries and bytes, and every table has a named
maximum. Invalid input is counted in `drops`, by cause.

Not implemented: encrypted tags, protocol versions before memberlist 1 and Serf delegate 3 (the codec does read bare
role strings as tags), and Serf's snapshot file, which LMDB replaces.
"""

from gossip.serf.config import SerfConfig
from gossip.serf.effects import (
    ChangeMeta,
    KeyCommandEnded,
    KeyOperation,
    KeyReport,
    KeyringChanged,
    LeaveSwim,
    Left,
    NameLost,
    PersistPeers,
    QueryAcked,
    QueryEnded,
    QueryKey,
    QueryReceived,
    QueryResponseReceived,
    QueryStarted,
    Rejoin,
    RotationEnded,
    RotationProgressed,
    RotationStep,
    SavedPeer,
    SendUser,
    SerfEffect,
    StatusChanged,
    UserEventReceived,
)
from gossip.serf.events import (
    EventRequested,
    ForceLeaveRequested,
    JoinEnded,
    JoinStarted,
    KeyCommandRequested,
    LeaveRequested,
    QueryClosed,
    QueryRequested,
    RespondRequested,
    RotationRequested,
    SerfEvent,
    SwimLeft,
    TagsChanged,
)
from gossip.serf.machine import Serf, Stage
from gossip.serf.member_table import MemberStatus, SerfMember, StatusChange
from gossip.serf.queries import Identity

__all__ = [
    "ChangeMeta",
    "EventRequested",
    "ForceLeaveRequested",
    "Identity",
    "JoinEnded",
    "JoinStarted",
    "KeyCommandEnded",
    "KeyCommandRequested",
    "KeyOperation",
    "KeyReport",
    "KeyringChanged",
    "LeaveRequested",
    "LeaveSwim",
    "Left",
    "MemberStatus",
    "NameLost",
    "PersistPeers",
    "QueryAcked",
    "QueryAnswer",
    "QueryAnswered",
    "QueryClosed",
    "QueryEnded",
    "QueryKey",
    "QueryReceived",
    "QueryRequested",
    "QueryResponseReceived",
    "QueryStarted",
    "Rejoin",
    "RespondRequested",
    "RotationEnded",
    "RotationProgressed",
    "RotationRequested",
    "RotationStep",
    "SavedPeer",
    "SendUser",
    "Serf",
    "SerfConfig",
    "SerfEffect",
    "SerfEvent",
    "SerfMember",
    "Stage",
    "StatusChange",
    "StatusChanged",
    "SwimLeft",
    "TagsChanged",
    "UserEventReceived",
]
