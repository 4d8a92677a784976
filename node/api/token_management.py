"""Look up, list, create and revoke API tokens."""

from consensus.state.cluster import ApiTokenRecord
from consensus.state.commands import CreateApiToken, RevokeApiToken
from consensus.state.handlers.access.tokens import api_token_problem
from node.core.clock.node_clock import time_for_token
from node.core.state.proposer import Proposer
from orca.errors import UnauthorizedError
from orca.model.access.api_token import SESSION_ID_PREFIX
from orca.model.access.api_tokens_and_audit import ApiTokenView, CreateApiTokenRequest
from orca.model.access.roles_and_ca_states import Author, TokenGrant
from orca.model.ids import RequestId, TokenId
from orca.model.units import WallMs


class ApiTokens:
    """The cluster's API tokens, read from this node's state."""

    def __init__(self, proposer: Proposer) -> None:
        self._proposer = proposer

    def authenticate(self, token: TokenId, secret_hash: bytes) -> TokenGrant:
        """Return the token's grant. Raises UnauthorizedError if it is unknown, wrong or expired."""
        problem = api_token_problem(
            self._proposer.state, token, secret_hash, time_for_token(self._proposer.clock, token)
        )
        if problem:
            hint = "sign in again; on the command line, run `orca login`" if token.startswith(SESSION_ID_PREFIX) else ""
            raise UnauthorizedError(problem, hint=hint)
        return _grant(self._proposer.state.api_tokens[token])

    def grant(self, token: TokenId) -> TokenGrant | None:
        """Return the current grant of an authenticated token, or None if it was revoked or has expired."""
        record = self._proposer.state.api_tokens.get(token)
        if record is None or record.is_expired(time_for_token(self._proposer.clock, token)):
            return None
        return _grant(record)

    def views(self) -> tuple[ApiTokenView, ...]:
        """Return all tokens sorted by name, including expired ones that have not been pruned."""
        found = sorted(self._proposer.state.api_tokens.values(), key=lambda one: one.name)
        return tuple(_view(record, time_for_token(self._proposer.clock, record.id)) for record in found)

    async def create(self, request: CreateApiTokenRequest, *, by: Author) -> ApiTokenView:
        """Create a token; idempotent per request ID. Raises ConflictError if the name is taken."""
        stamp = self._proposer.stamp(by, request.request_id or None)
        now = stamp["at_ms"]
        expires_at_ms = None if request.ttl_s is None else WallMs(now + request.ttl_s * 1000)
        command = CreateApiToken(
            **stamp,
            token=request.id,
            name=request.name,
            secret_hash=bytes.fromhex(request.secret_hash),
            role=request.role,
            projects=request.projects,
            expires_at_ms=expires_at_ms,
        )
        await self._proposer.commit(command)
        return ApiTokenView(
            id=request.id,
            name=request.name,
            role=request.role,
            created_at_ms=now,
            created_by=by.actor,
            projects=tuple(sorted(set(request.projects))),
            expires_at_ms=expires_at_ms,
        )

    async def revoke(self, token: TokenId, *, request_id: RequestId | None, by: Author) -> None:
        """Revoke a token. Raises NotFoundError."""
        command = RevokeApiToken(
            **self._proposer.stamp(by, request_id or None),
            token=token,
        )
        await self._proposer.commit(command)


def _grant(record: ApiTokenRecord) -> TokenGrant:
    return TokenGrant(token=record.id, name=record.name, role=record.role, projects=record.projects, user=record.user)


def _view(record: ApiTokenRecord, now: WallMs) -> ApiTokenView:
    return ApiTokenView(
        id=record.id,
        name=record.name,
        role=record.role,
        created_at_ms=record.created_at_ms,
        created_by=record.created_by,
        projects=record.projects,
        expires_at_ms=record.expires_at_ms,
        is_expired=record.is_expired(now),
        user=record.user,
    )
