"""Keep a primary from serving data that was rolled back, as by the restore of a virtual machine's snapshot. No I/O.

A primary sends only WAL that it has flushed. If a standby has more, the primary has lost commits. It then stays
stopped, and a standby takes over. If no standby reports, the primary does not decide alone: it stays stopped until
the cluster has set their copies aside, so that a late standby is never overwritten with older data.
"""

from typing import Final

from consensus.postgres.failover import Reports
from consensus.postgres.group import GroupPhase, PostgresGroup
from node.app_data.postgres.protocol import Contact, Observation
from orca.model.postgres import MemberFault, PostgresReport, PostgresRole, WalPosition

ALL_STANDBYS_S: Final = 3.0
"""The wait for the other standbys once one has reported."""
POSITION_S: Final = 10.0
"""The wait for standbys that respond without a position."""
ABSENT_STANDBYS_S: Final = 60.0
"""The wait before the cluster is asked to give up the standbys. Hosts that boot together rarely differ by more."""


class StartupCheck:
    """`required` is the most WAL that a standby is known to have from this primary."""

    def __init__(self) -> None:
        self.required: WalPosition | None = None
        self.is_behind = False
        self._stopped_at: float | None = None
        self._current_at: float | None = None
        self._has_all = False
        self._has_any = False
        self._is_one_starting = False
        self._have_all_responded = False

    def update(self, group: PostgresGroup, seen: Observation, peers: Reports, now: float, is_current: bool) -> None:
        """Take in an observation of the group's primary. `is_current` means that its node has reached the cluster."""
        if is_current and self._current_at is None:
            self._current_at = now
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
        reports = [
            peers[node] for data_id, node in group.guarantors.items() if node in peers and peers[node].copy == data_id
        ]
        positions = [report.position for report in reports if report.position is not None]
        self._has_all, self._has_any = len(positions) == len(group.guarantors), bool(positions)
        self._is_one_starting = any(report.role is PostgresRole.STARTING for report in reports)
        self._have_all_responded = all(
            _has_responded(peers.get(node), data_id) for data_id, node in group.guarantors.items()
        )
        for position in positions:
            if position.timeline == group.timeline and (self.required is None or position > self.required):
                self.required = position

    def needs_verification(self, seen: Observation) -> bool:
        """Return whether the WAL of the stopped server has yet to be compared with `required`."""
        if self.required is None or self.is_behind or seen.running is not None or seen.is_standby_data:
            return False
        return seen.verified_wal is None or seen.verified_wal[0] != self.required

    def allows_start(self, seen: Observation, now: float) -> bool:
        """Return whether the stopped server may start."""
        if seen.is_standby_data:
            return not self.is_behind  # it was elected for its WAL
        return self._has_waited(now) and not self.is_behind and not self.needs_verification(seen)

    def lacks_standbys(self, seen: Observation, now: float) -> bool:
        """Return whether the stopped server has waited in vain for its standbys."""
        if seen.is_standby_data or self.is_behind or self._is_one_starting or self._has_waited(now):
            return False
        return not self._has_any and self._connected_wait_s(now) >= ABSENT_STANDBYS_S

    def _has_waited(self, now: float) -> bool:
        if self._has_any:
            return self._has_all or (self._stopped_at is not None and now - self._stopped_at >= ALL_STANDBYS_S)
        if self._has_all:
            return True  # it has no standbys
        return self._have_all_responded and self._connected_wait_s(now) >= POSITION_S

    def _connected_wait_s(self, now: float) -> float:
        """Return how long the server has been stopped while its node could have heard from the others."""
        if self._stopped_at is None or self._current_at is None:
            return 0.0
        return now - max(self._stopped_at, self._current_at)


def _has_responded(report: PostgresReport | None, data_id: str) -> bool:
    """Return whether waiting is pointless: the standby has lost `copy`, or its release reports no position."""
    if report is None or report.role is PostgresRole.UNKNOWN or report.fault is not MemberFault.NONE:
        return False
    return report.copy != data_id or report.role is PostgresRole.STANDBY
