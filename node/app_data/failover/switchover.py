"""Choose the standby that takes over a replicated database or a project, and order the switchover.

Both follow the rules in `_successor` and `_survivor`. They differ in how they know which standbys qualify.
"""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass

from msgspec.structs import replace

from consensus.postgres.failover import Reports, can_fail_over, primary_report, streaming_members
from consensus.postgres.health import reports_of
from consensus.scheduler.context import SchedulingContext
from consensus.scheduler.failover.obstacles import describe_missing_standby
from consensus.scheduler.failover.status import failover_view
from consensus.scheduler.failover.stray_data_gaps import stray_data_gaps
from consensus.scheduler.failover.switchover import fit_successors, move_obstacles
from consensus.scheduler.failover.volumes import failover_projects
from consensus.state.cluster import ClusterState
from consensus.state.commands.failover import SwitchProject
from consensus.state.commands.postgres import ResetReplication, SwitchPrimary
from consensus.state.queries.replicated_data.postgres_status import describe_problem
from node.core.services.lookup import require_service
from node.core.state.observed_state import ObservedTable
from node.core.state.plan_digests import check_plan, plan_digest
from node.core.state.proposer import Proposer
from orca.errors import ConflictError, InvalidRequestError, NotFoundError
from orca.messages.failover import switchover_text
from orca.model.access.roles_and_ca_states import Author
from orca.model.failover.protection import protection_with
from orca.model.failover.views import FAILOVER_SETTING, FailoverState, FailoverView
from orca.model.ids import NodeId, ProjectName, ServiceId, display_name
from orca.model.nodes.facts import NodeAvailability
from orca.model.postgres import ProjectSwitchoverRequest, SwitchoverReply, SwitchoverRequest
from orca.model.projects.views import ActionPlan


@dataclass(frozen=True)
class Switchovers:
    """Commits the command that starts a switchover. The leader carries it out."""

    proposer: Proposer
    observed: ObservedTable
    situation: Callable[[], SchedulingContext]

    async def switch_database(self, service: ServiceId, request: SwitchoverRequest, by: Author) -> SwitchoverReply:
        """Make a standby the primary. `accept_loss` has no effect while the primary serves."""
        state = self.proposer.state
        require_service(state, service)
        if (group := state.postgres.get(service)) is None:
            raise ConflictError(f"{display_name(service)} is not a replicated database; deploy it with `postgres`")
        reports = reports_of(group, state.allocations_of(service), self.observed.statuses.get, self.observed.nodes)
        is_forced = request.accept_loss and primary_report(group, reports) is None
        node = _choose_primary(state, service, reports, _node_named(state, request.to), is_forced=is_forced)

        reply = SwitchoverReply(node=node, node_name=state.nodes[node].name, is_forced=is_forced)
        if is_forced or node != group.primary:
            kind = ResetReplication if is_forced else SwitchPrimary
            await self.proposer.commit(kind(**self.proposer.stamp(by, request.request_id), service=service, node=node))
        return reply

    async def switch_project(self, name: ProjectName, request: ProjectSwitchoverRequest, by: Author) -> SwitchoverReply:
        """Make a standby the owner, unless that differs from the plan that the user has confirmed."""
        situation = self.situation()
        # A repeated request has itself changed the plan.
        if request.plan and request.request_id not in situation.state.requests:
            check_plan("switchover", request.plan, switchover_plan(situation, name, request).digest)
        node = choose_owner(situation, name, request)

        node_name = self.proposer.state.nodes[node].name
        group = self.proposer.state.failover[name]
        if node != group.owner and (request.accept_loss or node != group.successor):
            stamp = self.proposer.stamp(by, request.request_id)
            command = SwitchProject(**stamp, project=name, node=node, accepts_loss=request.accept_loss)
            await self.proposer.commit(command)
        revision = self.proposer.state.revision
        return SwitchoverReply(node=node, node_name=node_name, is_forced=request.accept_loss, state_revision=revision)


def switchover_plan(situation: SchedulingContext, name: ProjectName, request: SwitchoverRequest) -> ActionPlan:
    """Return what `request` would do. Raises the OrcaError with which it would be rejected."""
    node = choose_owner(situation, name, request)
    project = failover_projects(situation.state)[name]
    view = failover_view(situation, name, project)
    gaps = stray_data_gaps(situation.state, situation.statuses, project.specs)
    view = replace(view, protection=protection_with(gaps))
    text = switchover_text(view, situation.state.nodes[node].name, accepts_loss=request.accept_loss)
    return ActionPlan(text=text, digest=plan_digest(text, node))


def choose_owner(situation: SchedulingContext, name: ProjectName, request: SwitchoverRequest) -> NodeId:
    """Return the node that `request` makes the owner of a project. Raises OrcaError if there is none."""
    if (project := failover_projects(situation.state).get(name)) is None:
        raise NotFoundError(f"project {name[:80]!r} does not fail over", hint=f"add {FAILOVER_SETTING} and deploy")
    view = failover_view(situation, name, project)
    wanted = _node_named(situation.state, request.to)
    if not view.volumes:
        raise ConflictError(f"{name} has no volumes in a pool", hint="see orca status")

    if request.accept_loss:
        if not view.has_owner_failed:
            raise ConflictError(f"the owner of {name}, {view.owner_name}, works", hint="leave out --accept-loss")
        # A damaged standby that still has data has intact snapshots, and only cannot replay its journal.
        usable = [standby for standby in view.standbys if standby.has_data and standby.fault in {"", "full", "damaged"}]
        names = {standby.node: standby.node_name for standby in usable}
        return _survivor(name, wanted, names, is_failing_over=view.can_fail_over)

    if view.successor is not None and wanted in {None, view.successor}:
        return view.successor
    if view.has_owner_failed or view.state is FailoverState.SWITCHING:
        raise ConflictError(f"{name} cannot switch over: {view.problem or view.change}")
    if view.successor is not None and wanted == view.owner:
        raise ConflictError(f"{name} is {view.change}", hint="wait for that, then switch back")

    fit = [] if view.is_history_only else fit_successors(situation, project, view)
    if node := _successor(wanted, view.owner, fit):
        return node
    if view.is_history_only:
        return _move_target(situation, view, move_obstacles(situation, project, view), wanted)
    where = "" if wanted is None else f" on {situation.state.nodes[wanted].name}"
    why = next(iter(view.concerns), "it must be current, on a node that is not draining and can run the services")
    raise ConflictError(f"{name} has no standby{where} that can take over: {why}", hint="see orca status")


def _choose_primary(
    state: ClusterState, service: ServiceId, reports: Reports, wanted: NodeId | None, *, is_forced: bool
) -> NodeId:
    group = state.postgres[service]
    name = display_name(service)
    if is_forced:
        names = {node: state.nodes[node].name for node, report in reports.items() if report.copy}
        return _survivor(name, wanted, names, is_failing_over=can_fail_over(group, reports))

    if not state.services[service].replicas:
        raise ConflictError(f"{name} is stopped", hint=f"orca start {name}")
    if problem := describe_problem(state, service, reports):
        raise ConflictError(f"{name} cannot switch over: {problem}")

    streaming = streaming_members(group, reports).values()
    fit = (node for node in streaming if state.nodes[node].availability is not NodeAvailability.DRAINING)
    if node := _successor(wanted, group.primary, fit):
        return node
    where = "a node that is not draining" if wanted is None else f"{state.nodes[wanted].name}, or that is draining"
    raise ConflictError(f"{name} has no streaming standby on {where}", hint=f"see orca ps {name}")


def _successor(wanted: NodeId | None, owner: NodeId | None, fit: Iterable[NodeId]) -> NodeId | None:
    """Return the node that takes over without loss: `wanted` if it is the owner or `fit`, by default the first fit."""
    if wanted is not None and wanted == owner:
        return wanted
    return next((node for node in fit if wanted in {None, node}), None)


def _survivor(name: str, wanted: NodeId | None, copies: Mapping[NodeId, str], *, is_failing_over: bool) -> NodeId:
    """Return the node that takes over although it may lack writes. The user must name one of those with `copies`."""
    if is_failing_over:
        raise ConflictError(f"{name} is failing over by itself and will lose no confirmed write; wait for that")
    if wanted is None or wanted not in copies:
        names = ", ".join(sorted(copies.values())) or "none has one"
        raise InvalidRequestError(f"name a node with a complete copy of {name}: {names}")
    return wanted


def _move_target(
    situation: SchedulingContext, view: FailoverView, obstacles: dict[NodeId, str], wanted: NodeId | None
) -> NodeId:
    if wanted is not None and (why := obstacles.get(wanted, "is unreachable")):
        raise ConflictError(f"{view.project} cannot move to {situation.state.nodes[wanted].name}: {why}")
    if missing := describe_missing_standby(situation, obstacles):
        raise ConflictError(f"{view.project} cannot move: {missing}")
    suitable = [node for node, obstacle in obstacles.items() if not obstacle]
    return wanted or min(suitable, key=lambda node: (node not in view.members, node))


def _node_named(state: ClusterState, name: str | None) -> NodeId | None:
    found = next((node.id for node in state.nodes.values() if name in {node.id, node.name}), None)
    if name is not None and found is None:
        raise NotFoundError(f"there is no node {name[:80]!r}", hint="see orca nodes")
    return found
