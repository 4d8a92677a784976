"""What uses a node's disk: `/v1/nodes/{node}/disk`."""

from dataclasses import dataclass

from node.api.peer_client import describe_unreachable
from node.api.permissions import VIEWER, Permission, Scope
from node.api.routing import Call, NoBody, NoQuery, route
from node.workloads.disk_survey import DiskSurvey
from orca.client.volumes import DISK_TIMEOUT_S
from orca.errors import NodeUnreachableError, NotFoundError
from orca.model.ids import NodeId
from orca.model.nodes.disk_usage import DiskReply


@dataclass(frozen=True)
class DiskEndpoints:
    """Each node measures its own disk."""

    survey: DiskSurvey

    @route(
        "GET",
        "/v1/nodes/{node}/disk",
        Permission(VIEWER, Scope.CLUSTER),
        summary="Show what uses a node's disk, and how to free it",
        tag="cluster",
        variables={"node": "the node's ID"},
        errors=(NotFoundError, NodeUnreachableError),
    )
    async def show_disk(self, call: Call[NoQuery, NoBody]) -> DiskReply:
        node = NodeId(call.path["node"])
        if node == self.survey.node:
            return await self.survey.run()
        if call.far is None or node not in call.far.others():
            raise NotFoundError(f"there is no node with the ID {node[:80]!r}", hint="see `orca nodes --json`")
        try:
            async with call.far.client(node, call.caller, answer_s=DISK_TIMEOUT_S) as client:
                return await client.about_volumes.disk(node)
        except NodeUnreachableError as error:
            raise NodeUnreachableError(describe_unreachable(call.far.unreachable(node, error))) from error
