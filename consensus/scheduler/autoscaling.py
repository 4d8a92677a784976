"""Compute the replica count that a service needs for its load. No I/O.

As in the Kubernetes Horizontal Pod Autoscaler, the count is the total load divided by the target per replica. Metrics
are noisy and replicas take time to start, so four rules damp it:

- Nothing changes within `TOLERANCE` of the target.
- It scales up only if every sample within `UP_S` recommends more, and then to the lowest recommendation.
- It scales down only if no sample within `DOWN_S` recommends the current count. A manually set count is treated as a
  sample, as is the count that a new leader finds.
- One step at most doubles the count (or adds `STEP_MIN`) or halves it; the scale-down window then restarts.

A replica without metrics counts as idle when scaling up and as on target when scaling down, so neither a starting
replica nor an unresponsive node causes unnecessary scaling.
"""

import math
from collections import deque
from collections.abc import Collection, Sequence
from typing import Final

import msgspec

from consensus.state.cluster import ClusterState
from consensus.state.commands import Autoscale
from consensus.state.handlers.quotas import quota_violation
from consensus.state.handlers.results_and_validation import TEXT_MAX
from consensus.state.records.services import ServiceRecord
from orca.model.ids import ServiceId
from orca.model.spec.scaling import ScaleSpec
from orca.model.units import Instant, WallMs, format_duration

TOLERANCE: Final = 0.1
UP_S: Final = 30.0
DOWN_S: Final = 300.0
STEP_MIN: Final = 4


class Load(msgspec.Struct, frozen=True, kw_only=True):
    """The total load of `measured` replicas, in multiples of the per-replica target; `what` describes it."""

    what: str
    total: float
    measured: int


class Recommendation(msgspec.Struct, frozen=True, kw_only=True):
    """`replicas` is the count to set now, and `wanted` the count that the metrics call for, ignoring limits.

    `peak` is the highest recent recommendation.
    """

    replicas: int
    wanted: int
    peak: int
    reason: str


class _Sample(msgspec.Struct, frozen=True):
    at: Instant
    replicas: int


class Scaler:
    """Keeps recent recommendations for each service."""

    def __init__(self) -> None:
        self._samples: dict[ServiceId, deque[_Sample]] = {}
        self._present: dict[ServiceId, int] = {}

    def retain(self, services: Collection[ServiceId]) -> None:
        """Drop the history of every service not in `services`."""
        for one in [one for one in self._samples if one not in services]:
            del self._samples[one], self._present[one]

    def step(
        self, service: ServiceId, scale: ScaleSpec, present: int, loads: Sequence[Load], now: Instant
    ) -> Recommendation:
        """Return the recommendation for `service`, whose desired count is currently `present`."""
        asked = self._samples.setdefault(service, deque())
        if self._present.get(service) != present:  # changed externally, or this is the first sample
            asked.append(_Sample(now, present))
        needed, reason = present, "no metrics are available"
        if loads:
            needed, reason = max(((_needed(one, present), one.what) for one in loads), key=lambda one: one[0])
        asked.append(_Sample(now, needed))
        while asked[0].at < now - DOWN_S:
            asked.popleft()
        up = min(one.replicas for one in asked if one.at > now - UP_S)
        down = max(one.replicas for one in asked)
        wanted = up if up > present else min(present, down)
        most, least = max(2 * present, present + STEP_MIN), present // 2
        replicas = max(scale.copies_min, min(scale.copies_max, max(least, min(most, wanted))))
        if replicas < present:
            asked.append(_Sample(now, replicas))  # restarts the scale-down window
        self._present[service] = replicas
        return Recommendation(replicas=replicas, wanted=wanted, peak=down, reason=reason)


def _needed(load: Load, present: int) -> int:
    unknown = max(0, present - load.measured)
    if load.total > present * (1 + TOLERANCE):
        return math.ceil(load.total)
    if load.measured and load.total + unknown < present * (1 - TOLERANCE):
        return max(1, math.ceil(load.total + unknown))
    return present


def scaling_command(
    state: ClusterState, record: ServiceRecord, wish: Recommendation, blocked: str, now_ms: WallMs
) -> Autoscale | None:
    """Return the command for `wish`, capped by limits, quota and capacity, or None if nothing changes.

    `blocked` is the reason that existing replicas of `record` are already waiting for a node, if any.
    """
    scale, present, replicas, limit = record.spec.scale, record.spec.replicas, wish.replicas, ""
    assert scale is not None, "service has no autoscaling spec"
    if wish.wanted > scale.copies_max:
        limit = f"[service.scale] allows at most {scale.copies_max}"
    if replicas > present and blocked:
        replicas, limit = present, blocked
    elif replicas > present and (refused := _quota_error(state, record, replicas)):
        replicas, limit = _max_within_quota(state, record, present, replicas), refused
    was_limited = record.scaling is not None and bool(record.scaling.limit)
    if was_limited and not limit and wish.peak > replicas:
        limit = record.scaling.limit if record.scaling is not None else ""  # cleared only after a quiet window
    if replicas == present and was_limited == bool(limit):
        return None
    return Autoscale(
        at_ms=now_ms,
        service=record.id,
        before=present,
        replicas=replicas,
        wanted=max(replicas, wish.wanted),
        reason=wish.reason,
        limit=limit[:TEXT_MAX],
        was_limited=was_limited,
    )


def explain_scaling(record: ServiceRecord, now_ms: WallMs) -> tuple[str, ...]:
    """Return sentences that explain the replica count of `record`; empty if the count is fixed."""
    scale, last = record.spec.scale, record.scaling
    if scale is None:
        return ()
    found = [f"autoscales between {scale.copies_min} and {scale.copies_max} replicas"]
    if last is None:
        return (*found, f"still at its initial count of {record.spec.replicas}")
    ago = format_duration((now_ms - last.at_ms) // 1000)
    who = f"set by {last.actor}" if last.actor else last.reason
    found.append(f"at {record.spec.replicas} for {ago}: {who}")
    return (*found, f"needs {last.wanted}, but is limited: {last.limit}") if last.limit else tuple(found)


def _quota_error(state: ClusterState, record: ServiceRecord, replicas: int) -> str:
    return quota_violation(state, {record.id: msgspec.structs.replace(record.spec, replicas=replicas)})


def _max_within_quota(state: ClusterState, record: ServiceRecord, fits: int, refused: int) -> int:
    """Return the highest count that the quota allows, at least `fits` and below `refused`."""
    while refused - fits > 1:
        middle = (fits + refused) // 2
        if _quota_error(state, record, middle):
            refused = middle
        else:
            fits = middle
    return fits
