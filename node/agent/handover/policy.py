"""Choose who takes over from a node whose host shuts down, and what it still has to wait for. No I/O."""

from collections.abc import Container, Iterable, Mapping
from typing import NamedTuple

from consensus.postgres.failover import Reports
from consensus.postgres.group import GroupPhase
from consensus.postgres.health import accepts_writes
from consensus.raft import PeerProgress
from consensus.scheduler.context import SchedulingContext
from consensus.scheduler.failover.status import failover_view
from consensus.scheduler.failover.switchover import fit_successors
from consensus.scheduler.failover.volumes import failover_projects
from consensus.state.cluster import ClusterState
from consensus.state.queries.replicated_data.postgres_status import postgres_view
from consensus.state.records.failover import FailoverPhase
from orca.model.ids import NodeId, ProjectName, ServiceId
from orca.model.nodes.facts import NodeAvailability, NodeFacts
from orca.model.postgres import PostgresRole


class HandoverStep(NamedTuple):
    """Ask for a switchover to one of `successors`, the best first. Without any, wait unless it `is_finished`."""

    is_finished: bool = False
    successors: tuple[NodeId, ...] = ()


def staying_nodes(node: NodeId, alive: Mapping[NodeId, NodeFacts]) -> frozenset[NodeId]:
    """Return the live nodes other than `node` that are not stopping too."""
    return frozenset(
        other for other, facts in alive.items() if other != node and not (facts.ingress and facts.ingress.is_stopping)
    )


def next_leader(followers: Iterable[PeerProgress], staying: Container[NodeId]) -> NodeId | None:
    """Return the staying voter with the longest log, and among equals the one that responded last."""
    voters = [follower for follower in followers if follower.is_voter and follower.node in staying]
    return max(voters, key=lambda voter: (voter.match_index, voter.contact_at)).node if voters else None


def database_step(
    state: ClusterState, service: ServiceId, reports: Reports, node: NodeId, staying: Container[NodeId]
) -> HandoverStep:
    """Return the next step for a database whose primary is, was or is about to be on `node`."""
    group = state.postgres[service]
    others = {other: report for other, report in reports.items() if other in staying and report.copy}
    if node not in reports or not others:
        return HandoverStep(is_finished=True)
    if group.phase is not GroupPhase.SERVING or group.successor == node:
        return HandoverStep()
    if group.primary != node:
        # A former primary that is stopped in the middle of its rewind has to copy all the data again.
        has_rejoined = reports[node].role is PostgresRole.STANDBY or bool(reports[node].problem)
        is_served = accepts_writes(group, reports) and has_rejoined
        return HandoverStep(is_finished=is_served or group.primary not in others)
    if group.successor in others:
        return HandoverStep()
    view = postgres_view(state, service, reports)
    streaming = [
        member
        for member in view.members
        if member.node in others and others[member.node].is_streaming
        if state.nodes[member.node].availability is not NodeAvailability.DRAINING
    ]
    ready = [member for member in streaming if member.is_synchronous and member.lag_bytes is not None]
    ready.sort(key=lambda member: member.lag_bytes or 0)
    successors = tuple(member.node for member in ready) if view.can_fail_over else ()
    return HandoverStep(is_finished=not streaming, successors=successors)


def project_step(
    situation: SchedulingContext, name: ProjectName, node: NodeId, staying: Container[NodeId]
) -> HandoverStep:
    """Return the next step for a project whose owner is, was or is about to be `node`."""
    group = situation.state.failover.get(name)
    if group is None or not group.volumes or node not in {group.owner, group.successor}:
        return HandoverStep(is_finished=True)
    project = failover_projects(situation.state)[name]
    view = failover_view(situation, name, project)
    has_heir = any(one.node in staying and one.has_data and not one.fault for one in view.standbys)
    if group.owner == node and (view.has_owner_failed or not has_heir):
        return HandoverStep(is_finished=True)
    if group.phase is not FailoverPhase.SERVING or group.owner != node or group.successor in staying:
        return HandoverStep()
    return HandoverStep(successors=tuple(one for one in fit_successors(situation, project, view) if one in staying))
