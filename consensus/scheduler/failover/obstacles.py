"""Explain what keeps a project's volumes out of the pool, and why it has no more standbys."""

from collections.abc import Collection, Iterable, Iterator
from typing import Final

from msgspec.structs import replace

from consensus.scheduler.context import SchedulingContext
from consensus.scheduler.failover.members import ownership_obstacle
from consensus.scheduler.failover.volumes import FailoverProject
from consensus.scheduler.placement.node_snapshot import NodeSnapshot
from consensus.state.cluster import ClusterState
from consensus.state.queries.volumes.groups import owners
from consensus.state.records.failover import FailoverGroup
from orca.model.failover.settings import FailoverSpec
from orca.model.failover.views import FAILOVER_SETTING, ExcludedVolume
from orca.model.ids import NodeId
from orca.model.spec.job_derivation import is_run

_NODES_SHOWN: Final = 3


def node_names(state: ClusterState, nodes: Iterable[NodeId], separator: str = " and ") -> str:
    """Join the names of `nodes`."""
    return separator.join(state.nodes[node].name if node in state.nodes else "a removed node" for node in nodes)


def failover_advice(state: ClusterState, volume: str) -> str:
    """Return how to let an unprotected volume fail over; empty if the setting would not protect it."""
    name = volume.partition("/")[0]
    specs = [one.spec for one in state.services.values() if one.spec.project == name and not is_run(one.spec)]
    project = FailoverProject(state, [replace(spec, failover=FailoverSpec()) for spec in specs])
    if volume not in project.wanted or project.obstacle(project.wanted[volume]):
        return ""
    if any(use.spec.fails_over for use in FailoverProject(state, specs).uses[volume]):
        return "get it into the pool of its project; `orca status` says why it is not there"
    return f"let it fail over: add {FAILOVER_SETTING} at the top of the Compose file"


def excluded_volumes(
    situation: SchedulingContext, project: FailoverProject, group: FailoverGroup | None, owner: NodeId | None
) -> Iterator[ExcludedVolume]:
    """Yield the wanted volumes that cannot enter the pool of `owner`, which is None if no node suits the project."""
    state, pooled = situation.state, () if group is None else group.volumes
    claimed = frozenset() if group is None else group.claimed_ids
    future = claimed.union(volume.id for volume in project.candidates(pooled))
    for volume in project.wanted.values():
        if volume.id in claimed:
            continue
        reason = project.obstacle(volume, pooled)
        if not reason and owner is None:
            reason = _why_no_owner(situation, project, volume.id, future)
        elif not reason and owner is not None and (site := situation.places.sites.get(owner)) is not None:
            reason = _why_not_at(state, project, volume.id, future, site)
        if reason:
            yield ExcludedVolume(volume=volume.id, reason=reason)


def _why_no_owner(situation: SchedulingContext, project: FailoverProject, volume: str, volumes: Collection[str]) -> str:
    state, sites = situation.state, situation.places.fleet.sites
    if away := [node for node in owners(state.volumes.get(volume)) if node not in situation.places.sites]:
        return f"its data is on {node_names(state, away)}, which is unreachable"
    holders = [site for site in sites if project.is_at(volume, site.id)] or sites
    reasons = describe_nodes((site, ownership_obstacle(state, project, volumes, site)) for site in holders)
    return reasons and f"no node can run all the services that mount the project's volumes ({reasons})"


def _why_not_at(
    state: ClusterState, project: FailoverProject, volume: str, volumes: Collection[str], site: NodeSnapshot
) -> str:
    name = site.facts.name
    if reason := ownership_obstacle(state, project, volumes, site):
        return f"the project's volumes belong together on {name}, which {reason}"
    if site.facts.pool is not None and site.facts.pool.problem:
        return f"its node has no pool ({name}: {site.facts.pool.problem})"
    if not owners(state.volumes.get(volume)) and not project.is_at(volume, site.id):
        return f"its service needs other data that is not on {name}, where the project's volumes belong together"
    return ""


def describe_missing_standby(situation: SchedulingContext, obstacles: dict[NodeId, str]) -> str:
    """Say why no node of `standby_obstacles` can have a standby, and what to do; empty if one can."""
    if not all(obstacles.values()):
        return ""
    if not obstacles:
        return "no other node is available; add one with `orca nodes add`, or bring back one that is down"
    reasons = describe_nodes((situation.places.sites[node], reason) for node, reason in obstacles.items())
    return f"no other node can have a standby ({reasons})"


def describe_nodes(reasons: Iterable[tuple[NodeSnapshot, str]]) -> str:
    """List the first few nodes that have a reason."""
    return "; ".join(sorted(f"{site.facts.name}: {reason}" for site, reason in reasons if reason)[:_NODES_SHOWN])
