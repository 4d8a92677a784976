"""`GET /v1/routes`: this node's routing table, with reasons."""

from dataclasses import dataclass

from node.api.permissions import VIEWER, Permission, Scope
from node.api.query_param_types import ProjectQuery
from node.api.routing import Call, NoBody, route
from node.core.state.freshness import StateReader
from node.ingress.route_publisher import RoutePublisher
from orca.model.ingress.routes import RoutesReply


@dataclass(frozen=True)
class RouteEndpoints:
    """The endpoint that lists this node's routes."""

    publisher: RoutePublisher
    reader: StateReader

    @route(
        "GET",
        "/v1/routes",
        Permission(VIEWER, Scope.LIST),
        summary="List this node's routes, their replicas, and why any replica gets no traffic",
        tag="services",
    )
    async def list_routes(self, call: Call[ProjectQuery, NoBody]) -> RoutesReply:
        visible = tuple(one for one in self.publisher.views() if call.caller.can_access_service(one.service))
        return RoutesReply(observation=self.reader.observation(), routes=visible)
