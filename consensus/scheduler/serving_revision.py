"""Keep the last complete revision serving while a rolling update cannot replace it.

An update that waits for a dependency, has failed, or has no healthy replica yet must not cost the service its failover.
The old revision is only ever replaced, though, never brought back: not after the user stopped it, not after it has
finished, and not on data that a newer revision may have converted. `rollout_pacing` has the one exception.
"""

from collections.abc import Callable, Sequence

import msgspec

from consensus.state.records.services import RevisionRecord, ServiceRecord
from orca.model.replicas.allocation import Allocation, DesiredStatus
from orca.model.services.views import RolloutState
from orca.model.units import WallMs


class Repair(msgspec.Struct, frozen=True, kw_only=True):
    """The `slots` that need a replica of the serving revision, and its replicas that others have replaced."""

    slots: tuple[int, ...] = ()
    stops: tuple[Allocation, ...] = ()
    is_moving: bool = False
    """Some of them are being replaced, so there may be more than the desired number."""
    wake_at_ms: WallMs | None = None


def serving_revision(record: ServiceRecord) -> RevisionRecord | None:
    """Return the revision that an unfinished update is to replace, if it is one that keeps running."""
    base = None if record.rollout.state is RolloutState.COMPLETED or not record.replicas else record.base
    if base is None or any(one.is_job or one.is_global for one in (base.spec, record.spec)):
        return None
    return base


def expected_slots(
    record: ServiceRecord, base: RevisionRecord, placed: Sequence[Allocation], *, is_whole: bool
) -> list[int]:
    """Return the slots in which `base` should run: those that no update has stopped, or all if it `is_whole`."""
    slots = {one.slot for one in placed if one.template == base.template and one.desired is DesiredStatus.RUNNING}
    if is_whole:
        unused = [slot for slot in range(base.spec.replicas) if slot not in slots]
        slots.update(unused[: max(0, base.spec.replicas - len(slots))])
    return sorted(slots - {one.slot for one in record.results if one.template == base.template})


def duplicates(ranked: Sequence[Allocation], is_enough: Callable[[Allocation], bool]) -> list[Allocation]:
    """Return the replicas in `ranked`, best first, whose slot has a better one that `is_enough` by itself."""
    best: dict[int, Allocation] = {}
    return [one for one in ranked if best.setdefault(one.slot, one) is not one and is_enough(best[one.slot])]
