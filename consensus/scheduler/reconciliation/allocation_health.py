"""Interpret the status of an allocation: ready, healthy or finished."""

import math

from consensus.scheduler.context import SchedulingContext
from consensus.scheduler.job_results import is_final
from consensus.scheduler.reconciliation.rollout_pacing import PROBATION_S, is_probed
from consensus.state.cluster import ServiceRecord
from orca.model.replicas.allocation import TERMINAL_PHASES, Allocation, AllocationStatus, Phase
from orca.model.spec.job_derivation import is_healthy_on_completion
from orca.model.spec.service import ServiceSpec
from orca.model.units import WallMs, is_in_future


def healthy_after_ms(spec: ServiceSpec) -> int:
    """Return how long an allocation must be ready before it counts as healthy."""
    seconds = max(spec.deploy.min_healthy_time_s, 0.0 if is_probed(spec) else PROBATION_S)
    return math.ceil(seconds * 1000)


def is_healthy(status: AllocationStatus | None, spec: ServiceSpec, now_ms: WallMs) -> bool:
    """Return whether an allocation has been ready for long enough or, for a job, has completed."""
    if status is None:
        return False
    if status.phase is Phase.COMPLETED:
        return spec.may_complete
    if is_healthy_on_completion(spec) or not is_ready(status) or status.ready_since_ms is None:
        return False
    has_lasted = now_ms - status.ready_since_ms >= healthy_after_ms(spec) or is_in_future(status.ready_since_ms, now_ms)
    return has_lasted and not status.is_on_probation


def has_finished(status: AllocationStatus | None, spec: ServiceSpec) -> bool:
    """Return whether a replica of a service that may finish has exited for good, so that nothing replaces it."""
    return status is not None and spec.restart.may_finish and is_final(status.phase, spec)


def is_spent(status: AllocationStatus | None, spec: ServiceSpec) -> bool:
    """Return whether an allocation has ended although `spec` wants it to run."""
    return not spec.is_job and is_terminal(status) and not has_finished(status, spec)


def is_ready(status: AllocationStatus | None) -> bool:
    """Return whether an allocation is known to accept requests."""
    return status is not None and status.is_ready and not status.is_unknown


def was_ever_ready(status: AllocationStatus | None) -> bool:
    """Return whether an allocation is known to have been ready."""
    return status is not None and (status.ready_since_ms is not None or status.phase is Phase.COMPLETED)


def never_served(status: AllocationStatus | None) -> bool:
    """Return whether an allocation is known never to have been ready.

    An unknown or `pending` status does not qualify: serving allocations look like that just after their node restarts.
    """
    return status is not None and status.phase is not Phase.PENDING and not was_ever_ready(status)


def is_terminal(status: AllocationStatus | None) -> bool:
    """Return whether an allocation is known to have ended."""
    return status is not None and status.phase in TERMINAL_PHASES


def next_healthy_at(
    situation: SchedulingContext, record: ServiceRecord, kept: list[Allocation], spec: ServiceSpec | None = None
) -> WallMs | None:
    """Return when the next ready allocation becomes healthy. `spec` is that of `kept`, by default the latest."""
    spec = spec or record.spec
    if is_healthy_on_completion(spec):
        return None
    needed_ms = healthy_after_ms(spec)
    pending = [
        WallMs(status.ready_since_ms + needed_ms)
        for one in kept
        if (status := situation.statuses.get(one.id)) is not None
        and status.is_ready
        and status.ready_since_ms is not None
    ]
    return min((at for at in pending if at > situation.now_ms), default=None)
