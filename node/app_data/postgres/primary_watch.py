"""A standby's view of the primary. No I/O.

The primary's daemon commits every two seconds, so new WAL shows that all is well. Without that, the standby connects
as a client and commits itself. This needs neither the daemon nor the container engine of the primary's host.
"""

import math
from typing import Final

from node.app_data.postgres.protocol import Contact, Observation, PrimaryProbe
from orca.model.postgres import PrimaryState, WalPosition

QUIET_S: Final = 3.0
STALLED_S: Final = 1.5
STUCK_S: Final = 18.0
STARVED_S: Final = 16.0
STARVED_PROBES: Final = 6
"""Time alone is not enough, because a standby that was paused or cut off has missed WAL through its own fault."""
OVERDUE_S: Final = 6.0
PROBE_S_MIN: Final = 0.25
PROBE_S_MAX: Final = 2.0


class PrimaryWatch:
    """Follows the primary of one epoch."""

    def __init__(self, now: float) -> None:
        self.state = PrimaryState.UNKNOWN
        self.accepts_commits = False
        """The latest probe succeeded."""
        self.is_stream_stalled = False
        """A probe has just committed, but no WAL arrives. After an outage, TCP takes seconds to resend."""
        self.is_starved = False
        """Probes have reached the primary for a long time, and no WAL has followed."""
        self._fruitless_probes: list[float] = []
        self._created_at = self._alive_at = self._observed_at = self._received_at = now
        self._position: WalPosition | None = None
        self._probe: PrimaryProbe | None = None
        self._probed_at = -math.inf
        self._waiting_since: float | None = None
        self._doubted_since: float | None = None

    def update(self, seen: Observation, now: float, *, is_away: bool) -> bool:
        """Take in an observation, and return whether to probe now. `is_away`: the primary's daemon is silent."""
        is_streaming = seen.server is not None and seen.server.is_streaming
        if seen.position is not None:
            if is_streaming and seen.position != self._position:
                self._note_life(self._observed_at)
                self._received_at = now
            if seen.position != self._position:
                self.is_starved = False
                self._fruitless_probes = []
            self._position, self._observed_at = seen.position, now
        self.is_stream_stalled = False
        if (probe := seen.primary_probe) is not None and probe != self._probe and probe.started_at >= self._created_at:
            self._note_probe(probe, is_streaming=is_streaming)
            self._note_starvation(seen, probe)
            is_silent = seen.contact is Contact.RESPONDS and now - self._received_at >= STALLED_S
            if self.accepts_commits and is_streaming and is_silent:
                self.is_stream_stalled, self._received_at = True, now + STUCK_S  # a slow disk must not repeat this
        if self._waiting_since is not None and now - self._waiting_since >= STUCK_S:
            self.state = PrimaryState.STUCK
        is_quiet = self._observed_at - self._alive_at >= QUIET_S
        has_lost_stream = not is_streaming and seen.contact is not Contact.PENDING
        if not (is_away or is_quiet or has_lost_stream or self.state is not PrimaryState.WORKS):
            self._doubted_since = None
            return False
        if self._doubted_since is None:
            self._doubted_since = now
        if now - self._probed_at < (self.interval_s(now) if self._waiting_since is None else OVERDUE_S):
            return False
        self._probed_at = now
        if self._waiting_since is None and self.state is not PrimaryState.UNREACHABLE:
            self._waiting_since = now
        return True

    def interval_s(self, now: float) -> float:
        """Return the time between probes. It is short while a failover may be decided or called off."""
        if self._doubted_since is None or self.state is not PrimaryState.UNREACHABLE:
            return PROBE_S_MAX if self._doubted_since is None else 1.0
        return PROBE_S_MIN if now - self._doubted_since < 10 else PROBE_S_MAX

    def _note_starvation(self, seen: Observation, probe: PrimaryProbe) -> None:
        """A probe's commit waits for no standby, so it succeeds even while those of all other clients hang."""
        expects_wal = seen.contact is Contact.RESPONDS and bool(seen.settings.upstream)
        if self.is_starved or not expects_wal or probe.contact not in {Contact.RESPONDS, Contact.REJECTS}:
            return
        # A primary that rejects Orca may just have nothing to send.
        if probe.contact is Contact.REJECTS and seen.server is not None and seen.server.is_streaming:
            return

        probes = self._fruitless_probes
        probes.append(probe.started_at)
        self.is_starved = len(probes) >= STARVED_PROBES and probes[-1] - probes[0] >= STARVED_S

    def _note_life(self, at: float) -> None:
        has_failed_since = self._probe is not None and not self.accepts_commits and self._probe.started_at > at
        self._alive_at, self._waiting_since = max(self._alive_at, at), None
        if not (has_failed_since and self.state is PrimaryState.UNREACHABLE):
            self.state = PrimaryState.WORKS

    def _note_probe(self, probe: PrimaryProbe, *, is_streaming: bool) -> None:
        self._probe, self.accepts_commits = probe, probe.contact is Contact.RESPONDS
        if probe.contact is Contact.REJECTS and self.state is PrimaryState.STUCK:
            return  # the clients that wait have used up its connections
        # A server that rejects the probe is only known to be the primary while it streams.
        if self.accepts_commits or (probe.contact is Contact.REJECTS and is_streaming):
            self._alive_at, self._waiting_since = max(self._alive_at, probe.started_at), None
            self.state = PrimaryState.WORKS
        elif probe.contact is not Contact.PENDING and probe.started_at > self._alive_at:
            self.state, self._waiting_since = PrimaryState.UNREACHABLE, None
