"""API tokens and the audit log: `/v1/api-tokens` and `/v1/audit`."""

from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Final

from node.api.audit_reader import AuditLog
from node.api.permissions import ADMIN, Permission, Scope
from node.api.query_param_types import AuditQuery, ReadQuery, RevokeQuery
from node.api.routing import WRITE_ERRORS, Call, NoBody, NoQuery, route
from node.api.token_management import ApiTokens
from node.core.state.freshness import StateReader
from orca.errors import ConflictError, NotAvailableError, NotFoundError
from orca.http import Response
from orca.model.access.api_tokens_and_audit import ApiTokensReply, ApiTokenView, AuditReply, CreateApiTokenRequest
from orca.model.ids import LogIndex, TokenId
from orca.model.units import WallMs

_route: Final = partial(route, tag="access")


@dataclass(frozen=True)
class ApiTokenEndpoints:
    """Endpoints that manage API tokens and read the audit log."""

    tokens: ApiTokens
    audit: AuditLog
    reader: StateReader

    @_route(
        "POST",
        "/v1/api-tokens",
        Permission(ADMIN, Scope.CLUSTER, action="create_api_token"),
        summary="Create an API token from the hash of its secret",
        status=201,
        errors=(ConflictError, *WRITE_ERRORS),
    )
    async def create_api_token(self, call: Call[NoQuery, CreateApiTokenRequest]) -> ApiTokenView:
        """The client keeps the secret; the cluster stores only its hash."""
        call.subject = f"token {call.body.name} ({call.body.id})"
        return await self.tokens.create(call.body, by=call.author)

    @_route("GET", "/v1/api-tokens", Permission(ADMIN, Scope.CLUSTER), summary="List API tokens, without their secrets")
    async def list_api_tokens(self, call: Call[ReadQuery, NoBody]) -> ApiTokensReply:
        return ApiTokensReply(observation=self.reader.observation(), tokens=self.tokens.views())

    @_route(
        "DELETE",
        "/v1/api-tokens/{id}",
        Permission(ADMIN, Scope.CLUSTER, action="revoke_api_token"),
        summary="Revoke an API token; its webhooks are disabled and its open streams close within seconds",
        status=204,
        errors=(NotFoundError, *WRITE_ERRORS),
        variables={"id": "the token ID"},
        reply_media="",
    )
    async def revoke_api_token(self, call: Call[RevokeQuery, NoBody]) -> Response:
        token = TokenId(call.path["id"])
        await self.tokens.revoke(token, request_id=call.query.request_id, by=call.author)
        with suppress(NotAvailableError):
            await self.reader.catch_up()  # so that this node's next webhook list shows the result
        return Response(status=204)

    @_route(
        "GET",
        "/v1/audit",
        Permission(ADMIN, Scope.CLUSTER),
        summary="List audit records: actor, action, origin and outcome",
    )
    async def list_audit(self, call: Call[AuditQuery, NoBody]) -> AuditReply:
        """Return the retained records of changes and denied requests."""
        query = call.query
        records = await self.audit.page(
            limit=query.limit,
            before=None if query.before is None else LogIndex(query.before),
            since_ms=None if query.since_ms is None else WallMs(query.since_ms),
            actor=query.actor,
            subject=query.subject,
            action=query.action,
        )
        return AuditReply(observation=self.reader.observation(), records=records)
