"""Settings for the Serf layer, with Serf's own defaults."""

from typing import Final

import msgspec

from gossip.transmit_queue import PAYLOAD_BYTES_MAX

DAY_S: Final = 86_400.0
META_BYTES_MAX: Final = 512
"""memberlist's limit on encoded tags, enforced when they are set."""


class SerfConfig(msgspec.Struct, frozen=True, kw_only=True):
    """Settings for the Serf layer. Times are in seconds and sizes in bytes.

    `retransmit_multiplier`: a broadcast is sent this x log10(n + 1) times. Take it from the SWIM profile; 2 leaves tail
    latencies of many seconds, and 4 does not.
    `gossip_interval_s`, `query_timeout_multiplier`: the default query timeout is interval x multiplier x log10(n + 1),
    a generous bound on the dissemination time.
    `broadcast_timeout_s`: how long a leave waits for its broadcast to finish.
    `leave_propagate_s`: how long a node that has left keeps acknowledging probes from members that do not know yet.
    `failed_keep_s`, `left_keep_s`: how long until a failed or left member is reaped.
    `intent_keep_s`: how long an intent for an unknown member is buffered.
    `user_event_bytes_max`: the encoded size of an event. Serf allows up to 9 KiB, but anything that does not fit a
    packet is never sent.
    `query_bytes_max`, `response_bytes_max`: encoded sizes.
    `member_coalesce_s`, `member_quiet_s`, `event_coalesce_s`, `event_quiet_s`: see `gossip.serf.coalesce`; 0 is off.
    `resolves_conflicts`: query the cluster for the owner of this node's name when another node claims it.
    `persist_interval_s`: how long changes to peers and clocks are batched before they are persisted.
    """

    retransmit_multiplier: int = 4
    gossip_interval_s: float = 0.2
    query_timeout_multiplier: int = 16
    broadcast_timeout_s: float = 5.0
    leave_propagate_s: float = 1.0
    reap_interval_s: float = 15.0
    failed_keep_s: float = DAY_S
    left_keep_s: float = DAY_S
    intent_keep_s: float = 300.0
    user_event_bytes_max: int = 512
    query_bytes_max: int = 1024
    response_bytes_max: int = 1024
    member_coalesce_s: float = 0.0
    member_quiet_s: float = 0.0
    event_coalesce_s: float = 0.0
    event_quiet_s: float = 0.0
    resolves_conflicts: bool = True
    persist_interval_s: float = 1.0

    def __post_init__(self) -> None:
        positive = {
            "retransmit_multiplier": self.retransmit_multiplier,
            "gossip_interval_s": self.gossip_interval_s,
            "query_timeout_multiplier": self.query_timeout_multiplier,
            "broadcast_timeout_s": self.broadcast_timeout_s,
            "reap_interval_s": self.reap_interval_s,
            "failed_keep_s": self.failed_keep_s,
            "left_keep_s": self.left_keep_s,
            "intent_keep_s": self.intent_keep_s,
            "persist_interval_s": self.persist_interval_s,
        }
        for name, number in positive.items():
            if not number > 0:
                raise ValueError(f"{name} is {number}; must be positive")
        for name in ("user_event_bytes_max", "query_bytes_max", "response_bytes_max"):
            if not 0 < getattr(self, name) <= PAYLOAD_BYTES_MAX:
                raise ValueError(f"{name} is {getattr(self, name)}; must be 1 to {PAYLOAD_BYTES_MAX} to fit a packet")
        for name in ("leave_propagate_s", "member_coalesce_s", "member_quiet_s", "event_coalesce_s", "event_quiet_s"):
            if not getattr(self, name) >= 0:
                raise ValueError(f"{name} is {getattr(self, name)}; must be 0 or more")
