"""The plan of a drain, with what its services would lose: `/v1/nodes/{node}/drain/plan`."""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import Annotated

import msgspec
from msgspec.structs import replace

from node.api.caller import Caller
from node.api.permissions import ADMIN, Permission, Scope
from node.api.routing import Call, NoBody, route
from node.cluster.node_admin_and_placement import NodeAdmin
from node.services.queries import ServiceQueries
from orca.errors import AmbiguousNameError, NotAvailableError, NotFoundError
from orca.messages.move_warnings import drain_warnings, stopped_write_warnings
from orca.model.nodes.loss import NodeLossReply
from orca.model.nodes.placement import DrainRequest
from orca.model.projects.views import ActionPlan


class DrainQuery(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The options of the drain that is planned."""

    with_volumes: Annotated[bool, msgspec.Meta(description="Also move the node's volumes")] = False


@dataclass(frozen=True)
class DrainPlanEndpoints:
    """`predict_loss` takes a node."""

    admin: NodeAdmin
    queries: ServiceQueries
    predict_loss: Callable[[str, Caller], Awaitable[NodeLossReply]]

    @route(
        "GET",
        "/v1/nodes/{node}/drain/plan",
        Permission(ADMIN, Scope.CLUSTER),
        summary="Show what a drain would do with each replica of a node",
        tag="nodes",
        errors=(NotFoundError, AmbiguousNameError),
        variables={"node": "the node's name or ID"},
    )
    async def plan_drain(self, call: Call[DrainQuery, NoBody]) -> ActionPlan:
        node = self.admin.describe(call.path["node"]).node
        plan = await self.admin.plan_drain(node, DrainRequest(with_volumes=call.query.with_volumes), by=call.author)

        listed = await self.queries.services()
        warnings = [*plan.text.warnings, *drain_warnings(listed.failover, listed.services, node)]
        for view in listed.failover:
            if view.is_history_only and view.owner == node:
                warnings.append(f"if {view.project} moves, its earlier snapshots do not, and are deleted")
        with suppress(NotAvailableError):  # the drain itself reports a lost quorum
            warnings += stopped_write_warnings(await self.predict_loss(node, call.caller))
        return replace(plan, text=replace(plan.text, warnings=tuple(warnings)))
