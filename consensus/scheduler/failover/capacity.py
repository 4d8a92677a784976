"""Find out whether other nodes have the room to run a project's services at the moment."""

from collections.abc import Iterable
from dataclasses import dataclass

from consensus.scheduler.context import SchedulingContext
from consensus.scheduler.failover.volumes import FailoverProject
from consensus.scheduler.placement.architecture import architecture_mismatch
from consensus.scheduler.placement.node_snapshot import NodeSnapshot
from consensus.state.cluster import ServiceRecord
from consensus.state.failover_records import FailoverGroup
from consensus.state.host_ties import host_tie
from orca.model.allocation import DesiredStatus
from orca.model.ids import NodeId, ProjectName
from orca.model.storage import local_volumes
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
        if reason := _lack_of_room(situation, records, site) or _wrong_architecture(records, site):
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
        needed_cpu += missing * (record.spec.resources.cpu_milli or 0)
        needed_memory += missing * (record.spec.resources.memory_bytes or 0)

    free_memory = max(0, site.facts.memory_bytes - usage.memory_bytes)
    if needed_memory > free_memory:
        return f"has {format_bytes(free_memory)} of memory left, and the services need {format_bytes(needed_memory)}"
    free_cpu = max(0, site.facts.cpu_milli - usage.cpu_milli)
    if needed_cpu > free_cpu:
        return f"has {format_cpu(free_cpu)} cpu left, and the services need {format_cpu(needed_cpu)}"
    return ""


def _wrong_architecture(records: list[ServiceRecord], site: NodeSnapshot) -> str:
    for record in records:
        if reason := architecture_mismatch(record.spec, site):
            return f"{reason}, for {record.spec.name}"
    return ""


@dataclass(kw_only=True)
class _Load:
    """The reservations of replicas that must move together, and the nodes to which they can move."""

    project: ProjectName
    destinations: list[NodeId]
    memory_bytes: int = 0
    cpu_milli: int = 0


def crowded_nodes(situation: SchedulingContext, project: FailoverProject) -> list[NodeId]:
    """Return the nodes after whose loss the project would compete for room that is not enough for everything.

    Which replica would then wait depends on the order of the takeovers, so each project that reserves room is told.
    """
    reserving = [spec for spec in project.specs if spec.resources.memory_bytes or spec.resources.cpu_milli]
    nodes = {allocation.node for spec in reserving for allocation in situation.allocations[spec.id]}
    crowded = []
    for node in sorted(nodes.intersection(situation.places.sites)):
        loads = _loads_on(situation, node)
        if any(load.project == reserving[0].project for load in loads) and not _all_fit(situation, loads):
            crowded.append(node)
    return crowded


def _loads_on(situation: SchedulingContext, node: NodeId) -> list[_Load]:
    """Return what reserves room on `node`, and would run elsewhere without it."""
    state = situation.state
    others = [other for other in sorted(situation.places.sites) if other != node]
    loads: dict[str, _Load] = {}
    for allocation in state.allocation_table.of_node(node).values():
        spec = state.spec_of(allocation)
        tie = host_tie(spec)
        is_tied = spec.is_global or spec.placement.node is not None or (tie is not None and tie.is_strict)
        if allocation.desired is not DesiredStatus.RUNNING or spec.is_job or is_tied:
            continue

        volumes = {volume.id for volume in local_volumes(spec, allocation.slot)}
        group = state.failover.get(spec.project)
        if group is not None and not volumes.isdisjoint(group.claimed_ids):
            standbys = [other for other in others if other in group.synchronous]
            load = loads.setdefault(group.id, _Load(project=spec.project, destinations=standbys))
        elif volumes:
            continue  # it waits for its data
        else:
            load = loads.setdefault(allocation.id, _Load(project=spec.project, destinations=others))
        load.memory_bytes += spec.resources.memory_bytes or 0
        load.cpu_milli += spec.resources.cpu_milli or 0
    return [load for load in loads.values() if load.destinations and (load.memory_bytes or load.cpu_milli)]


def _all_fit(situation: SchedulingContext, loads: list[_Load]) -> bool:
    """Put the largest load first, each on the emptiest node that can take it."""
    free_memory = {}
    free_cpu = {}
    for node, site in situation.places.sites.items():
        usage = situation.places.fleet.usage(node)
        free_memory[node] = max(0, site.facts.memory_bytes - usage.memory_bytes)
        free_cpu[node] = max(0, site.facts.cpu_milli - usage.cpu_milli)

    for load in sorted(loads, key=lambda load: (load.memory_bytes, load.cpu_milli), reverse=True):
        with_memory = [node for node in load.destinations if load.memory_bytes <= free_memory[node]]
        with_room = [node for node in with_memory if load.cpu_milli <= free_cpu[node]]
        if not with_room:
            return False
        chosen = max(with_room, key=lambda node: (free_memory[node], free_cpu[node]))
        free_memory[chosen] -= load.memory_bytes
        free_cpu[chosen] -= load.cpu_milli
    return True
