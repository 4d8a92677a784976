"""Keep a primary from serving data that was rolled back, as by the restore of a virtual machine's snapshot. No I/O.

A primary sends only WAL that it has flushed. If a standby has more, the primary has lost commits. It then stays
stopped, and a standby takes over.
"""

from typing import Final

from consensus.postgres.failover import Reports
from consensus.postgres.group import GroupPhase, PostgresGroup
from node.app_data.postgres.protocol import Contact, Observation
from orca.model.postgres import WalPosition

ANY_STANDBY_S: Final = 10.0
ALL_STANDBYS_S: Final = 3.0


class StartupCheck:
    """`required` is the most WAL that a standby is known to have from this primary."""

    def __init__(self) -> None:
        self.required: WalPosition | None = None
        self.is_behind = False
        self._stopped_at: float | None = None
        self._has_all = False
        self._has_any = False

    def update(self, group: PostgresGroup, seen: Observation, peers: Reports, now: float) -> None:
        """Take in an observation of the group's primary."""
        if seen.is_standby_data and group.phase is not GroupPhase.PROMOTING:
            self.is_behind = True  # it is from before the promotion
        if seen.position is not None and self.required is not None and not seen.is_standby_data:
            self.is_behind |= seen.position < self.required
        if seen.verified_wal is not None and seen.running is None:
            self.is_behind |= not seen.verified_wal[1]
        if seen.running is not None:
            self._stopped_at = None
        elif self._stopped_at is None:
            self._stopped_at = now
        if seen.contact is Contact.PENDING:
            return  # its result may be older than the standbys' reports
        reports = [peers[node] for copy, node in group.witnesses.items() if node in peers and peers[node].copy == copy]
        positions = [report.position for report in reports if report.position is not None]
        self._has_all, self._has_any = len(positions) == len(group.witnesses), bool(positions)
        for position in positions:
            if position.timeline == group.timeline and (self.required is None or position > self.required):
                self.required = position

    def needs_verification(self, seen: Observation) -> bool:
        """Return whether the WAL of the stopped server has yet to be compared with `required`."""
        if self.required is None or self.is_behind or seen.running is not None or seen.is_standby_data:
            return False
        return seen.verified_wal is None or seen.verified_wal[0] != self.required

    def allows_start(self, seen: Observation, now: float) -> bool:
        """Return whether the stopped server may start. It does not wait long for standbys, which may be gone."""
        if seen.is_standby_data:
            return not self.is_behind  # it was elected for its WAL
        waited_s = 0.0 if self._stopped_at is None else now - self._stopped_at
        has_waited = self._has_all or waited_s >= (ALL_STANDBYS_S if self._has_any else ANY_STANDBY_S)
        return has_waited and not self.is_behind and not self.needs_verification(seen)
