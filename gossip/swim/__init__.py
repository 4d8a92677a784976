"""Failure detection: SWIM with Lifeguard, wire-compatible with HashiCorp's memberlist.

Sources: Das, Gupta, Motivala, *SWIM* (DSN 2002); Dadgar, Phillips, Currey, *Lifeguard* (arXiv 1707.00788); and
memberlist where they leave something open.

State. Each member is *alive*, *suspect*, *dead* or *left*, and has an incarnation that only it raises. An `Alive`
update needs a higher incarnation than the known one; `Suspect` and `Dead` need at least the same. So within an
incarnation alive < suspect < dead, and a member refutes an accusation with the next incarnation. A `Dead` message from
the member itself means that it left.

                  Alive, higher inc.             Suspect                       timer, Dead
    (unknown) -----------------> ALIVE -------------------> SUSPECT -------------------> DEAD
                                   ^   Alive, higher inc.      |                           |
                                   `---------------------------+---------------------------'
                                   Dead from the member itself, in any state: LEFT

Probing. Members are probed one at a time, round-robin over a shuffled list. Without an ack within the probe timeout,
`indirect_checks` other members are asked to ping the target, and TCP is tried in case only UDP is blocked. Without any
ack by the end of the probe, the member is suspected.

Lifeguard. *Awareness*: a member that misses nacks, has to refute or stalls assumes that it is slow, and lengthens its
probes. *Suspicion*: the timeout starts long, and each independent confirmation shortens it logarithmically towards the
minimum. *Buddy system*: a ping to a suspect includes the suspicion, so that it can refute immediately.

Dissemination. Updates are piggybacked on every packet, a limited number of times each, least sent first
(`gossip.transmit_queue`). They are also gossiped to a few random members, including recently dead ones that may want to
refute: immediately after an idle period, then once per gossip interval. A member with nothing to send does not wake up.
Periodically the full state is exchanged with one member over TCP (push/pull), which is also how a node joins. A member
reported dead in a push/pull is only suspected.

Upper layer. A `Delegate` supplies tags, ack payloads, broadcasts and state, and is notified of members and messages.
Its methods never block or call back.

Differences from memberlist: two extra push/pulls follow a join, so that a burst of joins converges in a second. After a
stall, a node reads its queued packets before it accuses any member. An update that cannot fit a packet is rejected
instead of queued forever. Every profile retransmits at least 4 log n times, because at 2 an update sometimes dies out.
`coordinate_every` omits coordinates from most acks, which pays for probing twice as often. A suspicion expects no
confirmations from dead members, so a crash that follows others is detected just as fast. A member that spreads a
refuted accusation is sent the refutation. One round trip before it declares a suspect dead, a member repeats the
accusation to the suspect and two others (*last call*), so that a missed refutation is not fatal.

All state is bounded: members, accusers per suspicion, relays and exchanges.

Not implemented: memberlist protocol versions below 2, and its acknowledged user messages, which Serf does not use.
"""

from gossip.swim.config import LAN, LOCAL, ORCA, PROFILES, WAN, SwimConfig
from gossip.swim.delegate_interface import Delegate
from gossip.swim.effects import (
    ChangeKind,
    JoinEnded,
    LeaveEnded,
    MemberChanged,
    OpenStream,
    ReplyStream,
    SendPacket,
    SwimEffect,
)
from gossip.swim.events import (
    JoinRequested,
    LeaveRequested,
    MetaChanged,
    PacketReceived,
    SwimEvent,
    UserSent,
)
from gossip.swim.machine import Swim
from gossip.swim.members import MemberState, MemberView

__all__ = [
    "LAN",
    "LOCAL",
    "ORCA",
    "PROFILES",
    "WAN",
    "ChangeKind",
    "Delegate",
    "JoinEnded",
    "JoinRequested",
    "LeaveEnded",
    "LeaveRequested",
    "MemberChanged",
    "MemberState",
    "MemberView",
    "MetaChanged",
    "OpenStream",
    "PacketReceived",
    "ReplyStream",
    "SendPacket",
    "Swim",
    "SwimConfig",
    "SwimEffect",
    "SwimEvent",
    "UserSent",
]
