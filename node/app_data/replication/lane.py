"""What the owner knows about one standby. No I/O; shared with the simulator."""

import math
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from node.app_data.replication.pace import Pace
from orca.model.failover.reports import SnapshotId
from orca.model.units import WallMs

STILL_S: Final = 5.0
"""An offer stands still after this time without progress."""
OFFER_LATE_S: Final = 3.0
"""With little data, an offer is late after this time (`pace`). Clients wait for it."""
STREAM_BYTES_PER_S: Final = 64 * 2**10
"""An offer may take longer while it moves this much. A stream is small for its cost if it has many files."""


class Round(NamedTuple):
    """`snapshot` has everything that was written before `data_at_ms`, and before ticket number `tickets` was taken.

    It has nothing from after `taken_at_ms`, which is None unless it belongs in a history.
    """

    tickets: int
    snapshot: SnapshotId
    data_at_ms: WallMs
    taken_at_ms: WallMs | None = None


@dataclass(kw_only=True)
class Lane:
    """The owner's knowledge of one standby."""

    holdings: tuple[SnapshotId, ...] = ()
    requested: tuple[SnapshotId, ...] = ()
    """The snapshot whose data it has asked for. It may have stored that without its response arriving."""
    acknowledged: Round | None = None
    stored: Round | None = None
    """The last acknowledged round whose snapshot it has stored, and not only in its journal."""
    sending: Round | None = None
    may_journal: bool = False
    """Whether the journal is enough for the round that is being sent."""
    is_journal_open: bool = False
    has_applied_increment: bool = False
    """Whether it has stored this owner's last stream on top of a parent, which shows that a replay would work."""
    comparing: SnapshotId | None = None
    offered_at: float = -math.inf
    lease_until: float = -math.inf
    needs_renewal: bool = False
    heard_at: float = -math.inf
    progress_at: float = -math.inf
    """When it last took a part of a stream."""
    is_delivered: bool = False
    """Whether it has taken the whole stream of the last offer. Its own node notices if storing that hangs."""
    retry_at: float = -math.inf
    failures: int = 0
    failure: str = ""
    lacks_since_ms: WallMs | None = None
    """When the live data was last known to equal the standby's; None while it has the latest snapshot."""
    verified_at_ms: WallMs | None = None
    pace: Pace = field(default_factory=lambda: Pace(OFFER_LATE_S, STREAM_BYTES_PER_S))
    has_sent_data: bool = False
    """Whether the last offer had increments or a stream."""

    @property
    def has_journal(self) -> bool:
        """Whether it may confirm writes from its journal."""
        return self.is_journal_open and self.has_applied_increment

    def is_stuck(self, now: float) -> bool:
        """Return whether its offers fail, stand still or are slow. A retry proves itself by succeeding or going on."""
        if self.pace.is_slow(now):
            return True
        if self.sending is None or now - self.offered_at < STILL_S:
            return self.failures > 0
        return not self.is_delivered and now - self.progress_at >= STILL_S

    def on_data_sent(self, size_bytes: int) -> None:
        """Record that the present offer has taken some data to it."""
        self.has_sent_data = True
        self.pace.on_data(size_bytes)

    def acknowledge(self, offered: Round, lease_s: float) -> None:
        """Record that it has the snapshot of the last offer, and the lease that it has granted with its response."""
        # The previous lease may have covered later rounds while the offer was on its way.
        known = self.acknowledged
        if known is None or known.snapshot != offered.snapshot or known.tickets <= offered.tickets:
            self.acknowledged = offered
        self.lease_until = self.offered_at + lease_s  # the response may have been delayed for any time

    def on_stream_answered(self, parent: SnapshotId | None) -> None:
        """Record that `Shipping.on_inventory` has had the response to a stream, which built on `parent`."""
        self.has_applied_increment = parent is not None and not self.failures

    def has_stored(self, wanted: Round) -> bool:
        """Return whether it has stored the snapshot of a round, or a later one."""
        return self.stored is not None and self.stored.snapshot >= wanted.snapshot
