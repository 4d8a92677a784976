"""Size and rate limits on incoming facts, with drop counters."""

from typing import Final

from gossip.facts.config import FactsConfig
from gossip.facts.frames import Delta
from gossip.facts.writer_state import WriterState
from orca.model.units import Instant
from orca.timing.token_bucket import TokenBucket

REQUEST_INTERVAL_S: Final = 0.5
"""Out-of-order pushes arrive in bursts; one request per writer in this interval is enough to fill the gap."""
RAISES_PER_S: Final = 1.0
RAISES_BURST: Final = 5


class InputLimiter:
    """Protects the store from excessive input, regardless of its content."""

    def __init__(self, config: FactsConfig, now: Instant) -> None:
        self._config = config
        self._reading: dict[str, TokenBucket] = {}
        self._accepting: dict[str, TokenBucket] = {}
        self._blocked_until: dict[str, Instant] = {}
        self._asked_at: dict[str, Instant] = {}
        self._raising = TokenBucket(RAISES_PER_S, RAISES_BURST, now)
        self.drops: dict[str, int] = {}

    def drop(self, cause: str) -> None:
        """Count a dropped input."""
        self.drops[cause] = self.drops.get(cause, 0) + 1

    def may_read(self, peer: str, now: Instant) -> bool:
        """Return whether the rate limit allows another frame from `peer`."""
        bucket = self._reading.get(peer)
        if bucket is None:
            bucket = self._reading[peer] = TokenBucket(self._config.frames_per_s, self._config.frames_burst, now)
        return bucket.take(now)

    def may_request(self, writer: str, now: Instant) -> bool:
        """Return whether to request a writer's missing updates, rather than wait for the previous request."""
        if self.is_blocked(writer, now) or now < self._asked_at.get(writer, now):
            return False
        self._asked_at[writer] = Instant(now + REQUEST_INTERVAL_S)
        return True

    def may_raise(self, now: Instant) -> bool:
        """Return whether the rate limit allows raising the local incarnation again."""
        return self._raising.take(now)

    def is_blocked(self, writer: str, now: Instant) -> bool:
        """Return whether the writer recently exceeded a limit."""
        return now < self._blocked_until.get(writer, now)

    def admit(
        self, state: WriterState, delta: Delta, others_bytes: int, writers: int, now: Instant
    ) -> WriterState | None:
        """Return the state after `delta`, or count a drop and return None if it exceeds a limit.

        `others_bytes` is the size of all writers except this one and the local node; `writers` is how many are stored.
        """
        config = self._config
        if self.is_blocked(state.writer, now):
            self.drop("refused")
            return None
        if state.version == 0 and writers > config.writers_max:
            self.drop("too_many_writers")
            return None
        bucket = self._accepting.get(state.writer)
        if bucket is None:
            bucket = self._accepting[state.writer] = TokenBucket(config.accept_per_s, config.accept_burst, now)
        if not bucket.take(now, max(1, len(delta.items))):
            self.drop("writer_rate")
            return None
        following = state.after(delta, now)
        if len(following.items) > config.writer_facts_max or following.bytes > config.writer_bytes_max:
            self._block(state.writer, "writer_full", now)
            return None
        if others_bytes + following.bytes > config.total_bytes_max:
            self._block(state.writer, "store_full", now)
            return None
        return following

    def forget_peer(self, peer: str) -> None:
        """Drop the state of a departed peer."""
        self._reading.pop(peer, None)

    def forget_writer(self, writer: str) -> None:
        """Drop the state of a deleted writer."""
        for table in (self._accepting, self._blocked_until, self._asked_at):
            table.pop(writer, None)

    def sweep(self, now: Instant) -> None:
        """Drop expired blocks and request timers."""
        for table in (self._blocked_until, self._asked_at):
            for writer in [writer for writer, until in table.items() if until <= now]:
                del table[writer]

    def _block(self, writer: str, cause: str, now: Instant) -> None:
        self.drop(cause)
        self._blocked_until[writer] = Instant(now + self._config.refusal_s)
