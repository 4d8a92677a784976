"""Handle Git webhooks, which deploy a branch."""

from typing import Final, assert_never

import msgspec

from consensus.state.cluster import ClusterState
from consensus.state.commands import CreateWebhook, RemoveWebhook, SettleWebhook, WebhookCommand
from consensus.state.commands.credentials import EnableWebhook
from consensus.state.handlers.results_and_validation import (
    NOTHING,
    TEXT_MAX,
    CommandRejected,
    HandlerResult,
    check_capacity,
    check_text,
    touch,
)
from consensus.state.queries.access.sso_access import may_deploy
from consensus.state.queries.access.sso_users import owner_for
from consensus.state.queries.access.webhook_access import has_lost_access
from consensus.state.records.access import WebhookRecord
from consensus.state.schema_changes import SchemaChange
from orca.model.ids import StateRevision

WEBHOOKS_MAX: Final = 1_000
WARNINGS_MAX: Final = 20


def apply_webhook(state: ClusterState, at: StateRevision, command: WebhookCommand) -> HandlerResult:
    """Apply a webhook command."""
    match command:
        case CreateWebhook():
            _create(state, command)
        case SettleWebhook():
            state.webhooks[command.webhook] = _settled(state, command)
        case EnableWebhook():
            _enable(state, command)
        case RemoveWebhook():
            del state.webhooks[_known(state, command).id]
        case _:
            assert_never(command)
    touch(state, at)
    return NOTHING


def disable_webhooks(state: ClusterState, token_name: str) -> None:
    """Disable the webhooks of a token that is gone. The name is all that webhooks of every release record about it."""
    if state.schema < SchemaChange.WEBHOOK_REVOCATION:
        return
    for hook in [one for one in state.webhooks.values() if one.created_by == f"token:{token_name}"]:
        state.webhooks[hook.id] = msgspec.structs.replace(hook, is_disabled=True)


def _is_by_revoked_token(state: ClusterState, command: CreateWebhook | EnableWebhook) -> bool:
    """Return whether the creator's access was revoked while its request was in progress."""
    kind, _, name = command.actor.partition(":")
    if kind == "sso":
        return not may_deploy(state, name, command.projects)
    return (
        state.schema >= SchemaChange.WEBHOOK_REVOCATION
        and kind == "token"
        and all(one.name != name for one in state.api_tokens.values())
    )


def _known(state: ClusterState, command: SettleWebhook | EnableWebhook | RemoveWebhook) -> WebhookRecord:
    found = state.webhooks.get(command.webhook)
    if found is None:
        raise CommandRejected("not_found", f"there is no webhook {command.webhook[:80]!r}")
    return found


def _create(state: ClusterState, command: CreateWebhook) -> None:
    check_text("the webhook ID", command.webhook)
    check_text("the project", command.project)
    check_text("the repository URL", command.repository, length_max=TEXT_MAX)
    check_text("the branch", command.branch)
    check_text("the domain", command.domain, may_be_empty=command.poll_s > 0)
    check_text("the directory", command.directory, may_be_empty=True)
    for project in command.projects:
        check_text("a project", project)
    for secret in (command.secret, command.credentials):
        if secret is not None and secret not in state.secrets:
            raise CommandRejected("not_found", f"there is no secret {secret[:80]!r}")
    if _is_by_revoked_token(state, command):
        raise CommandRejected("forbidden", f"{command.actor} was revoked")
    if command.webhook in state.webhooks:
        raise CommandRejected("conflict", f"webhook {command.webhook} already exists")
    check_capacity("webhooks", len(state.webhooks), WEBHOOKS_MAX, "remove some")
    state.webhooks[command.webhook] = WebhookRecord(
        id=command.webhook,
        project=command.project,
        repository=command.repository,
        branch=command.branch,
        domain=command.domain,
        secret=command.secret,
        credentials=command.credentials,
        projects=command.projects,
        prune=command.prune,
        rehearse=command.rehearse,
        directory=command.directory,
        poll_s=command.poll_s,
        created_at_ms=command.at_ms,
        created_by=command.actor,
        owner=owner_for(state, command.actor),
    )


def _settled(state: ClusterState, command: SettleWebhook) -> WebhookRecord:
    has_outcomes = state.schema >= SchemaChange.WEBHOOK_SOURCES
    check_text("the commit", command.commit, may_be_empty=has_outcomes)
    for text in (command.error, command.fingerprint, *command.warnings):
        check_text("the outcome", text, length_max=TEXT_MAX, may_be_empty=True)
    if len(command.warnings) > WARNINGS_MAX:
        raise CommandRejected("invalid_request", f"a webhook keeps at most {WARNINGS_MAX} warnings")

    hook = _known(state, command)
    if not has_outcomes:
        return msgspec.structs.replace(hook, commit=command.commit)
    if not command.commit:
        return msgspec.structs.replace(hook, fetch_error=command.error)
    return msgspec.structs.replace(
        hook,
        commit=hook.commit if command.error else command.commit,
        head=command.commit,
        error=command.error,
        warnings=command.warnings,
        fingerprint=command.fingerprint,
        fetch_error="",
    )


def _enable(state: ClusterState, command: EnableWebhook) -> None:
    hook = _known(state, command)
    for project in command.projects:
        check_text("a project", project)
    if _is_by_revoked_token(state, command):
        raise CommandRejected("forbidden", f"{command.actor} was revoked")
    if not has_lost_access(state, hook, command.at_ms):
        raise CommandRejected("conflict", f"webhook {hook.id} is already enabled")

    state.webhooks[hook.id] = msgspec.structs.replace(
        hook,
        is_disabled=False,
        projects=command.projects,
        created_by=command.actor,
        owner=owner_for(state, command.actor),
    )
