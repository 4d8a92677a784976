"""Admission control for new streams, in both directions."""

from typing import Final

from node.mesh.session.control_messages import Hello
from node.mesh.session.framing import Priority
from node.mesh.session.limits import Limits
from orca.errors import PeerProtocolError
from orca.model.units import Instant
from orca.timing.token_bucket import TokenBucket

REJECTIONS_MAX: Final = 1000
"""A peer that exceeds the open rate this many times is treated as hostile."""
RESERVED_SHARE: Final = 1 / 16
"""Fraction of the stream count and open rate reserved for leases, the log and commands, whatever the client load."""


def check_peer_limits(theirs: Hello, open_now: int, opens: TokenBucket, now: Instant, *, gives_way: bool) -> str:
    """Return why the peer's limits forbid another stream, or "" after charging it to `opens`."""
    kept = RESERVED_SHARE if gives_way else 0.0
    if open_now >= theirs.streams_max * (1 - kept):
        return f"the peer's limit of {open_now} open streams is reached"
    if not opens.take(now, reserved_share=kept):
        return f"the peer's limit of {theirs.opens_per_s} new streams per second is reached"
    return ""


class StreamAdmission:
    """Limits the number and rate of streams opened by the peer."""

    def __init__(self, limits: Limits, now: Instant) -> None:
        self._limits = limits
        self._bucket = TokenBucket(limits.opens_per_s, max(1, limits.opens_per_s), now)
        self._refusals = 0
        self.open = 0
        """The number of open streams from the peer."""
        self.urgent = 0
        """The number of those that are urgent."""

    def rejection_reason(self, priority: Priority, now: Instant) -> str:
        """Return why a new stream is rejected, or "" to accept it. Raises PeerProtocolError on a flood."""
        if self._bucket.is_full(now):
            self._refusals = 0
        if not self._bucket.take(now):
            self._refusals += 1
            if self._refusals > REJECTIONS_MAX:
                raise PeerProtocolError(f"peer is flooding this node with new streams: {self._refusals} over the limit")
            return f"limit of {self._limits.opens_per_s} new streams per second reached"
        if self.open >= self._limits.streams_max:
            return f"limit of {self.open} open streams reached"
        if priority is Priority.URGENT and self.urgent >= self._limits.urgent_max:
            return f"limit of {self.urgent} urgent streams reached"
        return ""

    def opened(self, priority: Priority) -> None:
        """Count an accepted stream."""
        self.open += 1
        self.urgent += priority is Priority.URGENT

    def closed(self, priority: Priority) -> None:
        """Count a closed stream."""
        self.open -= 1
        self.urgent -= priority is Priority.URGENT
