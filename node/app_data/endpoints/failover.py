"""Switch a replicated database or a project over to a standby: `…/switchover`."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Annotated

import msgspec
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
from node.api.permissions import ADMIN, Permission, Scope
from node.api.routing import CHANGE_ERRORS, BodyKind, Call, NoBody, NoQuery, route
from node.core.services.lookup import require_service
from node.core.state.observed_state import ObservedTable
from node.core.state.plan_digests import check_plan, plan_digest
from node.core.state.proposer import Proposer
from orca.errors import ConflictError, InvalidRequestError, NotFoundError
from orca.messages.failover import switchover_text
from orca.model.failover.protection import protection_with
from orca.model.failover.views import FAILOVER_SETTING, FailoverState, FailoverView
from orca.model.ids import NodeId, ProjectName, ServiceId, display_name
from orca.model.nodes.facts import NodeAvailability
from orca.model.postgres import ProjectSwitchoverRequest, SwitchoverReply, SwitchoverRequest
from orca.model.projects.views import ActionPlan


class SwitchoverQuery(msgspec.Struct, frozen=True, kw_only=True):
    """The switchover to plan."""

    to: Annotated[str, msgspec.Meta(description="The new owner's name or ID; by default any standby")] | None = None
    accept_loss: Annotated[bool, msgspec.Meta(description="Use a standby that may lack writes")] = False


@dataclass(frozen=True)
class SwitchoverEndpoints:
    """The request returns at once; the `postgres` or `failover` field of `GET /v1/services` shows the progress."""

    proposer: Proposer
    observed: ObservedTable
    situation: Callable[[], SchedulingContext]

    @route(
        "POST",
        "/v1/services/{project}/{name}/switchover",
        Permission(ADMIN, Scope.CLUSTER, action="switch_primary"),
        summary="Make a standby the primary of a replicated database",
        tag="services",
        body=BodyKind.JSON_OR_EMPTY,
        errors=CHANGE_ERRORS,
        variables={"project": "the service's project", "name": "the service's name"},
    )
    async def switch_over(self, call: Call[NoQuery, SwitchoverRequest]) -> SwitchoverReply:
        state, request = self.proposer.state, call.body
        service = require_service(state, ServiceId(f"{call.path['project']}/{call.path['name']}")).id
        if (group := state.postgres.get(service)) is None:
            raise ConflictError(f"{display_name(service)} is not a replicated database; deploy it with `postgres`")
        reports = reports_of(group, state.allocations_of(service), self.observed.statuses.get, self.observed.nodes)
        is_forced = request.accept_loss and primary_report(group, reports) is None
        node = (_survivor if is_forced else _successor)(state, service, reports, _named(state, request.to))
        reply = SwitchoverReply(node=node, node_name=state.nodes[node].name, is_forced=is_forced)
        if is_forced or node != group.primary:
            stamp = self.proposer.stamp(call.author, request.request_id)
            kind = ResetReplication if is_forced else SwitchPrimary
            await self.proposer.commit(kind(**stamp, service=service, node=node))
        return reply

    @route(
        "GET",
        "/v1/projects/{project}/switchover/plan",
        Permission(ADMIN, Scope.CLUSTER),
        summary="Show what a switchover of a project would do",
        tag="services",
        errors=(NotFoundError, ConflictError),
        variables={"project": "the project's name"},
    )
    async def plan_switchover(self, call: Call[SwitchoverQuery, NoBody]) -> ActionPlan:
        request = SwitchoverRequest(to=call.query.to, accept_loss=call.query.accept_loss)
        return switchover_plan(self.situation(), ProjectName(call.path["project"]), request)

    @route(
        "POST",
        "/v1/projects/{project}/switchover",
        Permission(ADMIN, Scope.CLUSTER, action="switch_project"),
        summary="Make a standby the owner of a project that fails over",
        tag="services",
        body=BodyKind.JSON_OR_EMPTY,
        errors=CHANGE_ERRORS,
        variables={"project": "the project's name"},
    )
    async def switch_project(self, call: Call[NoQuery, ProjectSwitchoverRequest]) -> SwitchoverReply:
        name, request = ProjectName(call.path["project"]), call.body
        situation = self.situation()
        # A repeated request has itself changed the plan.
        if request.plan and request.request_id not in situation.state.requests:
            check_plan("switchover", request.plan, switchover_plan(situation, name, request).digest)

        node = choose_owner(situation, name, request)
        state = self.proposer.state
        node_name = state.nodes[node].name
        group = state.failover[name]
        if node != group.owner and (request.accept_loss or node != group.successor):
            stamp = self.proposer.stamp(call.author, request.request_id)
            await self.proposer.commit(
                SwitchProject(**stamp, project=name, node=node, accepts_loss=request.accept_loss)
            )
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
    view, wanted = failover_view(situation, name, project), _named(situation.state, request.to)
    if not view.volumes:
        raise ConflictError(f"{name} has no volumes in a pool", hint="see orca status")
    if request.accept_loss:
        return _surviving_standby(view, wanted)
    if view.successor is not None and wanted in {None, view.successor}:
        return view.successor
    if view.has_owner_failed or view.state is FailoverState.SWITCHING:
        raise ConflictError(f"{name} cannot switch over: {view.problem or view.change}")
    if wanted is not None and wanted == view.owner:
        if view.successor is not None:
            raise ConflictError(f"{name} is {view.change}", hint="wait for that, then switch back")
        return wanted
    if view.is_history_only:
        return _move_target(situation, view, move_obstacles(situation, project, view), wanted)
    for node in fit_successors(situation, project, view):
        if wanted in {None, node}:
            return node
    where = "" if wanted is None else f" on {situation.state.nodes[wanted].name}"
    why = next(iter(view.concerns), "it must be current, on a node that is not draining and can run the services")
    raise ConflictError(f"{name} has no standby{where} that can take over: {why}", hint="see orca status")


def _move_target(
    situation: SchedulingContext, view: FailoverView, obstacles: dict[NodeId, str], wanted: NodeId | None
) -> NodeId:
    if wanted is not None and (why := obstacles.get(wanted, "is unreachable")):
        raise ConflictError(f"{view.project} cannot move to {situation.state.nodes[wanted].name}: {why}")
    if missing := describe_missing_standby(situation, obstacles):
        raise ConflictError(f"{view.project} cannot move: {missing}")
    suitable = [node for node, obstacle in obstacles.items() if not obstacle]
    return wanted or min(suitable, key=lambda node: (node not in view.members, node))


def _surviving_standby(view: FailoverView, wanted: NodeId | None) -> NodeId:
    name = view.project
    if not view.has_owner_failed:
        raise ConflictError(f"the owner of {name}, {view.owner_name}, works", hint="leave out --accept-loss")
    if view.can_fail_over:
        raise ConflictError(f"{name} is failing over by itself and will lose no confirmed write; wait for that")
    # A damaged standby that still has data has intact snapshots, and only cannot replay its journal.
    usable = {
        standby.node: standby.node_name
        for standby in view.standbys
        if standby.has_data and standby.fault in {"", "full", "damaged"}
    }
    if wanted is None or wanted not in usable:
        names = ", ".join(sorted(usable.values())) or "none has one"
        raise InvalidRequestError(f"name a node with a complete copy of {name}: {names}")
    return wanted


def _named(state: ClusterState, name: str | None) -> NodeId | None:
    found = next((one.id for one in state.nodes.values() if name in {one.id, one.name}), None)
    if name is not None and found is None:
        raise NotFoundError(f"there is no node {name[:80]!r}", hint="see orca nodes")
    return found


def _successor(state: ClusterState, service: ServiceId, reports: Reports, wanted: NodeId | None) -> NodeId:
    group, name = state.postgres[service], display_name(service)
    if not state.services[service].replicas:
        raise ConflictError(f"{name} is stopped", hint=f"orca start {name}")
    if problem := describe_problem(state, service, reports):
        raise ConflictError(f"{name} cannot switch over: {problem}")
    if wanted == group.primary:
        return wanted
    for node in streaming_members(group, reports).values():
        if wanted in {None, node} and state.nodes[node].availability is not NodeAvailability.DRAINING:
            return node
    where = "a node that is not draining" if wanted is None else f"{state.nodes[wanted].name}, or that is draining"
    raise ConflictError(f"{name} has no streaming standby on {where}", hint=f"see orca ps {name}")


def _survivor(state: ClusterState, service: ServiceId, reports: Reports, wanted: NodeId | None) -> NodeId:
    name = display_name(service)
    if can_fail_over(state.postgres[service], reports):
        raise ConflictError(f"{name} is failing over by itself and will lose nothing; wait for that")
    usable = sorted(state.nodes[node].name for node, one in reports.items() if one.copy)
    if wanted is None or state.nodes[wanted].name not in usable:
        raise InvalidRequestError(f"name a node with a complete copy of {name}: {', '.join(usable) or 'none has one'}")
    return wanted
