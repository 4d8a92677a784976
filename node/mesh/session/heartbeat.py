"""Peer liveness and round-trip time."""

from node.mesh.session.limits import Limits
from orca.model.units import Instant


class Heartbeat:
    """The ping timers of one session. Pings carry a counter, so stale replies are ignored."""

    def __init__(self, limits: Limits, now: Instant) -> None:
        self.round_trip_s: float | None = None
        self._limits = limits
        self._began_at = self.heard_at = self._measured_at = now
        self._ping_at: Instant | None = None
        self._pings = 0

    def on_received(self, now: Instant) -> None:
        """Record that data was received."""
        self.heard_at = now

    def ping(self, now: Instant) -> bytes:
        """Return the payload for a new ping, or empty if one is outstanding."""
        if self._ping_at is not None:
            return b""
        self._pings += 1
        self._ping_at = now
        return self._pings.to_bytes(8, "big")

    def on_pong(self, payload: bytes, now: Instant) -> float | None:
        """Handle a reply and return the round trip in seconds, or None if it matches no outstanding ping."""
        if self._ping_at is None or payload != self._pings.to_bytes(8, "big"):
            return None
        seconds = now - self._ping_at
        known = self.round_trip_s
        self.round_trip_s = seconds if known is None else (3 * known + seconds) / 4
        self._ping_at, self._measured_at = None, now
        return seconds

    def hello_deadline(self) -> Instant:
        """Return the deadline for the peer's HELLO."""
        return Instant(self._began_at + self._limits.hello_s)

    def ping_deadline(self) -> Instant | None:
        """Return the time of the next ping, or None if one is outstanding. Even an active peer may be a slow one."""
        if self._ping_at is not None:
            return None
        return Instant(self._measured_at + self._limits.ping_interval_s)

    def death_deadline(self) -> Instant | None:
        """Return the time at which the peer is considered dead, or None if no ping is outstanding."""
        if self._ping_at is None:
            return None
        silent_since = max(self.heard_at, self._ping_at - self._limits.ping_interval_s)
        return Instant(silent_since + self._limits.silence_s)
