"""Labels, cordons, drains, rebalancing and placement explanations."""

from dataclasses import dataclass
from typing import Final

import msgspec

from node.api.permissions import ADMIN, VIEWER, Permission, Scope
from node.api.query_param_types import ReadQuery
from node.api.routing import CHANGE_ERRORS, WRITE_ERRORS, BodyKind, Call, NoBody, NoQuery, route
from node.cluster.node_admin_and_placement import NodeAdmin
from orca.errors import AmbiguousNameError, NotFoundError
from orca.model.ids import ProjectName, ServiceName, service_id
from orca.model.nodes.placement import (
    CordonRequest,
    DrainRequest,
    LabelRequest,
    NodeCareReply,
    UndrainRequest,
    WhyReply,
)
from orca.model.nodes.rebalancing import RebalanceReply, RebalanceRequest

_NODE: Final = {"node": "the node's name or ID"}


def _action(name: str, summary: str, request: type[msgspec.Struct], body: BodyKind = BodyKind.JSON_OR_EMPTY) -> route:
    """Declare `POST /v1/nodes/{node}/NAME`."""
    return route(
        "POST",
        f"/v1/nodes/{{node}}/{name}",
        Permission(ADMIN, Scope.CLUSTER, action=f"{name}_node"),
        summary=summary,
        tag="nodes",
        reply=NodeCareReply,
        body=body,
        request=request,
        errors=(AmbiguousNameError, *CHANGE_ERRORS),
        variables=_NODE,
    )


@dataclass(frozen=True)
class NodeAdminEndpoints:
    """Endpoints for node maintenance and placement explanations."""

    admin: NodeAdmin

    @route(
        "GET",
        "/v1/services/{project}/{name}/why",
        Permission(VIEWER, Scope.PATH),
        summary="Explain a service's placement and which nodes could run another replica",
        tag="services",
        errors=(NotFoundError,),
        variables={"project": "the service's project", "name": "the service's name"},
    )
    async def show_why(self, call: Call[ReadQuery, NoBody]) -> WhyReply:
        service = service_id(ProjectName(call.path["project"]), ServiceName(call.path["name"]))
        return self.admin.explain_placement(service)

    @route(
        "GET",
        "/v1/nodes/{node}",
        Permission(VIEWER, Scope.CLUSTER),
        summary="Show a node's availability, labels and remaining replicas",
        tag="nodes",
        errors=(NotFoundError, AmbiguousNameError),
        variables=_NODE,
    )
    async def show_care(self, call: Call[NoQuery, NoBody]) -> NodeCareReply:
        return self.admin.describe(call.path["node"])

    @_action("label", "Set and remove labels of a node", LabelRequest, BodyKind.JSON)
    async def label(self, call: Call[NoQuery, LabelRequest]) -> NodeCareReply:
        return await self.admin.label(call.path["node"], call.body, by=call.author)

    @_action("cordon", "Stop placing new replicas on a node", CordonRequest)
    async def cordon(self, call: Call[NoQuery, CordonRequest]) -> NodeCareReply:
        return await self.admin.cordon(call.path["node"], call.body, by=call.author)

    @_action("drain", "Move the replicas of a node to other nodes", DrainRequest)
    async def drain(self, call: Call[NoQuery, DrainRequest]) -> NodeCareReply:
        return await self.admin.drain(call.path["node"], call.body, by=call.author)

    @_action("undrain", "Make a node schedulable again", UndrainRequest)
    async def undrain(self, call: Call[NoQuery, UndrainRequest]) -> NodeCareReply:
        return await self.admin.undrain(call.path["node"], call.body, by=call.author)

    @route(
        "POST",
        "/v1/rebalance",
        Permission(ADMIN, Scope.CLUSTER, action="change_settings"),
        summary="List replicas that would be better placed elsewhere, and optionally set the rebalancing policy",
        tag="nodes",
        body=BodyKind.JSON_OR_EMPTY,
        errors=WRITE_ERRORS,
    )
    async def rebalance(self, call: Call[NoQuery, RebalanceRequest]) -> RebalanceReply:
        return await self.admin.rebalance(call.body, by=call.author)
