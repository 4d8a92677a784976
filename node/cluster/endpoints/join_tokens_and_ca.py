"""Join tokens, node removal and the cluster CA: `/v1/tokens`, `/v1/leave` and `/v1/ca`."""

from dataclasses import dataclass
from functools import partial
from typing import Final

import msgspec

from node.api.permissions import ADMIN, VIEWER, Permission, Scope
from node.api.query_param_types import ForceQuery
from node.api.routing import CHANGE_ERRORS, WRITE_ERRORS, BodyKind, Call, NoBody, NoQuery, route
from node.cluster.pki.api_operations import PkiService
from node.core.state.freshness import StateReader
from orca.errors import ConflictError, NotFoundError
from orca.http import Response
from orca.model.access.join_tokens_and_cas import (
    AuthoritiesReply,
    CreateTokenRequest,
    LeaveNodeRequest,
    LeaveReply,
    NodeRemoval,
    TokenReply,
    TokensReply,
)
from orca.model.ids import TokenId

_route: Final = partial(route, tag="trust")


class RotateQuery(msgspec.Struct, frozen=True, kw_only=True):
    """Selects the CA to rotate: the cluster CA or the ingress CA."""

    ingress: bool = False


@dataclass(frozen=True)
class TrustEndpoints:
    """Endpoints for join tokens, node removal and CA rotation."""

    trust: PkiService
    reader: StateReader

    @_route(
        "POST",
        "/v1/tokens",
        Permission(ADMIN, Scope.CLUSTER, action="create_join_token"),
        summary="Create a join token; it is shown only in this response",
        status=201,
        body=BodyKind.JSON_OR_EMPTY,
        errors=(ConflictError, *WRITE_ERRORS),
    )
    async def create_token(self, call: Call[NoQuery, CreateTokenRequest]) -> TokenReply:
        return await self.trust.create_token(call.body, by=call.author)

    @_route("GET", "/v1/tokens", Permission(ADMIN, Scope.CLUSTER), summary="List join tokens, without their secrets")
    async def list_tokens(self, call: Call[NoQuery, NoBody]) -> TokensReply:
        return self.trust.tokens()

    @_route(
        "DELETE",
        "/v1/tokens/{token}",
        Permission(ADMIN, Scope.CLUSTER, action="revoke_join_token"),
        summary="Revoke a join token",
        status=204,
        reply_media="",
        errors=(NotFoundError, *WRITE_ERRORS),
        variables={"token": "the token ID, which is the third segment of the token"},
    )
    async def revoke_token(self, call: Call[NoQuery, NoBody]) -> Response:
        await self.trust.revoke_token(TokenId(call.path["token"]), by=call.author)
        return Response(status=204)

    @_route(
        "DELETE",
        "/v1/nodes/{node}",
        Permission(ADMIN, Scope.CLUSTER, action="remove_node"),
        summary="Remove a node permanently; its certificates and identity are revoked within seconds",
        errors=CHANGE_ERRORS,
        variables={"node": "the node's name or ID"},
    )
    async def remove_node(self, call: Call[ForceQuery, NoBody]) -> NodeRemoval:
        return await self.trust.remove_node(call.path["node"], is_forced=call.query.force, by=call.author)

    @_route(
        "POST",
        "/v1/leave",
        Permission(ADMIN, Scope.CLUSTER, action="leave", is_audited_here=True, is_about_node=True),
        summary="Make this node leave the cluster and shut down",
        body=BodyKind.JSON_OR_EMPTY,
        errors=(ConflictError, *WRITE_ERRORS),
    )
    async def leave(self, call: Call[NoQuery, LeaveNodeRequest]) -> LeaveReply:
        """Respond once the node has left; it shuts down shortly afterwards."""
        await self.trust.leave(is_forced=call.body.force)
        return LeaveReply(observation=self.reader.observation())

    @_route(
        "GET",
        "/v1/ca",
        Permission(VIEWER, Scope.SHARED),
        summary="List the cluster's certificate authorities and the progress of a rotation",
    )
    async def show_authorities(self, call: Call[NoQuery, NoBody]) -> AuthoritiesReply:
        return self.trust.authorities()

    @_route(
        "POST",
        "/v1/ca/rotate",
        Permission(ADMIN, Scope.CLUSTER, action="put_authority"),
        summary="Start a CA rotation; nodes renew their certificates automatically",
        errors=(ConflictError, *WRITE_ERRORS),
    )
    async def rotate_authority(self, call: Call[RotateQuery, NoBody]) -> AuthoritiesReply:
        """Respond once the rotation has started; it completes in the background."""
        trust = self.trust
        return await (trust.rotate_ingress(by=call.author) if call.query.ingress else trust.rotate(by=call.author))
