"""A host whose clocks a test controls, with the node's clock on top."""

from node.core.clock.node_clock import NodeClock

MINUTE, HOUR, DAY = 60_000, 3_600_000, 86_400_000
YEAR = 365 * DAY


class Host:
    """Its wall clock is `error_ms` ahead of `true_ms`."""

    def __init__(self, true_ms=1_700_000_000_000, error_ms=0):
        self.true_ms = true_ms
        self.error_ms = error_ms
        self._booted_ms = true_ms - DAY
        self.clock = NodeClock(self)

    def now(self):
        return self.boot_ms() / 1000

    def wall(self):
        return self.true_ms + self.error_ms

    def boot_ms(self):
        return self.true_ms - self._booted_ms

    def boot_id(self):
        return str(self._booted_ms)

    @property
    def node_error_ms(self):
        return self.clock.wall() - self.true_ms

    def run(self, duration_ms, error_ms):
        self.error_ms = error_ms
        self.clock.check()
        for _ in range(duration_ms // MINUTE):
            self.true_ms += MINUTE
            self.clock.check()

    def restart(self, off_ms=0):
        """Restart the daemon, or with `off_ms` the whole host."""
        stored = self.clock.encode()
        if off_ms:
            self.true_ms += off_ms
            self._booted_ms = self.true_ms
        self.clock = NodeClock(self, stored)
