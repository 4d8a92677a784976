"""Find the nodes that lack the room for a project's services, so that the scheduler chooses others."""

from collections.abc import Iterable

from consensus.scheduler.context import SchedulingContext
from consensus.scheduler.failover.volumes import FailoverProject
from consensus.scheduler.placement.architecture import architecture_mismatch
from consensus.scheduler.placement.feasible import cpu_limit_mismatch
from consensus.scheduler.placement.node_snapshot import NodeSnapshot
from consensus.state.cluster import ServiceRecord
from consensus.state.records.failover import FailoverGroup
from orca.model.ids import NodeId
from orca.model.replicas.allocation import DesiredStatus
from orca.model.units import format_bytes, format_cpu


def shortages(
    situation: SchedulingContext, project: FailoverProject, group: FailoverGroup, nodes: Iterable[NodeId]
) -> dict[NodeId, str]:
    """Return what each of the live `nodes` lacks to be the owner. Those that lack nothing are omitted."""
    records = [situation.state.services[spec.id] for spec in project.users(group.claimed_ids)]
    # A finished job reserves nothing, and does not run again after a takeover.
    records = [record for record in records if record.replicas and not (record.spec.is_job or record.results)]

    found = {}
    for node in nodes:
        site = situation.places.sites.get(node)
        if site is None or (node == group.owner and all(_is_placed(situation, record) for record in records)):
            continue
        if reason := _lack_of_room(situation, records, site) or _wrong_hardware(records, site):
            found[node] = reason
    return found


def _is_placed(situation: SchedulingContext, record: ServiceRecord) -> bool:
    placed = sum(allocation.desired is DesiredStatus.RUNNING for allocation in situation.allocations[record.id])
    return placed >= record.replicas


def _lack_of_room(situation: SchedulingContext, records: list[ServiceRecord], site: NodeSnapshot) -> str:
    usage = situation.places.fleet.usage(site.id)
    needed_cpu = 0
    needed_memory = 0
    for record in records:
        missing = max(0, record.replicas - usage.replicas_by_service.get(record.id, 0))
        needed_cpu += missing * record.spec.resources.reservation.cpu_milli
        needed_memory += missing * record.spec.resources.reservation.memory_bytes

    free_memory = max(0, site.facts.memory_bytes - usage.memory_bytes)
    if needed_memory > free_memory:
        return f"has {format_bytes(free_memory)} of memory left, and the services need {format_bytes(needed_memory)}"
    free_cpu = max(0, site.facts.cpu_milli - usage.cpu_milli)
    if needed_cpu > free_cpu:
        return f"has {format_cpu(free_cpu)} cpu left, and the services need {format_cpu(needed_cpu)}"
    return ""


def _wrong_hardware(records: list[ServiceRecord], site: NodeSnapshot) -> str:
    for record in records:
        if reason := architecture_mismatch(record.spec, site) or cpu_limit_mismatch(record.spec, site.facts):
            return f"{reason}, for {record.spec.name}"
    return ""
