"""Forecast the loss of each node in turn, and say what each project that fails over would then lack. No I/O.

Only the scheduler decides what would run where. This module compares its result with the present, and explains it.
"""

from collections.abc import Collection, Iterator
from typing import Final, TypeAlias

from msgspec.structs import replace

from consensus.failover.reports import following_standbys, reports_of
from consensus.scheduler.failover.members import standby_obstacles
from consensus.scheduler.failover.obstacles import describe_nodes
from consensus.scheduler.failover.volumes import FailoverProject, failover_projects
from consensus.scheduler.forecast import Forecast, projects_on
from consensus.scheduler.observed_state import ObservedState
from consensus.scheduler.placement.feasible import check_node
from consensus.state.backup_queries import restore_hold
from consensus.state.cluster import ClusterState, ServiceRecord
from consensus.state.failover_records import FailoverGroup
from consensus.state.host_ties import host_tie
from consensus.state.volume_queries import data_nodes
from consensus.state.witnesses import relies_on_witness
from consensus.verdict.inputs import rival_projects
from orca.model.failover import CopyFault
from orca.model.ids import NodeId, ProjectName
from orca.model.protection import GapKind, ProtectionGap
from orca.model.replication import replicates_itself
from orca.model.spec import Resources, ServiceSpec
from orca.model.storage import local_volumes
from orca.model.units import WallMs

Gaps: TypeAlias = dict[ProjectName, list[ProtectionGap]]
_NODE_FIX: Final = "change that, or add a suitable node"


def loss_gaps(state: ClusterState, observed: ObservedState, now_ms: WallMs, names: Collection[ProjectName]) -> Gaps:
    """Return the gaps of the projects `names` and of their rivals. Each has only its first gap of a kind."""
    rivals = rival_projects(state, observed)
    wanted = _with_rivals(set(names), rivals)
    projects = failover_projects(state, wanted.intersection(state.failover))
    gaps: dict[ProjectName, dict[GapKind, ProtectionGap]] = {name: {} for name in projects}

    for node in sorted(observed.nodes):
        owned = [state.failover[name] for name in projects if state.failover[name].owner == node]
        concerned = wanted & projects_on(state, node)
        winner = 0
        while concerned:
            forecast = Forecast(state, observed, now_ms)
            forecast.lose(node, winner, only=_with_rivals(concerned, rivals))
            loss = _Loss(state, forecast, node, observed.nodes[node].name)
            for name in sorted(forecast.affected.intersection(projects)):
                for gap in loss.gaps_of(name, projects[name]):
                    gaps[name].setdefault(gap.kind, gap)

            # Chance decides which standby has the newest data and so takes over. Each of them has to work.
            winner += 1
            concerned = {group.project for group in owned if winner < len(group.guarantors)}
    return {name: list(by_kind.values()) for name, by_kind in gaps.items()}


def _with_rivals(names: set[ProjectName], rivals: set[ProjectName]) -> set[ProjectName]:
    return names if rivals.isdisjoint(names) else names | rivals


class _Loss:
    """Reads the `forecast` of the loss of `node`, which began with the state `before`."""

    def __init__(self, before: ClusterState, forecast: Forecast, node: NodeId, name: str) -> None:
        self._before = before
        self._forecast = forecast
        self._after = forecast.situation()
        self._node = node
        self._name = name

        blocked = (before.services[service] for service in forecast.blocked)
        self._is_crowded = any(forecast.missing(record) and self._lacks_room(record.spec) for record in blocked)

    def gaps_of(self, name: ProjectName, project: FailoverProject) -> Iterator[ProtectionGap]:
        """Yield the reasons why a project would not run all its services, or not confirm writes."""
        group = self._after.state.failover.get(name)
        if group is None or group.owner not in self._after.places.sites:
            yield ProtectionGap(kind=GapKind.STANDBY, problem="no standby is ready to take over")
            return
        if group.needs_standby(has_witness=relies_on_witness(self._before)) and not self._has_standby(group):
            yield self._spare_node_gap(project, group)

        down = [spec for spec in project.specs if self._stays_down(self._before.services[spec.id], group)]
        for spec in down:
            yield self._service_gap(spec, is_pooled=spec in project.users(group.volume_ids))

        # Which replica would wait depends on the timing, so every project that competes for the room is told.
        if self._is_crowded and not down and any(map(self._needs_new_room, project.specs)):
            yield self._capacity_gap()

    def _has_standby(self, group: FailoverGroup) -> bool:
        """Return whether a standby follows, or only has to finish its first copy."""
        alive = self._after.observed.nodes
        reports = reports_of(group, alive)
        for node in group.standbys:
            is_sound = node not in reports or reports[node].fault is CopyFault.NONE
            if node in alive and alive[node].accepts_work and is_sound:
                return True
        return bool(following_standbys(group, reports))

    def _stays_down(self, record: ServiceRecord, group: FailoverGroup) -> bool:
        spec = record.spec
        if spec.is_job or spec.is_global or record.results or not record.replicas or self._forecast.active(spec.id):
            return False
        if replicates_itself(spec) or restore_hold(self._before, spec.id) or self._is_tied(spec, group):
            return False
        if self._forecast.missing(record):
            return True

        # One that has yet to start, as when it waits for a dependency, only needs a node that would take it.
        alone = replace(spec, placement=replace(spec.placement, beside=()))
        return spec.id in self._forecast.blocked and not self._fits(alone)

    def _is_tied(self, spec: ServiceSpec, group: FailoverGroup) -> bool:
        """Return whether a setting or a volume keeps the service on one node. `protection` names those ties."""
        tie = host_tie(spec)
        if spec.placement.node is not None or (tie is not None and tie.is_strict):
            return True
        unpooled = (volume for volume in local_volumes(spec) if volume.id not in group.volume_ids)
        return any(data_nodes(self._before, spec, 0, volume) == {self._node} for volume in unpooled)

    def _fits(self, spec: ServiceSpec) -> bool:
        fleet = self._after.places.fleet
        bounds = self._after.colocation.bounds(spec, 0)
        return any(check_node(spec, site, fleet.usage(site.id), bounds) is None for site in fleet.sites)

    def _lacks_room(self, spec: ServiceSpec) -> bool:
        return not self._fits(spec) and self._fits(replace(spec, resources=Resources()))

    def _needs_new_room(self, spec: ServiceSpec) -> bool:
        if not (spec.resources.memory_bytes or spec.resources.cpu_milli or spec.resources.gpu):
            return False
        is_replaced = any(replica.id not in self._before.allocations for replica in self._forecast.active(spec.id))
        return is_replaced or self._forecast.missing(self._before.services[spec.id]) > 0

    def _service_gap(self, spec: ServiceSpec, *, is_pooled: bool) -> ProtectionGap:
        reason = self._forecast.blocked.get(spec.id, "the scheduler does not replace it")
        if spec.disconnect.replace_after_s is None and not is_pooled:
            reason = "`disconnect.replace_after` keeps it from being replaced"
        problem = f"{spec.name} would stay down without {self._name} ({reason})"
        if is_pooled:
            fix = f"{_NODE_FIX} and raise `failover.standbys`"
            return ProtectionGap(kind=GapKind.PLACEMENT, problem=problem, fix=fix)
        kind = GapKind.CAPACITY if self._lacks_room(spec) else GapKind.HOST_TIE
        return ProtectionGap(kind=kind, problem=problem, fix=_NODE_FIX)

    def _capacity_gap(self) -> ProtectionGap:
        return ProtectionGap(
            kind=GapKind.CAPACITY,
            problem=f"the other nodes lack the room for all that runs on {self._name}",
            fix="add a node, or lower the services' reservations; `orca doctor --if-lost NODE` shows what would wait",
        )

    def _spare_node_gap(self, project: FailoverProject, group: FailoverGroup) -> ProtectionGap:
        obstacles = standby_obstacles(self._after, project, (group.owner,), group.claimed_ids)
        sites = self._after.places.sites
        reasons = describe_nodes((sites[node], reason or "its copy has a fault") for node, reason in obstacles.items())
        fix = f"{_NODE_FIX}; a node that should only vote can be made a witness with `--witness`"
        if relies_on_witness(self._before):
            reasons = "it has `prefer: durability`"
            fix = "remove that setting, or add a third server"
        problem = f"only two nodes can have its data, so it accepts no writes while one is down ({reasons})"
        return ProtectionGap(kind=GapKind.SPARE_NODE, problem=problem, fix=fix)
