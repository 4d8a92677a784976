"""Handle single sign-on: its settings and rules, its users, and their sessions, which are API tokens."""

from typing import Final, assert_never

from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from consensus.state.commands import EncryptedEntry, PutSecrets
from consensus.state.commands.sso import PutSso, PutSsoRule, RemoveSso, RemoveSsoRule, RevokeSsoUser, SignIn, SsoCommand
from consensus.state.handlers.results_and_validation import (
    NOTHING,
    CommandRejected,
    HandlerResult,
    check_capacity,
    check_hash,
    check_text,
    touch,
)
from consensus.state.handlers.secrets import apply_secret
from consensus.state.queries.access.sso_access import Access, access_for, access_of, may_deploy
from consensus.state.queries.access.sso_users import (
    name_for,
    present_name,
    prune_former_users,
    remove_user,
    store_user,
    stored_names,
)
from consensus.state.records.access import ApiTokenRecord, SsoUserRecord
from consensus.state.schema_changes import SchemaChange
from orca.model.access.roles_and_ca_states import ApiRole
from orca.model.access.sso import SsoRule
from orca.model.ids import StateRevision
from orca.model.secrets.references import SSO_CLIENT_SECRET
from orca.model.units import WallMs

RULES_MAX: Final = 200
PRINCIPALS_MAX: Final = RULES_MAX
"""The principals kept for a user. There is always room for those that match a rule."""
USERS_MAX: Final = 1_000
SESSIONS_PER_USER_MAX: Final = 10
"""The limit is per user, so that signing in takes nothing from another user, or from the limit of API tokens."""
SESSION_TTL_S_MAX: Final = 30 * 86_400


def apply_sso(state: ClusterState, at: StateRevision, command: SsoCommand) -> HandlerResult:
    """Apply a single sign-on command."""
    match command:
        case PutSso():
            _put_settings(state, at, command)
        case RemoveSso():
            _turn_off(state)
        case PutSsoRule():
            _put_rule(state, command.rule)
        case RemoveSsoRule():
            if state.sso_rules.pop(command.principal, None) is None:
                raise CommandRejected("not_found", f"there is no rule for {command.principal[:80]!r}; see `orca sso`")
        case SignIn():
            _sign_in(state, command)
        case RevokeSsoUser():
            _revoke(state, command)
        case _:
            assert_never(command)

    _withdraw_lost_access(state, command.earliest_ms)
    prune_former_users(state)
    touch(state, at)
    return NOTHING


def _put_settings(state: ClusterState, at: StateRevision, command: PutSso) -> None:
    settings = command.settings
    check_text("the client ID", settings.client_id)
    check_text("the groups claim", settings.groups_claim)
    if not 1 <= settings.session_ttl_s <= SESSION_TTL_S_MAX:
        raise CommandRejected("invalid_request", "the lifetime of a session must be between 1 second and 30 days")

    entry = EncryptedEntry(secret=SSO_CLIENT_SECRET, key_version=command.key_version, ciphertext=command.ciphertext)
    put = PutSecrets(request_id=command.request_id, at_ms=command.at_ms, actor=command.actor, entries=(entry,))
    apply_secret(state, at, put)

    former = state.settings.sso
    if former is not None and (former.issuer, former.groups_claim) != (settings.issuer, settings.groups_claim):
        _remove_all_users(state)  # their groups come from a source that is no longer trusted
    state.settings = replace(state.settings, sso=settings)


def _turn_off(state: ClusterState) -> None:
    if state.settings.sso is None:
        raise CommandRejected("not_found", "single sign-on is already off")
    state.settings = replace(state.settings, sso=None)
    state.secrets.pop(SSO_CLIENT_SECRET, None)
    _remove_all_users(state)


def _remove_all_users(state: ClusterState) -> None:
    for name in list(state.sso_users):
        remove_user(state, name)


def _revoke(state: ClusterState, command: RevokeSsoUser) -> None:
    name = present_name(state, command.user)
    if name is None:
        raise CommandRejected("not_found", f"there is no user {command.user[:80]!r}; see `orca sso`")

    if name in state.sso_users:
        remove_user(state, name)
    if not command.ends_all:
        return

    state.api_tokens = {key: token for key, token in state.api_tokens.items() if token.owner != name}
    state.join_tokens = {key: token for key, token in state.join_tokens.items() if token.owner != name}
    for hook in list(state.webhooks.values()):
        if hook.owner == name:
            state.webhooks[hook.id] = replace(hook, is_disabled=True)


def _put_rule(state: ClusterState, rule: SsoRule) -> None:
    for project in rule.projects:
        check_text("a project's name", project)
    if rule.role is ApiRole.ADMIN and rule.projects:
        raise CommandRejected(
            "invalid_request", "the admin role covers the whole cluster; omit the projects, or use the deployer role"
        )
    if rule.principal not in state.sso_rules:
        check_capacity("sign-in rules", len(state.sso_rules), RULES_MAX, "use groups instead of addresses")
    state.sso_rules[rule.principal] = rule


def _sign_in(state: ClusterState, command: SignIn) -> None:
    _check_sign_in(state, command)
    settings = state.settings.sso
    access = access_for(state, command.principals)
    if settings is None or settings.issuer != command.issuer or access is None:
        raise CommandRejected("forbidden", "the settings of single sign-on have just changed; sign in again")

    name = _admit_user(state, command)
    state.api_tokens[command.token] = ApiTokenRecord(
        id=command.token,
        name=command.token,
        user=name,
        secret_hash=command.secret_hash,
        role=access.role,
        projects=access.projects,
        created_at_ms=command.at_ms,
        created_by=command.actor,
        expires_at_ms=WallMs(command.at_ms + settings.session_ttl_s * 1000),
    )
    oldest_first = [token.id for token in state.api_tokens.values() if token.user == name]
    for surplus in oldest_first[:-SESSIONS_PER_USER_MAX]:
        del state.api_tokens[surplus]


def _admit_user(state: ClusterState, command: SignIn) -> str:
    """Add or update the user, and return their name."""
    stored = stored_names(state, command.issuer, command.subject, command.user)
    name = name_for(state, command.issuer, command.subject, command.user)
    if present_name(state, name) not in (None, *stored):
        raise CommandRejected("conflict", f"another user is called {name}; an admin can run `orca sso revoke`")
    if state.sso_users.keys().isdisjoint(stored):
        _make_room_for_user(state, command.at_ms)

    user = SsoUserRecord(principals=command.principals, signed_in_at_ms=command.at_ms)
    if state.schema >= SchemaChange.SSO_SUBJECTS:
        store_user(state, name, replace(user, issuer=command.issuer, subject=command.subject), stored)
    else:
        state.sso_users[name] = user
    return name


def _check_sign_in(state: ClusterState, command: SignIn) -> None:
    if state.schema >= SchemaChange.SSO_SUBJECTS and not command.subject:
        raise CommandRejected("forbidden", "the cluster has just been upgraded; sign in again")

    check_text("the user's subject", command.subject, may_be_empty=True)
    check_text("the user's name", command.user)
    check_text("the token ID", command.token)
    check_hash(f"token {command.token}", command.secret_hash)
    if command.token in state.api_tokens or command.token in state.join_tokens:
        raise CommandRejected("conflict", f"token {command.token} already exists")

    if len(command.principals) > PRINCIPALS_MAX:
        raise CommandRejected("invalid_request", f"a sign-in can name at most {PRINCIPALS_MAX} groups")
    for principal in command.principals:
        check_text("a group's name", principal)


def _make_room_for_user(state: ClusterState, now_ms: WallMs) -> None:
    """If the table is full, forget the user who has been away longest and has neither a session nor a webhook."""
    if len(state.sso_users) < USERS_MAX:
        return

    signed_in = {token.user for token in state.api_tokens.values() if not token.is_expired(now_ms)}
    creators = {hook.created_by for hook in state.webhooks.values()}
    idle = [user for user in state.sso_users if user not in signed_in and f"sso:{user}" not in creators]
    if idle:
        remove_user(state, min(idle, key=lambda user: state.sso_users[user].signed_in_at_ms))
    check_capacity("signed-in users", len(state.sso_users), USERS_MAX, "an admin can run `orca sso revoke`")


def _withdraw_lost_access(state: ClusterState, now_ms: WallMs) -> None:
    """Remove expired sessions, and the users, sessions and webhooks that the rules no longer support."""
    granted = {user: access_of(state, user) for user in state.sso_users}
    for user, access in granted.items():
        if access is None:
            remove_user(state, user)

    # A session ends instead of changing its rights, because its open streams were authorized with the old ones.
    sessions = [token for token in state.api_tokens.values() if token.user]
    for session in sessions:
        if session.is_expired(now_ms) or granted.get(session.user) != Access(session.role, session.projects):
            del state.api_tokens[session.id]

    for hook in list(state.webhooks.values()):
        kind, _, user = hook.created_by.partition(":")
        if kind == "sso" and not may_deploy(state, user, hook.projects):
            state.webhooks[hook.id] = replace(hook, is_disabled=True)
