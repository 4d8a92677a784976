"""The record of a lease."""

from consensus.state.records.base import Record
from orca.model.ids import LeaseEpoch, LeaseName, NodeId


class LeaseRecord(Record, frozen=True, kw_only=True):
    """A granted lease. Its times are on the lease clock, not wall time."""

    name: LeaseName
    epoch: LeaseEpoch
    node: NodeId
    holder: str
    ttl_ms: int
    renewed_clock_ms: int

    @property
    def expires_clock_ms(self) -> int:
        """The lease clock time from which it may be expired."""
        return self.renewed_clock_ms + self.ttl_ms
