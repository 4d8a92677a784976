"""Change the primary of a replicated database: `/v1/services/{project}/{name}/switchover`."""

from dataclasses import dataclass

from consensus.postgres.failover import Reports, can_fail_over, primary_report, streaming_copies
from consensus.postgres.health import reports_of
from consensus.state.cluster import ClusterState
from consensus.state.commands.postgres import ResetReplication, SwitchPrimary
from consensus.state.replicated_data.postgres_status import describe_problem
from node.api.permissions import ADMIN, Permission, Scope
from node.api.routing import CHANGE_ERRORS, BodyKind, Call, NoQuery, route
from node.core.observed_state import ObservedTable
from node.core.proposer import Proposer
from node.core.request_to_command import require_service
from orca.errors import ConflictError, InvalidRequestError, NotFoundError
from orca.model.ids import NodeId, ServiceId, display_name
from orca.model.node import NodeAvailability
from orca.model.postgres import SwitchoverReply, SwitchoverRequest


@dataclass(frozen=True)
class SwitchoverEndpoints:
    """The request returns at once; the service's `postgres` field shows the progress."""

    proposer: Proposer
    observed: ObservedTable

    @route(
        "POST",
        "/v1/services/{project}/{name}/switchover",
        Permission(ADMIN, Scope.CLUSTER, action="switch_primary"),
        summary="Make a standby the primary of a replicated database",
        tag="services",
        reply=SwitchoverReply,
        body=BodyKind.JSON_OR_EMPTY,
        request=SwitchoverRequest,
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
    for node in streaming_copies(group, reports).values():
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
