"""The monotonic clock of a simulated host, with drift and an arbitrary origin."""

from orca.model.units import Instant


class DriftingClock:
    """Maps world time to local time: `local = start + rate * (world - since)`."""

    def __init__(self) -> None:
        self.rate = 1.0
        self._since = 0.0
        self._start = 0.0

    def set(self, now: float, *, rate: float, start: float | None = None) -> None:
        """Run at `rate` from `now` on. Pass `start` to reset the reading after a reboot."""
        self._start = self.local(now) if start is None else start
        self._since, self.rate = now, rate

    def local(self, now: float) -> Instant:
        """Convert world time to local time."""
        return Instant(self._start + self.rate * (now - self._since))

    def world(self, local: float) -> float:
        """Convert local time to world time."""
        return self._since + (local - self._start) / self.rate
