"""Find what the forecast of a project depends on. No I/O."""

from collections import defaultdict
from collections.abc import Mapping

from msgspec.structs import replace

from consensus.failover.ownership import is_pausing
from consensus.failover.reports import reports_of
from consensus.scheduler.context import SchedulingContext
from consensus.scheduler.observed_state import ObservedState
from consensus.scheduler.placement.feasible import PublishedPort, Usage, published_ports
from consensus.state.cluster import ClusterState
from consensus.verdict.dependencies import is_meant_to_serve
from orca.model.ids import ProjectName
from orca.model.nodes.facts import NodeFacts
from orca.model.replicas.allocation import AllocationStatus
from orca.model.spec.service import Reservation


def rival_projects(state: ClusterState, observed: ObservedState) -> set[ProjectName]:
    """Return the projects that could take each other's room or host ports, and so must be forecast together."""
    rivals: set[ProjectName] = set()
    reserving: set[ProjectName] = set()
    publishers: dict[PublishedPort, set[ProjectName]] = defaultdict(set)
    total = Usage()
    for record in state.services.values():
        for revision in filter(None, (record.current, record.base)):
            spec = revision.spec
            total.add(spec, max(1, record.replicas))
            if spec.resources.reservation != Reservation():
                reserving.add(spec.project)
            if spec.resources.gpu is not None:
                rivals.add(spec.project)
            for port in published_ports(spec):
                publishers[port].add(spec.project)

    nodes = [facts for facts in observed.nodes.values() if not facts.is_witness]
    if any(total.memory_bytes > node.memory_bytes or total.cpu_milli > node.cpu_milli for node in nodes):
        rivals |= reserving
    return rivals.union(*(projects for projects in publishers.values() if len(projects) > 1))


def dependency_inputs(state: ClusterState) -> object:
    """Return a value that changes when a project with a group may come to need other projects than before."""
    records = (record for record in state.services.values() if not record.spec.is_job)
    return [(record.spec, is_meant_to_serve(record)) for record in records], list(state.failover)


def forecast_inputs(
    situation: SchedulingContext, needed: Mapping[ProjectName, set[ProjectName]]
) -> dict[ProjectName, object]:
    """Return for each project with a group a value that changes when its forecast may, or that of a `needed` one."""
    state = situation.state
    own = _own_inputs(situation)
    rivals = rival_projects(state, situation.observed)
    of_rivals = [own[name] for name in sorted(rivals)]

    nodes = [_without_measurements(facts) for facts in situation.observed.nodes.values()]
    tables = (dict(state.nodes), dict(state.leftovers), dict(state.restores), dict(state.postgres))
    shared = (state.schema, state.settings, nodes, tables)

    inputs: dict[ProjectName, object] = {}
    for name in state.failover:
        involved = (name, *sorted(needed.get(name, ())))
        inputs[name] = (shared, involved, [of_rivals if project in rivals else own[project] for project in involved])
    return inputs


def _own_inputs(situation: SchedulingContext) -> dict[str, list[object]]:
    state = situation.state
    own: dict[str, list[object]] = defaultdict(list)
    for record in state.services.values():
        own[record.spec.project].append(record)
        for replica in situation.allocations[record.id]:
            status = situation.statuses.get(replica.id)
            own[record.spec.project].append((replica, status and _without_positions(status)))

    for volume in state.volumes.values():
        own[volume.id.partition("/")[0]].append(volume)

    for name, group in state.failover.items():
        own[name].append((group, is_pausing(group, situation.now_ms)))
        for node, report in reports_of(group, situation.observed.nodes).items():
            own[name].append((node, replace(report, daily_write_bytes=0, behind_since_ms={})))
    return own


def _without_positions(status: AllocationStatus) -> object:
    report = status.postgres and replace(status.postgres, lags=dict.fromkeys(status.postgres.lags, 0), position=None)
    return status.phase, status.is_ready, report


def _without_measurements(facts: NodeFacts) -> NodeFacts:
    pool = facts.pool and replace(facts.pool, room_bytes=0, free_bytes=0, copies={})
    return replace(facts, pool=pool, memory_used_percent=0)
