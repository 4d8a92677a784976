"""Identify the users of single sign-on, and track the tokens and webhooks that they own.

A user is an issuer and a subject (OpenID Connect Core 5.7). The address that the provider reports is only a *label*.
Actors and records refer to a user by a *name*, which is unique: the label, followed by the user's ID if someone else
has or had that name. When the label changes, the user's records move to the new name.

A token or webhook is *owned* by the user who created it, directly or through any chain of tokens. The owner is stored
at creation, because a token in the chain may be revoked later, and its name given to another. A user who loses access
stays in `former_sso_users` while they own anything, so that an admin can still end it and nobody inherits it.

Before schema 6 only names were stored. Such a user has no subject until their next sign-in.
"""

import hashlib
from typing import Any, Final

from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from consensus.state.records.access import ApiTokenRecord, JoinTokenRecord, SsoUserRecord, WebhookRecord
from consensus.state.schema_changes import SchemaChange

FORMER_NAMES_KEPT: Final = 10

type OwnedRecord = ApiTokenRecord | JoinTokenRecord | WebhookRecord


def known_users(state: ClusterState) -> dict[str, SsoUserRecord]:
    """Return the present and the former users, by name."""
    return state.former_sso_users | state.sso_users


def user_id(name: str, user: SsoUserRecord) -> str:
    """Return a short ID that tells `user` from others with the same label."""
    return _subject_id(user.issuer, user.subject) if user.subject else _digest(name)


def _subject_id(issuer: str, subject: str) -> str:
    return _digest(f"{issuer} {subject}")


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:12]


def present_name(state: ClusterState, name: str) -> str | None:
    """Return the name of the user who is or was called `name`, if there is one."""
    if name in state.sso_users or name in state.former_sso_users:
        return name
    return next((present for present, user in known_users(state).items() if name in user.former_names), None)


def stored_names(state: ClusterState, issuer: str, subject: str, label: str) -> list[str]:
    """Return the names under which the state has the user who is signing in. Only schema 5 can have left several."""
    if state.schema < SchemaChange.SSO_SUBJECTS:
        return [label] if label in state.sso_users else []

    users = {name: user for name, user in known_users(state).items() if user.issuer == issuer}
    for name, user in users.items():
        if user.subject == subject:
            return [name]

    # Without a verified address, a label ends in a hash of the subject, which survives a change of the username.
    suffix = f"~{_digest(subject)}"
    return [name for name, user in users.items() if not user.subject and (name == label or name.endswith(suffix))]


def name_for(state: ClusterState, issuer: str, subject: str, label: str) -> str:
    """Return the name that a user gets by signing in."""
    holder = present_name(state, label)
    if holder is None or holder in stored_names(state, issuer, subject, label):
        return label
    return f"{label}~{_subject_id(issuer, subject)}"


def store_user(state: ClusterState, name: str, user: SsoUserRecord, stored: list[str]) -> None:
    """Store `user` as `name`, with all that they had under their `stored` names."""
    names: list[str] = []
    for old_name in stored:
        table = state.sso_users if old_name in state.sso_users else state.former_sso_users
        names += [*table.pop(old_name).former_names, old_name]
        if old_name != name:
            _rename_records(state, old_name, name)

    former_names = tuple(former for former in names if former != name)
    state.sso_users[name] = replace(user, former_names=former_names[-FORMER_NAMES_KEPT:])


def _rename_records(state: ClusterState, old_name: str, name: str) -> None:
    for table in owned_tables(state):
        for record in list(table.values()):
            if record.owner == old_name:
                creator = f"sso:{name}" if record.created_by.startswith("sso:") else record.created_by
                table[record.id] = replace(record, owner=name, created_by=creator)

    for session in list(state.api_tokens.values()):
        if session.user == old_name:
            state.api_tokens[session.id] = replace(session, user=name, created_by=f"sso:{name}")


def remove_user(state: ClusterState, name: str) -> None:
    """Turn a user into a former user."""
    user = state.sso_users.pop(name)
    if state.schema >= SchemaChange.SSO_SUBJECTS:
        state.former_sso_users[name] = replace(user, principals=())


def prune_former_users(state: ClusterState) -> None:
    """Forget the former users who own nothing. The limits of tokens and webhooks therefore bound their number."""
    owners = {record.owner for table in owned_tables(state) for record in table.values()}
    state.former_sso_users = {name: user for name, user in state.former_sso_users.items() if name in owners}


def owner_for(state: ClusterState, actor: str) -> str:
    """Return the user who owns what `actor` creates now; empty if there is none."""
    if state.schema < SchemaChange.SSO_SUBJECTS:
        return ""
    if actor.startswith("sso:"):
        return present_name(state, actor.removeprefix("sso:")) or ""

    token = token_of(state, actor)
    return "" if token is None else token.owner


def token_of(state: ClusterState, actor: str) -> ApiTokenRecord | None:
    """Return the API token that acts as `actor`, if there is one."""
    kind, _, name = actor.partition(":")
    if kind != "token":
        return None
    return next((token for token in state.api_tokens.values() if token.name == name), None)


def owned_tables(state: ClusterState) -> tuple[dict[Any, Any], ...]:
    """Return the tables of `OwnedRecord`s."""
    return state.api_tokens, state.join_tokens, state.webhooks
