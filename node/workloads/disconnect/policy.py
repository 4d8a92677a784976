"""Decide which allocations a disconnected node must stop, and when. No I/O."""

from collections.abc import Mapping

from node.core.services.permit import Permit
from orca.model.ids import AllocationId
from orca.model.units import format_duration


class DisconnectPolicy:
    """Remembers stopped allocations, so that they stay stopped after contact resumes."""

    def __init__(self) -> None:
        self._over: dict[AllocationId, Permit] = {}

    def permits(
        self, stop_after_s: Mapping[AllocationId, float], age_s: float, *, has_heard: bool
    ) -> dict[AllocationId, Permit]:
        """Return permits for the allocations in `stop_after_s`, given the last contact `age_s` ago."""
        self._over = {name: permit for name, permit in self._over.items() if name in stop_after_s}
        found: dict[AllocationId, Permit] = {}
        for name, after_s in stop_after_s.items():
            if name not in self._over and age_s >= after_s:
                why = f"its node has had no contact with the Raft group for {format_duration(after_s)}"
                self._over[name] = Permit(is_over=True, why=why)
            waiting = (
                Permit() if has_heard else Permit(must_wait=True, why="waiting for its node to contact the Raft group")
            )
            found[name] = self._over.get(name, waiting)
        return found


def merge_permits(
    leases: Mapping[AllocationId, Permit], isolation: Mapping[AllocationId, Permit]
) -> Mapping[AllocationId, Permit]:
    """Merge both kinds of permits. Either can stop an allocation, and a lease implies Raft contact."""
    if not isolation:
        return leases
    return {**isolation, **{name: one for name, one in leases.items() if not _is_over(isolation.get(name))}}


def _is_over(permit: Permit | None) -> bool:
    return permit is not None and permit.is_over
