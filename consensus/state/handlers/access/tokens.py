"""Create, redeem, revoke and validate join tokens and API tokens."""

import hmac
from typing import Final, assert_never

import msgspec

from consensus.state.cluster import ClusterState
from consensus.state.commands import (
    CreateApiToken,
    CreateJoinToken,
    RedeemJoinToken,
    RevokeApiToken,
    RevokeJoinToken,
    TokenCommand,
)
from consensus.state.handlers.access.git_webhooks import disable_webhooks
from consensus.state.handlers.results_and_validation import (
    HASH_BYTES,
    NOTHING,
    TEXT_MAX,
    CommandRejected,
    HandlerResult,
    check_capacity,
    check_hash,
    check_text,
    check_time,
    touch,
)
from consensus.state.queries.access.sso_access import is_admin
from consensus.state.queries.access.sso_users import owner_for, token_of
from consensus.state.records.access import ApiTokenRecord, JoinTokenRecord, Redemption
from consensus.state.schema_changes import SchemaChange
from orca.model.access.api_token import SESSION_ID_PREFIX
from orca.model.access.roles_and_ca_states import ApiRole
from orca.model.ids import StateRevision, TokenId
from orca.model.units import WallMs

TOKENS_MAX: Final = 1_000
USES_MAX: Final = 1_000
PROJECTS_MAX: Final = 100
EXPIRED_KEPT_MS: Final = 7 * 86_400_000
"""Expired tokens are kept for a week, so that the error can say that they expired."""


def apply_token(state: ClusterState, at: StateRevision, command: TokenCommand) -> HandlerResult:
    """Apply a token command."""
    match command:
        case CreateJoinToken():
            _create_join_token(state, command)
        case CreateApiToken():
            _create_api_token(state, command)
        case RevokeJoinToken():
            if state.join_tokens.pop(command.token, None) is None:
                raise CommandRejected("not_found", f"there is no join token {command.token}")
        case RevokeApiToken():
            revoked = state.api_tokens.pop(command.token, None)
            if revoked is None:
                raise CommandRejected("not_found", f"there is no API token {command.token}")
            disable_webhooks(state, revoked.name)
        case _:
            assert_never(command)
    touch(state, at)
    return NOTHING


def _check_new(state: ClusterState, command: CreateJoinToken | CreateApiToken) -> None:
    check_text("the token ID", command.token)
    check_hash(f"token {command.token}", command.secret_hash)
    if command.token in state.join_tokens or command.token in state.api_tokens:
        raise CommandRejected("conflict", f"token {command.token} already exists")
    if command.expires_at_ms is not None:
        check_time("the token's expiry", command.expires_at_ms)
        if command.expires_at_ms <= command.at_ms:
            raise CommandRejected("invalid_request", "the token would already be expired; choose a later expiry")

    # Otherwise a request that was in progress during a revocation would leave a new token behind.
    if state.schema >= SchemaChange.SSO_SUBJECTS and _is_revoked(state, command.actor):
        raise CommandRejected("forbidden", f"{command.actor} was revoked")


def _is_revoked(state: ClusterState, actor: str) -> bool:
    kind, _, name = actor.partition(":")
    if kind == "sso":
        return not is_admin(state, name)
    return kind == "token" and token_of(state, actor) is None


def _create_join_token(state: ClusterState, command: CreateJoinToken) -> None:
    _check_new(state, command)
    check_text("the note", command.note, length_max=TEXT_MAX, may_be_empty=True)
    if not 1 <= command.uses <= USES_MAX:
        raise CommandRejected(
            "invalid_request", f"invalid number of uses {command.uses} for a join token: must be 1 to {USES_MAX}"
        )
    limit = command.earliest_ms - EXPIRED_KEPT_MS
    kept = {name: one for name, one in state.join_tokens.items() if one.expires_at_ms > limit}
    check_capacity("join tokens", len(kept), TOKENS_MAX, "revoke some")
    kept[command.token] = JoinTokenRecord(
        id=command.token,
        secret_hash=command.secret_hash,
        role=command.role,
        uses_left=command.uses,
        expires_at_ms=command.expires_at_ms,
        created_at_ms=command.at_ms,
        created_by=command.actor,
        note=command.note,
        owner=owner_for(state, command.actor),
    )
    state.join_tokens = kept


def _create_api_token(state: ClusterState, command: CreateApiToken) -> None:
    _check_new(state, command)
    check_text("the token's name", command.name)
    for project in command.projects:
        check_text("a project's name", project)
    if len(command.projects) > PROJECTS_MAX:
        raise CommandRejected("invalid_request", f"a token can name at most {PROJECTS_MAX} projects")
    if command.role is ApiRole.ADMIN and command.projects:
        raise CommandRejected(
            "invalid_request", "an admin token covers the whole cluster; omit the projects, or use the deployer role"
        )
    limit = command.earliest_ms - EXPIRED_KEPT_MS
    kept = {
        name: one for name, one in state.api_tokens.items() if one.expires_at_ms is None or one.expires_at_ms > limit
    }
    if any(one.name == command.name for one in kept.values()):
        raise CommandRejected(
            "conflict", f"an API token named {command.name} already exists; revoke it or choose another name"
        )
    created = [token for token in kept.values() if not token.user]  # sessions have their own limit
    check_capacity("API tokens", len(created), TOKENS_MAX, "revoke some")

    # A new token may get the name of a forgotten one, and must not revive its webhooks.
    if state.schema >= SchemaChange.WEBHOOK_EXPIRY:
        disable_webhooks(state, command.name)

    kept[command.token] = ApiTokenRecord(
        id=command.token,
        name=command.name,
        secret_hash=command.secret_hash,
        role=command.role,
        created_at_ms=command.at_ms,
        created_by=command.actor,
        projects=tuple(sorted(dict.fromkeys(command.projects))),
        expires_at_ms=command.expires_at_ms,
        owner=owner_for(state, command.actor),
    )
    state.api_tokens = kept


def join_token_problem(state: ClusterState, token: TokenId, secret_hash: bytes, at_ms: WallMs) -> str:
    """Return why a join token is invalid, or an empty string. Remaining uses are not checked.

    Nodes also call this before proposing, so invalid tokens never reach the log. An unknown token and a wrong secret
    have the same message and timing, so guessing reveals nothing.
    """
    record = state.join_tokens.get(token)
    is_right = hmac.compare_digest(bytes(HASH_BYTES) if record is None else record.secret_hash, secret_hash)
    if record is None or not is_right:
        return f"the join token {token} is not valid: mistyped, revoked or for another cluster; create a new one"
    if at_ms >= record.expires_at_ms:
        late_s = (at_ms - record.expires_at_ms) // 1000
        return f"the join token {token} expired {late_s} s ago; create a new one"
    return ""


def api_token_problem(state: ClusterState, token: TokenId, secret_hash: bytes, at_ms: WallMs) -> str:
    """Return why an API token is invalid at `at_ms`, or an empty string.

    An unknown token and a wrong secret have the same message and timing.
    """
    record = state.api_tokens.get(token)
    is_right = hmac.compare_digest(bytes(HASH_BYTES) if record is None else record.secret_hash, secret_hash)
    is_valid = record is not None and is_right and not record.is_expired(at_ms)
    if not is_valid and token.startswith(SESSION_ID_PREFIX):
        return "the session has expired or was revoked"
    if record is None or not is_right:
        return "the API token is not valid: mistyped or revoked"
    if record.expires_at_ms is not None and at_ms >= record.expires_at_ms:
        return f"the API token {record.name} expired {(at_ms - record.expires_at_ms) // 1000} s ago; create a new one"
    return ""


def _is_repeated(token: JoinTokenRecord, command: RedeemJoinToken) -> bool:
    """Return whether the same node has already redeemed this token with the same key."""
    return any(one.node == command.node and one.key == command.key for one in token.redeemed)


def spend_join_token(state: ClusterState, command: RedeemJoinToken) -> JoinTokenRecord:
    """Return the token with this redemption recorded. The caller stores it once all other checks pass."""
    problem = join_token_problem(state, command.token, command.secret_hash, command.at_ms)
    if problem:
        raise CommandRejected("forbidden", problem)
    token = state.join_tokens[command.token]
    # A node that left is no longer a member, so it consumes another use.
    if command.node in state.nodes and _is_repeated(token, command):
        return token
    if token.uses_left < 1:
        by = ", ".join(one.node for one in token.redeemed[-3:])
        raise CommandRejected("forbidden", f"the join token {token.id} is used up (by {by}); create a new one")
    redemption = Redemption(node=command.node, key=command.key, at_ms=command.at_ms)
    return msgspec.structs.replace(token, uses_left=token.uses_left - 1, redeemed=(*token.redeemed, redemption))
