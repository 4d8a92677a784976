"""Choose the nodes that are the members of a project's group."""

from collections.abc import Collection, Iterator, Set
from typing import Final

from msgspec.structs import replace

from consensus.failover.ownership import RETRY_MS, is_pausing
from consensus.failover.reports import Reports, following_standbys
from consensus.scheduler.context import SchedulingContext
from consensus.scheduler.failover.capacity import shortages
from consensus.scheduler.failover.likeness import Difference, difference
from consensus.scheduler.failover.volumes import FailoverProject
from consensus.scheduler.placement.feasible import check_availability, check_node, check_static_fit
from consensus.scheduler.placement.node_snapshot import NodeSnapshot
from consensus.state.cluster import ClusterState
from consensus.state.queries.backups import needed_sources
from consensus.state.queries.replicated_data.lookup import failover_group_of
from consensus.state.queries.services.host_ties import home_of, host_tie
from consensus.state.queries.volume_transfers import barred_nodes
from consensus.state.queries.volumes.groups import owners
from consensus.state.queries.volumes.locations import data_nodes
from consensus.state.queries.witnesses import machine_of, witnesses
from consensus.state.records.failover import FailoverGroup
from orca.model.failover.reports import CopyFault
from orca.model.ids import NodeId
from orca.model.spec.service import RuntimeKind
from orca.model.units import WallMs
from orca.model.volumes.storage import local_volumes

URGENT_REBUILD_MS: Final = 15_000
"""The longest wait for a standby while responses wait for it too."""


def ownership_obstacle(
    state: ClusterState, project: FailoverProject, volumes: Collection[str], site: NodeSnapshot
) -> str:
    """Return why the services that mount `volumes` could not all run on `site` if it had these; empty if they could."""
    for spec in project.users(volumes):
        if misfit := check_static_fit(spec, site):
            return f"{misfit.reason}, for {spec.name}"
        tie = host_tie(spec)
        if tie is not None and tie.is_strict and home_of(state, spec) not in {None, site.id}:
            return f"is not the node where {spec.name} {tie.reason}"
        for volume in local_volumes(spec):
            if volume.id not in volumes and site.id not in (data_nodes(state, spec, 0, volume) or {site.id}):
                return f"does not have volume {volume.label}, which {spec.name} needs too"
    return ""


def pool_obstacle(site: NodeSnapshot) -> str:
    """Return why `site` cannot be a member; empty if it can."""
    return "has yet to report whether it can have a pool" if site.facts.pool is None else site.facts.pool.problem


def first_owner(situation: SchedulingContext, project: FailoverProject) -> NodeId | None:
    """Return the node that has the most of the project's data, or else the least work; None if no node suits it."""
    state, fleet = situation.state, situation.places.fleet
    volumes = [volume.id for volume in project.candidates()]
    specs = project.users(volumes)

    def rank(site: NodeSnapshot) -> tuple[int, int, bool, int, int, NodeId]:
        usage = fleet.usage(site.id)
        return (
            -sum(site.id in owners(state.volumes.get(name)) for name in volumes),
            -sum(project.is_at(name, site.id) for name in volumes),
            bool(pool_obstacle(site)) or any(check_node(spec, site, usage) for spec in specs),
            sum(group.owner == site.id for group in state.failover.values()),
            usage.replicas,
            site.id,
        )

    sites = [
        site for site in fleet.sites if site.id in state.nodes and any(project.is_at(one, site.id) for one in volumes)
    ]
    sites = [site for site in sites if not ownership_obstacle(state, project, volumes, site)]
    preview = state.project_copies.get(specs[0].project) if specs else None
    if preview is not None and not preview.has_data:  # only there can it begin as a snapshot of its source
        sites = [site for site in sites if site.id == preview.pool_node]
    return min(sites, key=rank).id if sites else None


def leaving_members(
    situation: SchedulingContext, project: FailoverProject, group: FailoverGroup, reports: Reports
) -> frozenset[NodeId]:
    """Return the members that are draining or cannot run the services, and the least useful beyond the count."""
    state, sites, following = situation.state, situation.places.sites, following_standbys(group, reports)
    volumes = _future_volumes(project, group)
    misplaced = {
        node
        for node in group.members
        if (site := sites.get(node)) is not None
        if site.is_draining
        or (site.facts.store_problem and group.holds_responses)
        or ownership_obstacle(state, project, volumes, site)
    }
    staying = (node for node in group.standbys if node not in misplaced)
    if group.has_standby_only_to_move and group.successor is not None:
        return frozenset(misplaced).union(node for node in staying if node != group.successor)
    # A standby that is being rebuilt does not follow yet either, but it is the one to keep.
    broken = {node for node, _ in rebuild_times(situation, group, reports)}
    ranked = sorted(staying, key=lambda node: (node not in following, node in broken, group.members.index(node)))
    return frozenset(misplaced).union(ranked[group.settings.standbys or int(group.owner in misplaced) :])


def rebuild_times(
    situation: SchedulingContext, group: FailoverGroup, reports: Reports
) -> Iterator[tuple[NodeId, WallMs]]:
    """Yield each standby that is out of order, with the time at which another node takes its place."""
    wait_ms = round(group.settings.rebuild_after_s * 1000)
    following = following_standbys(group, reports)
    if not following:
        wait_ms = min(wait_ms, URGENT_REBUILD_MS)
    for node in group.standbys:
        if node in situation.places.away:
            yield node, WallMs(situation.places.away[node] + wait_ms)
        elif node in reports and reports[node].fault in {CopyFault.FULL, CopyFault.UNAVAILABLE}:
            yield node, situation.now_ms
        elif node not in following and (node, RuntimeKind.DOCKER) in situation.places.runtime_outages:
            yield node, WallMs(situation.places.runtime_outages[node, RuntimeKind.DOCKER] + wait_ms)
        elif not following and _has_proved_slow(situation.state, group, reports, node):
            yield node, situation.now_ms


def _has_proved_slow(state: ClusterState, group: FailoverGroup, reports: Reports, node: NodeId) -> bool:
    """Return whether a standby is slow, or is the owner that the project has just left for a stall."""
    if node in reports and reports[node].is_slow:
        return True
    if not group.is_on_trial or group.takeover is None or node not in state.nodes:
        return False
    return state.nodes[node].name == group.takeover.source_name


def adjust_members(
    situation: SchedulingContext, project: FailoverProject, group: FailoverGroup, reports: Reports
) -> FailoverGroup:
    """Add standbys for those that are leaving or gone, and drop one once nothing depends on its data."""
    overdue = {node for node, at_ms in rebuild_times(situation, group, reports) if situation.now_ms >= at_ms}
    servers = situation.state.nodes.keys() - witnesses(situation.state)
    removed = {node for node in group.standbys if node not in servers}
    going = leaving_members(situation, project, group, reports) | overdue | removed
    if group.has_standby_only_to_move:
        return _adjust_for_move(situation, project, group, going, overdue | removed)
    staying = [node for node in group.standbys if node not in going]
    is_complete = group.is_protected and sum(node in group.synchronous for node in staying) >= group.settings.standbys
    dropped = (going if is_complete else removed) - {group.owner, *group.guarantors}
    if dropped:
        return group.revised(members=tuple(node for node in group.members if node not in dropped))
    if len(staying) < group.settings.standbys and (node := _next_standby(situation, project, group)) is not None:
        return group.revised(members=(*group.members, node))
    return group


def _adjust_for_move(
    situation: SchedulingContext,
    project: FailoverProject,
    group: FailoverGroup,
    going: Set[NodeId],
    broken: Set[NodeId],
) -> FailoverGroup:
    """Without failover, no write depends on a standby. One is needed only while the owner has to leave."""
    if dropped := going - {group.owner}:
        synchronous = tuple(node for node in group.synchronous if node not in dropped)
        if group.successor in dropped or (broken and group.owner in going):
            failure = "the move was called off: its target is unreachable, full or unsuitable"
            group = replace(group, successor=None, failure=failure, retry_at_ms=WallMs(situation.now_ms + RETRY_MS))
        return group.revised(
            members=tuple(node for node in group.members if node not in dropped),
            synchronous=synchronous,
            guarantors=synchronous,
            is_protected=False,
            is_asynchronous=not synchronous,
        )
    is_wanted = group.owner in going and not group.standbys and not is_pausing(group, situation.now_ms)
    node = _next_standby(situation, project, group) if is_wanted else None
    return group if node is None else group.revised(members=(*group.members, node))


def standby_obstacles(
    situation: SchedulingContext, project: FailoverProject, members: Collection[NodeId], volumes: Collection[str]
) -> dict[NodeId, str]:
    """Return for each live server other than `members` why it can have no standby of `volumes`; empty if it can."""
    state = situation.state
    machines = {machine_of(state.nodes[node]) for node in members if node in state.nodes}
    barred = {
        node: f"{why} (volume {name})" for name in sorted(volumes) for node, why in barred_nodes(state, name).items()
    }
    found, needed = {}, _needed_snapshots(situation, volumes)
    for site in situation.places.fleet.sites:
        if site.record is not None and site.id not in members and not site.is_witness:
            unavailable = filter(None, (check_availability(spec, site) for spec in project.users(volumes)))
            found[site.id] = (
                ("is on the same host as another copy" if machine_of(site.record) in machines else "")
                or needed
                or site.ineligible_reason
                or pool_obstacle(site)
                or barred.get(site.id)
                or ownership_obstacle(state, project, volumes, site)
                or next((one.reason for one in unavailable), "")
            )
    return found


def _needed_snapshots(situation: SchedulingContext, volumes: Collection[str]) -> str:
    """A project that only keeps history moves without its snapshots, so it stays while one of them is needed."""
    state = situation.state
    group = failover_group_of(state, sorted(volumes))
    if group is None or not group.has_standby_only_to_move:
        return ""
    if all(source.group != group.id for source in needed_sources(state, situation.now_ms)):
        return ""
    return (
        "would lack a snapshot that a restore or a preview needs; wait until that has ended, and give up its undoing "
        f"with `orca restore {group.project} --forget`"
    )


def _next_standby(situation: SchedulingContext, project: FailoverProject, group: FailoverGroup) -> NodeId | None:
    state, sites = situation.state, situation.places.sites
    obstacles = standby_obstacles(situation, project, group.members, _future_volumes(project, group))
    suitable = [sites[node] for node, obstacle in obstacles.items() if not obstacle]
    zones = [sites[node].labels.get("zone") for node in group.members if node in sites]
    lacking_room = shortages(situation, project, group, (site.id for site in suitable))

    def rank(site: NodeSnapshot) -> tuple[bool, bool, int, Difference, int, NodeId]:
        copies = sum(site.id in other.members for other in state.failover.values())
        in_zone = zones.count(site.labels.get("zone"))
        unlike = difference(project, site.facts, sites[group.owner].facts)
        return site.id in lacking_room, unlike.endangers_postgres, in_zone, unlike, copies, site.id

    return min(suitable, key=rank).id if suitable else None


def _future_volumes(project: FailoverProject, group: FailoverGroup) -> frozenset[str]:
    return group.claimed_ids.union(volume.id for volume in project.candidates(group.volumes))
