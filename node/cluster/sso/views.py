"""Describe the users of single sign-on, what gives them access, and what a change does to that. Never blocks."""

from collections import Counter

from msgspec.structs import asdict, replace

from consensus.state.cluster import ClusterState
from consensus.state.queries.access.sso_access import access_for, is_admin
from consensus.state.queries.access.sso_users import known_users, present_name, user_id
from orca.errors import ConflictError
from orca.model.access.sso import CredentialKind, FormerUserView, SsoCredential, SsoReply, SsoUserView, redirect_uris_of
from orca.model.observation import Observation
from orca.model.units import WallMs


def copy_of(state: ClusterState) -> ClusterState:
    """Return a copy to which commands can be applied."""
    return ClusterState(**asdict(state.freeze()))


def dashboard_urls(state: ClusterState) -> tuple[str, ...]:
    """Return the origins to which the provider may send a browser back."""
    urls = () if state.settings.sso is None else state.settings.sso.dashboard_urls
    if domain := state.settings.dashboard_domain:
        urls = (f"https://{domain}", *urls)
    return tuple(dict.fromkeys(urls))


def find_user(state: ClusterState, text: str) -> str | None:
    """Return the name of the user whose ID, name or label is or was `text`. Raises ConflictError for several."""
    matches = {}
    for name, user in known_users(state).items():
        own_id = user_id(name, user)
        names = (name, *user.former_names)
        if text == own_id or text in names or f"{text}~{own_id}" in names:
            matches[name] = f"{own_id} ({name}, subject {user.subject or 'unknown'})"

    if len(matches) > 1:
        raise ConflictError(
            f"{len(matches)} users are or were called {text}: {', '.join(matches.values())}",
            hint="name one by its ID, as in `orca sso revoke ID`",
        )
    return next(iter(matches), None)


def describe(state: ClusterState, observation: Observation) -> SsoReply:
    """Return the settings, the rules, and the users with their credentials."""
    credentials = _credentials(state, observation.at_ms)
    sessions = Counter(credential.user for credential in credentials if credential.kind is CredentialKind.SESSION)
    owners = {credential.user for credential in credentials}

    users = []
    for name, user in sorted(state.sso_users.items()):
        access = access_for(state, user.principals)
        assert access is not None, "a user is removed together with their last rule"
        view = SsoUserView(
            name=name,
            role=access.role,
            projects=access.projects,
            signed_in_at_ms=user.signed_in_at_ms,
            sessions=sessions[name],
            id=user_id(name, user),
            subject=user.subject,
            former_names=user.former_names,
        )
        users.append(view)

    former_users = []
    for name, user in sorted(state.former_sso_users.items()):
        if name in owners:
            former_users.append(FormerUserView(name=name, id=user_id(name, user), subject=user.subject))

    urls = dashboard_urls(state)
    return SsoReply(
        observation=observation,
        settings=state.settings.sso,
        rules=tuple(rule for _, rule in sorted(state.sso_rules.items())),
        users=tuple(users),
        former_users=tuple(former_users),
        credentials=tuple(credential for credential in credentials if credential.kind is not CredentialKind.SESSION),
        dashboard_urls=urls,
        redirect_uris=redirect_uris_of(urls),
    )


def describe_change(before: ClusterState, after: ClusterState, observation: Observation, revoked: str) -> SsoReply:
    """Describe `after`, and what became of the credentials of `before`. `revoked` is the user to revoke, if any."""
    demoted = {revoked}
    for name in before.sso_users:
        is_removed = present_name(after, name) not in after.sso_users
        if is_removed or (is_admin(before, name) and not is_admin(after, name)):
            demoted.add(name)

    kept = {(credential.kind, credential.id) for credential in _credentials(after, observation.at_ms)}
    ended = []
    remaining = []
    for credential in _credentials(before, observation.at_ms):
        # A node stays in the cluster, although only its join token says who brought it in.
        if credential.kind is not CredentialKind.NODE and (credential.kind, credential.id) not in kept:
            ended.append(credential)
        elif credential.user in demoted:
            remaining.append(credential)

    return replace(describe(after, observation), ended=tuple(ended), remaining=tuple(remaining))


def _credentials(state: ClusterState, now_ms: WallMs) -> list[SsoCredential]:
    """Return all that gives a present or former user access."""
    found = []

    def add(kind: CredentialKind, key: str, name: str, user: str, created_by: str) -> None:
        if user:
            found.append(SsoCredential(kind=kind, id=key, name=name, user=user, created_by=created_by))

    for token in state.api_tokens.values():
        if not token.is_expired(now_ms):
            kind = CredentialKind.SESSION if token.user else CredentialKind.API_TOKEN
            add(kind, token.id, token.name, token.user or token.owner, token.created_by)

    for hook in state.webhooks.values():
        if not hook.is_disabled:
            add(CredentialKind.WEBHOOK, hook.id, hook.id, hook.owner, hook.created_by)

    for join_token in state.join_tokens.values():
        if join_token.uses_left and now_ms < join_token.expires_at_ms:
            add(CredentialKind.JOIN_TOKEN, join_token.id, join_token.id, join_token.owner, join_token.created_by)
        for redemption in join_token.redeemed:
            if node := state.nodes.get(redemption.node):
                add(CredentialKind.NODE, node.id, node.name, join_token.owner, join_token.created_by)

    return found
