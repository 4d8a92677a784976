"""The consequences of losing a node: `/v1/doctor/if-lost`."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Annotated

import msgspec

from node.api.caller import Caller
from node.api.permissions import VIEWER, Permission, Scope
from node.api.routing import Call, NoBody, route
from orca.errors import AmbiguousNameError, NotAvailableError, NotFoundError
from orca.model.nodes.loss import NodeLossReply


class NodeLossQuery(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Query parameters of `GET /v1/doctor/if-lost`."""

    node: Annotated[str, msgspec.Meta(description="a node's name or ID; by default each node in turn")] = ""


@dataclass(frozen=True)
class NodeLossEndpoints:
    """`predict` takes a node, and reports only on the projects of the caller."""

    predict: Callable[[str, Caller], Awaitable[NodeLossReply]]

    @route(
        "GET",
        "/v1/doctor/if-lost",
        Permission(VIEWER, Scope.LIST),
        summary="Predict the outages and data loss if a node were lost",
        tag="cluster",
        errors=(NotFoundError, AmbiguousNameError, NotAvailableError),
    )
    async def predict_node_loss(self, call: Call[NodeLossQuery, NoBody]) -> NodeLossReply:
        """Runs the scheduler on a copy of the state, and changes nothing."""
        return await self.predict(call.query.node, call.caller)
