"""Track how stale this node's view of the committed state may be. No I/O."""

from orca.model.units import Instant


class Freshness:
    """The latest time at which this node is known to have been up to date."""

    def __init__(self, now: Instant) -> None:
        self._current_at = now
        self.has_heard = False
        """Whether any source has confirmed that since startup."""

    def heard(self, now: Instant, age_s: float = 0.0) -> None:
        """Record that this node has caught up with a source that was current `age_s` ago."""
        self._current_at = max(self._current_at, Instant(now - age_s))
        self.has_heard = True

    def age_s(self, now: Instant) -> float:
        """Return the seconds since this node was last known to be up to date."""
        return max(0.0, now - self._current_at)
