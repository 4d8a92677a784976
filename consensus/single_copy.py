"""Decide whether an owner may confirm writes that no standby has. No I/O."""

from orca.model.failover.settings import FailoverSpec
from orca.model.postgres import PostgresSpec, Priority
from orca.model.units import WallMs


def may_go_alone(settings: FailoverSpec | PostgresSpec, alone_since_ms: WallMs | None, *, has_witness: bool) -> bool:
    """Return whether writes go on without a standby. `has_witness` means that one stands in for a third server.

    An owner that went alone beside a witness may stay so until it has a second copy again. Otherwise the server that
    is added to replace the lost one would stop all writes for as long as its first copy takes.
    """
    if settings.prefer is Priority.AVAILABILITY:
        return True
    return not settings.is_strict and (has_witness or alone_since_ms is not None)
