"""Explain why a project cannot be updated with a rehearsal: at all, or at the moment. No I/O."""

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Final

from consensus.scheduler.context import SchedulingContext
from consensus.scheduler.failover.obstacles import node_names
from consensus.scheduler.failover.status import failover_view
from consensus.scheduler.failover.volumes import failover_projects
from consensus.state.cluster import ClusterState
from consensus.state.handlers.deploys.locks import lock_conflict
from consensus.state.queries.backups import running_restore
from consensus.state.queries.services.releases import services_of
from consensus.state.queries.updates.status import running_updates
from consensus.state.queries.volumes.locations import slots_of
from consensus.state.queries.witnesses import witnesses
from node.network.dns.names import search_domain
from node.services.updates.ways_in import shutting_obstacles
from orca.model.failover.views import HISTORY_SETTING, FailoverState
from orca.model.ids import NodeId, ProjectName, display_name
from orca.model.nodes.facts import NodeFacts
from orca.model.replicas.replication import replicates_itself
from orca.model.services.views import RolloutState
from orca.model.spec.connectivity import aliases_in, host_names, network_of, replica_names
from orca.model.spec.service import ServiceSpec
from orca.model.volumes.storage import Volume, written_volumes

NAME_MAX: Final = 48
"""This leaves room for the suffix of the rehearsal's preview."""
_SERVERS: Final = "postgres|mysql|mariadb|mongo|redis|valkey|amqp|sqlserver|mssql"
_HOST_IN_URL: Final = re.compile(rf"\b(?:{_SERVERS})[\w+]*://(?:\S*@)?([\w.-]*)")
_HOST_VARIABLE: Final = re.compile(rf"(?:^|_)(?:db|database|pg|{_SERVERS})[a-z]*?_*host(?:name)?$", re.IGNORECASE)
_HOST_AND_PORT: Final = re.compile(r"^([\w.-]+)(?::\d+)?$")


def lasting_obstacles(
    state: ClusterState, nodes: Mapping[NodeId, NodeFacts], project: ProjectName, specs: Sequence[ServiceSpec] = ()
) -> list[str]:
    """Return why Orca cannot shut or copy `project` completely, now or once it consists of `specs`."""
    present = [record.spec for record in services_of(state, project)]
    if project in state.project_copies:
        return [f"{project} is a preview itself"]

    obstacles = [*layout_obstacles(state, nodes, present), *layout_obstacles(state, nodes, specs)]
    group = state.failover.get(project)
    pooled = frozenset() if group is None else group.claimed_ids
    for spec, volume in data_of([*present, *specs]):
        is_external = bool(volume.path) or (volume.mount.options is not None and volume.mount.options.is_external)
        is_new = group is not None and volume.id not in state.volumes and not is_external
        if spec.failover is not None and volume.id not in pooled and not is_new:
            obstacles.append(f"volume {volume.label} is not in the pool; deploy it once, and see `orca status`")

    if specs and {spec.failover for spec in specs} - {None} != {spec.failover for spec in present} - {None}:
        obstacles.append("the release changes `failover` or `history`; first deploy that change alone")
    if specs and group is None and not {spec.id for spec in present} <= {spec.id for spec in specs}:
        obstacles.append("a service that the release removes could not be brought back; leave out --prune")
    return list(dict.fromkeys(obstacles))


def layout_obstacles(state: ClusterState, nodes: Mapping[NodeId, NodeFacts], specs: Sequence[ServiceSpec]) -> list[str]:
    """Return the obstacles that the `specs` of one project show before they are deployed."""
    obstacles: list[str] = []
    for spec in specs:
        obstacles += outside_databases(specs, spec, spec.env)
        if len(spec.project) > NAME_MAX:
            obstacles.append(f"the name of the project has more than {NAME_MAX} characters")

    data = data_of(specs)
    for spec, volume in data:
        if replicates_itself(spec):
            obstacles.append(f"{spec.name} replicates its own data, which a snapshot cannot put back")
        elif volume.mount.shared:
            obstacles.append(f"volume {volume.label} is shared storage, which a snapshot cannot put back")
        elif spec.failover is None:
            obstacles.append(f"the data of {spec.name} has no snapshots; first deploy with {HISTORY_SETTING}")
    if data:
        obstacles += shutting_obstacles(state, nodes, specs)
    return list(dict.fromkeys(obstacles))


def data_of(specs: Sequence[ServiceSpec]) -> list[tuple[ServiceSpec, Volume]]:
    """Return each volume to which `specs` write data, with its writer."""
    data: list[tuple[ServiceSpec, Volume]] = []
    for spec in specs:
        for slot in slots_of(spec) or (0,):  # a service that has only shared storage has no slots
            data += ((spec, volume) for volume in written_volumes(spec, slot))
    return data


def outside_databases(specs: Sequence[ServiceSpec], user: ServiceSpec, settings: Mapping[str, str]) -> Iterator[str]:
    """Describe the `settings` of `user` that name a database outside the project, which consists of `specs`.

    One that this misses is unreachable in the rehearsal, where the present release then fails its checks.
    """
    own_names = {"", "localhost", "127.0.0.1"}
    for spec in specs:
        names = [spec.name, *host_names(spec), *network_of(spec).links]
        for slot in range(max(1, spec.replicas)):
            names += (*replica_names(spec, slot), f"{spec.name}-{slot + 1}")
        for network in spec.networks:
            for short in (*names, *aliases_in(spec, network)):
                own_names.update((short.lower(), f"{short.lower()}.{search_domain(spec.project, network)}"))
        own_names.update(map(str.lower, names))

    for name, value in settings.items():
        hosts = _HOST_IN_URL.findall(value)
        if _HOST_VARIABLE.search(name):
            hosts += _HOST_AND_PORT.findall(value)
        if not own_names.issuperset(map(str.lower, hosts)):
            yield f"{name} of {user.name} names a database that is not a service of the project"


def passing_obstacle(
    situation: SchedulingContext, project: ProjectName, is_shown: Callable[[ProjectName], bool] = lambda _: False
) -> str:
    """Return why an update of `project` should not begin now; empty if it may."""
    for update in running_updates(situation.state)[:1]:
        return f"the update of {update.project} is running" if is_shown(update.project) else "an update is running"
    return disturbance(situation, project)


def disturbance(situation: SchedulingContext, project: ProjectName, lock: str = "") -> str:
    """Return what keeps `project` from being at rest, for the holder of `lock`; empty if nothing does."""
    state = situation.state
    if reason := lock_conflict(state, (project,), lock, situation.now_ms):
        return reason
    if running_restore(state, project) is not None:
        return f"{project} is being restored"
    for record in services_of(state, project):
        if record.rollout.state is RolloutState.FAILED:
            return f"the last rollout of {display_name(record.id)} has failed; first repair it without a rehearsal"
        if record.rollout.state is not RolloutState.COMPLETED:
            return f"{display_name(record.id)} is being rolled out"
    return _pool_disturbance(situation, project) if project in state.failover else ""


def _pool_disturbance(situation: SchedulingContext, project: ProjectName) -> str:
    state = situation.state
    unreachable = sorted(state.nodes.keys() - {*situation.places.sites, *witnesses(state)})
    if unreachable:
        return f"every server must make clients wait, but Orca cannot reach {node_names(state, unreachable)}"

    view = failover_view(situation, project, failover_projects(state, (project,))[project])
    is_serving = view.state.is_settled or view.state in {FailoverState.HISTORY, FailoverState.UNNEEDED}
    are_following = all(standby.is_following and not standby.fault for standby in view.standbys)
    if view.change or view.pending or not is_serving or not are_following:
        return f"the volumes of {project} are being moved, or a standby does not follow; see `orca status`"
    return ""
