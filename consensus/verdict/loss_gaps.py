"""Forecast the loss of each host in turn, and say what each project that fails over would then lack. No I/O."""

from collections.abc import Collection, Iterator, Set
from typing import Final

from msgspec.structs import replace

from consensus.scheduler.failover.call_gaps import CallGaps
from consensus.scheduler.failover.members import standby_obstacles
from consensus.scheduler.failover.obstacles import describe_nodes, node_names
from consensus.scheduler.failover.volumes import FailoverProject, failover_projects
from consensus.scheduler.forecast import projects_on
from consensus.scheduler.observed_state import ObservedState
from consensus.state.cluster import ClusterState
from consensus.state.queries.replicated_data.lookup import group_of_service
from consensus.state.queries.services.host_ties import host_tie
from consensus.state.queries.witnesses import relies_on_witness, same_host
from consensus.state.records.failover import FailoverGroup
from consensus.verdict.dependencies import Dependencies
from consensus.verdict.dependency_gaps import dependency_gaps
from consensus.verdict.inputs import rival_projects
from consensus.verdict.loss import Loss, possible_winners
from orca.model.failover.protection import GapKind, ProtectionGap
from orca.model.ids import NodeId, ProjectName, split_service_id
from orca.model.spec.service import Reservation, Resources, ServiceSpec
from orca.model.units import WallMs

type Gaps = dict[ProjectName, list[ProtectionGap]]
_NODE_FIX: Final = "change that, or add a suitable node"


def loss_gaps(state: ClusterState, observed: ObservedState, now_ms: WallMs, names: Collection[ProjectName]) -> Gaps:
    """Return the gaps of the projects `names` and of their rivals. Each has only its first gap of a kind."""
    rivals = rival_projects(state, observed)
    projects = failover_projects(state, _with_rivals(set(names), rivals).intersection(state.failover))
    if not projects:
        return {}
    dependencies = Dependencies(state.services.values())
    wanted = _with_rivals(set(projects).union(*dependencies.needed_projects(projects).values()), rivals)
    calls = CallGaps(state, observed.nodes)
    gaps: dict[ProjectName, dict[GapKind, ProtectionGap]] = {name: {} for name in projects}

    # Nodes that are down count too, because a service that a project needs may have its only copy on one.
    for lost in dict.fromkeys(same_host(state, node, observed.nodes) for node in sorted(state.nodes)):
        host = node_names(state, sorted(lost))
        for winner in possible_winners(state, lost):
            concerned = wanted & _concerned_projects(state, lost, winner)
            if not concerned:
                continue

            loss = Loss(state, observed, now_ms, lost, winner=winner, only=_with_rivals(concerned, rivals))
            own_gaps = _OwnGaps(loss, host)
            for name, project in projects.items():
                found = list(own_gaps.of(name, project)) if name in loss.forecast.affected else []
                found += dependency_gaps(loss, host, project.specs, dependencies, calls)
                for gap in found:
                    gaps[name].setdefault(gap.kind, gap)
    return {name: list(by_kind.values()) for name, by_kind in gaps.items()}


def _concerned_projects(state: ClusterState, lost: Set[NodeId], winner: int) -> set[ProjectName]:
    """Return the projects with anything on the `lost` nodes. Further winners matter only to those that elect one."""
    if winner:
        groups = state.failover.values()
        return {group.project for group in groups if group.owner in lost and winner < len(group.guarantors)}

    homes = (home for volume in state.volumes.values() for home in volume.homes)
    with_data = {split_service_id(home.service)[0] for home in homes if home.node in lost}
    return with_data.union(*(projects_on(state, node) for node in sorted(lost)))


def _with_rivals(names: set[ProjectName], rivals: set[ProjectName]) -> set[ProjectName]:
    return names if rivals.isdisjoint(names) else names | rivals


class _OwnGaps:
    """Explains what the `loss` of `host` does to a project's own services."""

    def __init__(self, loss: Loss, host: str) -> None:
        self._loss = loss
        self._before = loss.before
        self._forecast = loss.forecast
        self._name = host

        blocked = (loss.before.services[service] for service in loss.forecast.blocked)
        self._is_crowded = any(loss.forecast.missing(record) and self._lacks_room(record.spec) for record in blocked)

    def of(self, name: ProjectName, project: FailoverProject) -> Iterator[ProtectionGap]:
        """Yield the reasons why a project would not run all its services, or not confirm writes."""
        loss = self._loss
        if loss.lacks_owner(name):
            yield ProtectionGap(kind=GapKind.STANDBY, problem="no standby is ready to take over")
            return
        group = loss.group_after(name)
        if loss.lacks_standby(name):
            yield self._spare_node_gap(project, group)

        is_any_down = False
        for spec in project.specs:
            record = self._before.services[spec.id]
            if group_of_service(self._before, spec.id) is not None:
                if loss.stays_down(record):
                    problem = f"{spec.name} would accept no writes without {self._name}; `orca ps` shows its standbys"
                    yield ProtectionGap(kind=GapKind.DEPENDENCY, problem=problem)
            elif loss.lacks_replica(record) and not self._is_tied(spec):
                is_any_down = True
                yield self._service_gap(spec, is_pooled=spec in project.users(group.volume_ids))

        # Which replica would wait depends on the timing, so every project that competes for the room is told.
        if self._is_crowded and not is_any_down and any(map(self._needs_new_room, project.specs)):
            yield self._capacity_gap()

    def _is_tied(self, spec: ServiceSpec) -> bool:
        """Return whether a setting or a volume keeps the service on one node. `protection` names those ties."""
        tie = host_tie(spec)
        if spec.placement.node is not None or (tie is not None and tie.is_strict):
            return True
        return self._loss.lost_volume(spec) is not None

    def _lacks_room(self, spec: ServiceSpec) -> bool:
        return not self._loss.fits(spec) and self._loss.fits(replace(spec, resources=Resources()))

    def _needs_new_room(self, spec: ServiceSpec) -> bool:
        if spec.resources.reservation == Reservation() and spec.resources.gpu is None:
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
        obstacles = standby_obstacles(self._loss.after, project, (group.owner,), group.claimed_ids)
        sites = self._loss.after.places.sites
        reasons = describe_nodes((sites[node], reason or "its copy has a fault") for node, reason in obstacles.items())
        fix = f"{_NODE_FIX}; a node that should only vote can be made a witness with `--witness`"
        if relies_on_witness(self._before):
            reasons = "it has `prefer: durability`"
            fix = "remove that setting, or add a third server"
        problem = f"only two nodes can have its data, so it accepts no writes while one is down ({reasons})"
        return ProtectionGap(kind=GapKind.SPARE_NODE, problem=problem, fix=fix)
