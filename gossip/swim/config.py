"""SWIM settings: memberlist's profiles and Orca's own."""

from typing import Final

import msgspec

from gossip.codec.packets import PACKET_BYTES_MAX


class SwimConfig(msgspec.Struct, frozen=True, kw_only=True):
    """SWIM settings, in seconds. The defaults are memberlist's LAN profile.

    `probe_interval_s`, `probe_timeout_s`: one member is probed per interval, and indirect probes start after the
    timeout, which should exceed the 99th percentile round-trip time.
    `indirect_checks`: the number of members asked to probe indirectly.
    `suspicion_multiplier`: the minimum suspicion timeout is this x max(1, log10 n) x interval.
    `suspicion_max_multiplier`: without confirmations, the timeout is this many times longer.
    `confirmations_max`: confirmations that reduce the timeout to the minimum; 0 in clusters too small to provide them,
    and fewer while too few members are up.
    `awareness_max`: the maximum factor by which a slow member lengthens its probes.
    `has_buddy_system`: include the suspicion in pings to a suspect.
    `has_corrections`: resend missed refutations, and make a last call before declaring a member dead; not part of SWIM
    or Lifeguard.
    `gossip_interval_s`, `gossip_nodes`: this many random members are sent updates per interval.
    `gossip_to_dead_s`: how long dead members are kept and still sent updates.
    `retransmit_multiplier`: each member sends an update this x ceil(log10(n + 1)) times.
    `push_pull_interval_s`: the interval for up to 32 members; it grows logarithmically beyond that.
    `stream_timeout_s`: the timeout for a whole exchange.
    `leave_timeout_s`: how long a leave waits for its broadcast to finish.
    `dead_reclaim_s`: when a dead member's name can be reused at another address; 0 is never.
    `follows_moves`: a higher incarnation also changes a member's address; memberlist calls that a name conflict.
    `extra_push_pulls`: additional push/pulls with random members after a join.
    `coordinate_every`: one in this many acks carries the delegate's payload.
    `members_max`: updates about further members are dropped.
    `packet_bytes_max`: the plaintext size of a packet.

    To disable parts of Lifeguard: `awareness_max` 1 (LHA-Probe); `suspicion_max_multiplier` 1 with `confirmations_max`
    0 (LHA-Suspicion); `has_buddy_system` False.
    """

    probe_interval_s: float = 1.0
    probe_timeout_s: float = 0.5
    indirect_checks: int = 3
    suspicion_multiplier: float = 4.0
    suspicion_max_multiplier: float = 6.0
    confirmations_max: int = 2
    awareness_max: int = 8
    has_buddy_system: bool = True
    has_corrections: bool = True
    gossip_interval_s: float = 0.2
    gossip_nodes: int = 3
    gossip_to_dead_s: float = 30.0
    retransmit_multiplier: int = 4
    push_pull_interval_s: float = 30.0
    stream_timeout_s: float = 10.0
    leave_timeout_s: float = 5.0
    dead_reclaim_s: float = 0.0
    extra_push_pulls: int = 2
    coordinate_every: int = 1
    members_max: int = 16_384
    packet_bytes_max: int = PACKET_BYTES_MAX
    follows_moves: bool = False

    def __post_init__(self) -> None:
        for name in (
            "probe_interval_s",
            "probe_timeout_s",
            "suspicion_multiplier",
            "gossip_interval_s",
            "gossip_to_dead_s",
            "push_pull_interval_s",
            "stream_timeout_s",
            "leave_timeout_s",
        ):
            if not getattr(self, name) > 0:
                raise ValueError(f"{name} is {getattr(self, name)}; must be positive")
        if not self.probe_timeout_s <= self.probe_interval_s:
            raise ValueError(
                f"probe_timeout_s is {self.probe_timeout_s} and probe_interval_s {self.probe_interval_s}; a "
                "probe must end before the next one"
            )
        for name in ("suspicion_max_multiplier", "awareness_max", "retransmit_multiplier", "coordinate_every"):
            if not getattr(self, name) >= 1:
                raise ValueError(f"{name} is {getattr(self, name)}; must be 1 or more")
        if not 512 <= self.packet_bytes_max <= 65_000:
            raise ValueError(f"packet_bytes_max is {self.packet_bytes_max}; must be 512 to 65000")


LAN: Final = SwimConfig()
WAN: Final = SwimConfig(
    probe_interval_s=5.0,
    probe_timeout_s=3.0,
    suspicion_multiplier=6.0,
    confirmations_max=4,
    gossip_interval_s=0.5,
    gossip_nodes=4,
    gossip_to_dead_s=60.0,
    push_pull_interval_s=60.0,
    stream_timeout_s=30.0,
)
LOCAL: Final = SwimConfig(
    probe_timeout_s=0.2,
    indirect_checks=1,
    suspicion_multiplier=3.0,
    confirmations_max=1,
    gossip_interval_s=0.1,
    gossip_to_dead_s=15.0,
    push_pull_interval_s=15.0,
    stream_timeout_s=1.0,
)
"""memberlist's local profile, except for its `retransmit_multiplier` of 2, with which some updates take 30 s."""

ORCA: Final = SwimConfig(
    probe_interval_s=0.5,
    probe_timeout_s=0.25,
    suspicion_multiplier=3.5,
    suspicion_max_multiplier=16.0,
    confirmations_max=3,
    awareness_max=32,
    push_pull_interval_s=20.0,
    stream_timeout_s=5.0,
    coordinate_every=4,
)
"""Detects a crash in half of `LAN`'s time with no more false positives; see `python -m simulations profiles`.

- `probe_interval_s`, `probe_timeout_s`: half of LAN's; a quarter of a second still far exceeds a round trip.
- `suspicion_multiplier`: the minimum timeout is 7/16 of LAN's, which meets the goal with some margin. At 3, members
  that stall for two seconds in three are declared dead; at 4 the margin is nearly gone.
- `confirmations_max`: one more than LAN's. Members that lose connectivity together accuse the same healthy ones, so two
  or three must not suffice; at four, a cluster of five could confirm nothing.
- `suspicion_max_multiplier`: a lone accuser waits 28 s x log10 n, slightly longer than LAN's 24, because a slow member
  that probes twice as often accuses twice as many.
- `awareness_max`: for the same reason, an isolated member slows to a probe every 16 s, against LAN's 8.
- `push_pull_interval_s`, `stream_timeout_s`: missed updates are repaired, and dead peers abandoned, sooner; both cost
  little.
- `coordinate_every`: sending coordinates in only a quarter of the acks pays for most of the extra probes.
"""

PROFILES: Final = {"lan": LAN, "wan": WAN, "local": LOCAL, "orca": ORCA}
