"""Restart replicas in their own containers; `consensus.state.queries.kept_containers` has the steps. No I/O.

One container cannot run twice, so such a replica always stops first, and its slot stays empty until it can start again.
"""

from collections.abc import Iterable
from typing import Final

import msgspec

from consensus.scheduler.context import SchedulingContext
from consensus.scheduler.placement.feasible import AllowedNodes, check_availability, check_node
from consensus.state.cluster import ServiceRecord
from consensus.state.queries.kept_containers import keepable_replicas, kept_containers
from consensus.state.records.services import RevisionRecord, container_key
from orca.model.replicas.allocation import Allocation, DesiredStatus
from orca.model.spec.service import ServiceSpec
from orca.model.units import WallMs, is_in_future

WITHDRAWAL_MS: Final = 10_000
"""A node that takes longer to withdraw a status gets a new ID instead, and moves the files into a new container."""


class Restarts(msgspec.Struct, frozen=True, kw_only=True):
    """The replicas of a service whose containers will start again.

    Those in `running` have yet to be told to stop. Those in `stopping` cannot start yet, at most until `wake_at_ms`.
    `blocked` is why none may stop now.
    """

    running: tuple[Allocation, ...] = ()
    stopping: tuple[Allocation, ...] = ()
    wake_at_ms: WallMs | None = None
    blocked: str = ""

    @property
    def slots(self) -> set[int]:
        """The slots in which nothing may be placed yet."""
        return {replica.slot for replica in (*self.running, *self.stopping)}


def find_restarts(situation: SchedulingContext, record: ServiceRecord, replaced: Iterable[Allocation]) -> Restarts:
    """Return the restarts of a service. `replaced` are its replicas that stop, or are outdated, without moving."""
    replicas = keepable_replicas(situation.state, record, replaced)
    running = [replica for replica in replicas if replica.desired is DesiredStatus.RUNNING]
    stopping = [replica for replica in replicas if replica.desired is DesiredStatus.STOPPED]

    # While the status of the last run is known, the next run would seem to have ended at once.
    deadlines = []
    for kept in kept_containers(situation.state, record):
        deadline_ms = WallMs(kept.at_ms + WITHDRAWAL_MS)
        is_in_time = situation.now_ms < deadline_ms and not is_in_future(kept.at_ms, situation.now_ms)
        if is_in_time and kept.replica.node in situation.places.sites and _has_status(situation, kept.replica):
            stopping.append(kept.replica)
            deadlines.append(deadline_ms)

    reasons = (_why_it_could_not_start(situation, record, replica) for replica in running)
    return Restarts(
        running=tuple(running),
        stopping=tuple(stopping),
        wake_at_ms=min(deadlines, default=None),
        blocked=next(filter(None, reasons), ""),
    )


def _has_status(situation: SchedulingContext, replica: Allocation) -> bool:
    return replica.id in situation.observed.statuses


def _why_it_could_not_start(situation: SchedulingContext, record: ServiceRecord, replica: Allocation) -> str:
    """Return why stopping `replica` now would leave it down, or an empty string."""
    site = situation.places.sites.get(replica.node)
    refusal = None if site is None else check_availability(record.spec, site)
    if site is None or refusal is None or situation.may_go(record, replica):
        return ""
    return f"{site.facts.name} {refusal.reason}"


def containers_to_start(
    situation: SchedulingContext, record: ServiceRecord, revision: RevisionRecord
) -> dict[int, Allocation]:
    """Return the last replica of each slot whose kept container suits `revision`."""
    replicas = (kept.replica for kept in kept_containers(situation.state, record))
    key = container_key(revision.template)
    return {replica.slot: replica for replica in replicas if container_key(replica.template) == key}


def bounds_of_container(
    situation: SchedulingContext, spec: ServiceSpec, kept: Allocation, bounds: AllowedNodes | None
) -> AllowedNodes | None:
    """Narrow `bounds` to the node of a kept container, if that can run it. A cordon keeps out only new containers."""
    site = situation.places.sites.get(kept.node)
    if site is None or (bounds is not None and kept.node not in bounds.nodes):
        return bounds
    own_node = AllowedNodes(frozenset({kept.node}), "does not have its container", ignores_cordon=not site.is_draining)
    refusal = check_node(spec, site, situation.places.fleet.usage(site.id), own_node)
    return own_node if refusal is None else bounds


def with_kept_id(situation: SchedulingContext, spec: ServiceSpec, placed: Allocation, kept: Allocation) -> Allocation:
    """Return `placed` with the ID under which it starts the container of `kept`, if it can."""
    # A container's devices and fencing token are fixed when it is created.
    is_suitable = placed.node == kept.node and placed.gpus == kept.gpus and spec.singleton is None
    if not is_suitable or _has_status(situation, kept):
        return placed
    return msgspec.structs.replace(placed, id=kept.id)
