"""Let a rolling update go on while new replicas are in their first second, and undo that if one of them crashes.

A new replica is *on probation* until its node confirms that it has run for `PROBATION_S`. It is not healthy until then,
so the rollout cannot complete. It may already replace an old replica, though, once there is evidence that the revision
works: another replica is healthy, or its own probe has passed. The last old replica always waits for a healthy one.

If a replica exits on probation, only healthy ones count from then on, and the old revision gets back the replicas that
it gave up early. All of this follows from the statuses, so a new leader continues where the last one stopped.
"""

from collections.abc import Sequence
from typing import Final

from consensus.scheduler.job_results import Statuses
from consensus.scheduler.serving_revision import Repair
from consensus.state.records.services import RevisionRecord, ServiceRecord
from orca.model.replicas.allocation import Allocation, AllocationStatus, Phase
from orca.model.services.views import RolloutState
from orca.model.spec.service import RuntimeKind, ServiceSpec

PROBATION_S: Final = 1.0
"""A process that exits immediately (wrong command, missing variable) does so well within this time."""


def is_probed(spec: ServiceSpec) -> bool:
    """Return whether a replica has to pass a probe before it is ready."""
    has_test = spec.healthcheck is not None and bool(spec.healthcheck.command)  # the image may have none
    return has_test or spec.startup is not None or spec.readiness is not None


def needs_probation(record: ServiceRecord, allocation: Allocation) -> bool:
    """Return whether a replica starts on probation. One with a probe does only as a container in an update."""
    spec = record.spec
    if spec.is_job or allocation.template != record.current.template or record.rollout.state is RolloutState.COMPLETED:
        return False
    return not is_probed(spec) or (
        record.base is not None and spec.runtime is RuntimeKind.DOCKER and not spec.is_global
    )


def early_replacements(
    record: ServiceRecord, new: Sequence[Allocation], statuses: Statuses, healthy: int, *, can_restore: bool
) -> int:
    """Return how many of the `new` replicas on probation may replace an old one already."""
    spec = record.spec
    if spec.deploy.min_healthy_time_s or any(_has_crashed(statuses.get(one.id)) for one in new):
        return 0
    promising = sum(is_promising(statuses.get(one.id)) for one in new)
    if is_probed(spec):
        return promising
    return min(promising, max(2, record.replicas // 2)) if healthy and can_restore else 0


def restore_replaced(
    record: ServiceRecord,
    base: RevisionRecord,
    statuses: Statuses,
    *,
    unhealthy: Sequence[Allocation],
    old: Sequence[Allocation],
    healthy: int,
    surge: int,
) -> Repair:
    """After a crash on probation, bring `base` back to strength, in place of `unhealthy` new replicas over `surge`."""
    crashed = [one for one in unhealthy if _has_crashed(statuses.get(one.id))]
    if not crashed or not (healthy or old):
        return Repair()
    starting = [one for one in unhealthy if one not in crashed and _is_starting(statuses.get(one.id))]
    idle = [*crashed, *starting]  # the first one stays, and either recovers or fails the rollout
    total = len(old) + healthy + len(unhealthy)
    wanted = min(base.spec.replicas, record.replicas - record.spec.deploy.max_unavailable)
    lacking = wanted - (total - len(idle))
    if lacking <= 0:
        return Repair()
    taken = {one.slot for one in old}
    free = [slot for slot in range(record.replicas) if slot not in taken]
    excess = total + lacking - record.replicas - surge
    return Repair(slots=tuple(free[:lacking]), stops=tuple(idle[len(idle) - excess :]))


def is_promising(status: AllocationStatus | None) -> bool:
    """Return whether a replica is ready and on probation in its first run."""
    if status is None or status.is_unknown:
        return False
    return status.is_on_probation and status.is_ready and not status.restarts


def _is_starting(status: AllocationStatus | None) -> bool:
    """One without a status, or a pending one, may be serving while its daemon restarts."""
    return status is not None and status.phase is not Phase.PENDING and status.ready_since_ms is None


def _has_crashed(status: AllocationStatus | None) -> bool:
    return status is not None and status.is_on_probation and (status.restarts > 0 or status.phase is Phase.FAILED)
