"""Bring a state of an older schema to a newer one. Both an upgrade and the restore of a backup call `migrate`.

It is part of applying `RaiseSchema`, and stored logs have that command. So a step that has been released must keep its
exact effect, or a node that replays such a log would diverge from one that has a snapshot.
"""

import re
from collections.abc import Iterator
from typing import Final

from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from consensus.state.handlers.volumes.locations import settle_volumes
from consensus.state.queries.access.preview_names import named_source
from consensus.state.queries.access.sso_users import OwnedRecord, owned_tables, token_of
from consensus.state.queries.ingress.approvals import derived_approvals
from consensus.state.queries.ingress.open_ports import keep_present_ports_open
from consensus.state.queries.services.host_ties import choose_home
from consensus.state.records.access import ApiTokenRecord, SsoUserRecord
from consensus.state.schema_changes import SchemaChange
from orca.model.replicas.allocation import DesiredStatus
from orca.model.units import WallMs

_WORD: Final = re.compile(r"[a-z0-9-]+")


def migrate(state: ClusterState, schema: int, at_ms: WallMs) -> None:
    """Move `state` to `schema`, and derive the records that its present schema lacks."""
    if state.schema < SchemaChange.APPROVALS <= schema:
        _store_approvals(state)
    if state.schema < SchemaChange.SSO_SUBJECTS <= schema:
        _store_owners(state)
    if state.schema < SchemaChange.TEAM_PREVIEWS <= schema:
        _store_independent_projects(state, at_ms)
    if state.schema < SchemaChange.FIREWALLED_PORTS <= schema:
        keep_present_ports_open(state)

    # The steps below use the handlers' own functions, which follow the rules of the active schema.
    state.schema = schema
    _pin_volumes(state)
    if schema >= SchemaChange.HOST_HOMES:
        _store_homes(state)
        state.settings = replace(state.settings, upgraded_at_ms=at_ms)


def _store_approvals(state: ClusterState) -> None:
    for record in list(state.services.values()):
        if approved := derived_approvals(state, record):
            state.services[record.id] = replace(record, approved=tuple(sorted(approved)))


def _store_owners(state: ClusterState) -> None:
    """Derive the issuers of users, the owners of tokens and webhooks, and the former users among those owners."""
    issuer = "" if state.settings.sso is None else state.settings.sso.issuer
    state.sso_users = {name: replace(user, issuer=issuer) for name, user in state.sso_users.items()}

    # API tokens come first and in the order of their creation, so each has its owner before its own creations ask.
    for table in owned_tables(state):
        for record in list(table.values()):
            owner = _derived_owner(state, record)
            table[record.id] = replace(record, owner=owner)
            if owner and owner not in state.sso_users:
                former = SsoUserRecord(principals=(), signed_in_at_ms=record.created_at_ms, issuer=issuer)
                state.former_sso_users[owner] = former


def _derived_owner(state: ClusterState, record: OwnedRecord) -> str:
    if isinstance(record, ApiTokenRecord) and record.user:
        return ""  # a session ends with its user
    if record.created_by.startswith("sso:"):
        return record.created_by.removeprefix("sso:")

    # A younger token has only taken the name of the creator.
    token = token_of(state, record.created_by)
    return token.owner if token is not None and token.created_at_ms <= record.created_at_ms else ""


def _store_independent_projects(state: ClusterState, at_ms: WallMs) -> None:
    """Record every name of the form of a preview that is or was in use, so that no limit gains one."""
    # A word that is not a project only costs a team one name, while a missed project would expose its data.
    words = set(_WORD.findall(" ".join(_texts_that_name_projects(state))))
    for name in filter(named_source, sorted(words)):
        state.independent_projects[name] = at_ms


def _texts_that_name_projects(state: ClusterState) -> Iterator[str]:
    yield from (*state.services, *state.volumes, *state.secrets, *state.failover, *state.project_copies, *state.quotas)
    for projects in state.shared_domains.values():
        yield from projects
    for grants in (state.api_tokens, state.sso_rules, state.webhooks):
        for grant in grants.values():
            yield from grant.projects
    yield from (hook.project for hook in state.webhooks.values())

    # These outlast a project. The marks of its deploys and the audit log reach back furthest.
    yield from (*state.removed, *state.former_services, *state.expired_copies, *state.leftovers, *state.deploy_marks)
    yield from (record.subject for record in state.audit.values())
    yield from state.known_backups.volumes
    if repository := state.known_backups.repository:
        yield from (status.volume for status in repository.status.copies)


def _pin_volumes(state: ClusterState) -> None:
    """Pin the bind mounts of running replicas. Of two in one slot, the newer wins."""
    first_wins = state.schema >= SchemaChange.VOLUME_IDENTITY
    allocations = sorted(state.allocations.values(), key=lambda one: (one.created_at_ms, one.id), reverse=first_wins)
    for allocation in allocations:
        if allocation.desired is DesiredStatus.RUNNING:
            settle_volumes(state, allocation)


def _store_homes(state: ClusterState) -> None:
    """Make the node on which a service runs its home, if it is tied to a host."""
    for record in list(state.services.values()):
        choose_home(state, record.id, record.spec, None)
