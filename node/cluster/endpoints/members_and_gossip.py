"""Members and gossip: `/v1/nodes` and `/v1/gossip`."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import partial
from typing import Final

from msgspec.structs import replace

from consensus.state.records.nodes import NodeRecord
from node.api.permissions import ADMIN, VIEWER, Permission, Scope
from node.api.routing import BodyKind, Call, NoBody, NoQuery, route
from node.cluster.membership import Membership
from node.core.state.freshness import StateReader
from orca.errors import ConflictError, NotAvailableError, PayloadTooLargeError, UnsupportedMediaTypeError
from orca.http import Response
from orca.model.ids import NodeId
from orca.model.nodes.members import GossipKeyReply, GossipReply, KeysReply, NodesReply, RotateRequest, UserEventRequest

_route: Final = partial(route, tag="gossip")


@dataclass(frozen=True)
class GossipEndpoints:
    """Endpoints that list members, control gossip and manage its encryption keys."""

    membership: Membership
    reader: StateReader
    nodes: Callable[[], Mapping[NodeId, NodeRecord]]

    @_route(
        "GET", "/v1/nodes", Permission(VIEWER, Scope.SHARED), summary="List members as seen by this node", tag="cluster"
    )
    async def list_nodes(self, call: Call[NoQuery, NoBody]) -> NodesReply:
        membership, nodes = self.membership, self.nodes()
        members = tuple(
            replace(one, availability=nodes[one.id].availability, is_witness=nodes[one.id].is_witness)
            if one.id and one.id in nodes
            else one
            for one in membership.members()
        )
        return NodesReply(observation=self.reader.observation(), members=members, health_score=membership.health_score)

    @_route(
        "GET",
        "/v1/gossip",
        Permission(VIEWER, Scope.SHARED),
        summary="Show this node's gossip statistics: counters, drops by cause and queues",
    )
    async def show_gossip(self, call: Call[NoQuery, NoBody]) -> GossipReply:
        return self.membership.describe(partial(GossipReply, observation=self.reader.observation()))

    @_route(
        "POST",
        "/v1/gossip/pause",
        Permission(ADMIN, Scope.CLUSTER, action="pause_gossip", is_audited_here=True, is_about_node=True),
        summary="Pause fact exchange on this node; membership is not affected",
    )
    async def pause(self, call: Call[NoQuery, NoBody]) -> GossipReply:
        self.membership.pause(is_paused=True)
        return await self.show_gossip(call)

    @_route(
        "POST",
        "/v1/gossip/resume",
        Permission(ADMIN, Scope.CLUSTER, action="resume_gossip", is_audited_here=True, is_about_node=True),
        summary="Resume fact exchange on this node",
    )
    async def resume(self, call: Call[NoQuery, NoBody]) -> GossipReply:
        self.membership.pause(is_paused=False)
        return await self.show_gossip(call)

    @_route(
        "POST",
        "/v1/gossip/events",
        Permission(ADMIN, Scope.CLUSTER, action="send_event", is_audited_here=True),
        summary="Broadcast a user event to all members; responds once it is queued",
        status=202,
        errors=(PayloadTooLargeError, UnsupportedMediaTypeError),
        reply_media="",
    )
    async def send_event(self, call: Call[NoQuery, UserEventRequest]) -> Response:
        await self.membership.send_event(call.body.name, call.body.payload)
        return Response(status=202)

    @_route(
        "GET",
        "/v1/gossip/keys",
        Permission(ADMIN, Scope.CLUSTER),
        summary="List the members' gossip keys by fingerprint",
        errors=(NotAvailableError,),
    )
    async def list_keys(self, call: Call[NoQuery, NoBody]) -> KeysReply:
        report = await self.membership.list_keys()
        return KeysReply(observation=self.reader.observation(), reports=(report,))

    @_route(
        "GET",
        "/v1/gossip/key",
        Permission(ADMIN, Scope.CLUSTER, action="show_gossip_key", is_audited_here=True),
        summary="Show the gossip encryption key, for joining a Serf agent; access is audited",
        errors=(NotAvailableError,),
    )
    async def show_key(self, call: Call[NoQuery, NoBody]) -> GossipKeyReply:
        return GossipKeyReply(observation=self.reader.observation(), key=await self.membership.show_key())

    @_route(
        "POST",
        "/v1/gossip/keys/rotate",
        Permission(ADMIN, Scope.CLUSTER, action="rotate_gossip_keys", is_audited_here=True),
        summary="Rotate the gossip key on all members; responds when the rotation completes or fails",
        body=BodyKind.JSON_OR_EMPTY,
        errors=(ConflictError, NotAvailableError, UnsupportedMediaTypeError, PayloadTooLargeError),
    )
    async def rotate_keys(self, call: Call[NoQuery, RotateRequest]) -> KeysReply:
        """Respond when all steps have completed or one has failed."""
        request = call.body
        reports, end = await self.membership.rotate_keys(request.key, allow_absent=request.allow_absent)
        return KeysReply(observation=self.reader.observation(), reports=reports, is_done=end.is_done, reason=end.reason)
