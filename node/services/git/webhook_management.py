"""Validate and commit changes to webhooks."""

from collections.abc import Callable

import trio
from msgspec.structs import replace

from consensus.state.commands import CreateWebhook, RemoveWebhook
from consensus.state.commands.credentials import EnableWebhook
from consensus.state.queries.access.webhook_access import has_lost_access
from consensus.state.queries.secrets.own_secrets import is_own_name, own_secret_message, stored_id
from consensus.state.records.access import WebhookRecord
from node.core.state.freshness import StateReader
from node.core.state.proposer import Proposer
from node.services.git.fetch_and_deploy import check_source
from orca.errors import ConflictError, ForbiddenError, InvalidRequestError, NotFoundError
from orca.model.access.roles_and_ca_states import Author
from orca.model.git.webhooks import (
    CALL_PATH,
    POLL_S_MAX,
    POLL_S_MIN,
    SECRET_CHARACTERS_MIN,
    WEBHOOK_NAME,
    WebhookRequest,
    WebhooksReply,
    WebhookView,
    webhook_secret,
)
from orca.model.ids import ProjectName, RequestId, SecretId, WebhookId
from orca.model.secrets.references import find_secret

CanAccess = Callable[[ProjectName], bool]
"""Returns whether the caller may access a project."""


class WebhookService:
    """Creates, lists and removes webhooks."""

    def __init__(self, proposer: Proposer, reader: StateReader) -> None:
        self._proposer = proposer
        self._reader = reader
        self.creating = trio.Lock()
        """Held from `is_new` until `create` returns; the secret is set in between."""

    def list(self) -> WebhooksReply:
        """Return all webhooks, sorted by name."""
        return self._reply(*(one for _, one in sorted(self._proposer.state.webhooks.items())))

    def find(self, webhook: WebhookId, sees: CanAccess) -> WebhookRecord:
        """Return a webhook. Raises NotFoundError, also for one in a project that the caller cannot access."""
        seen = {name: one for name, one in self._proposer.state.webhooks.items() if sees(one.project)}
        if webhook not in seen:
            raise NotFoundError(f"webhook {webhook[:80]!r} not found; available: {', '.join(sorted(seen)) or 'none'}")
        return seen[webhook]

    def check(self, webhook: WebhookId, request: WebhookRequest, sees: CanAccess) -> None:
        """Raise InvalidRequestError for an invalid webhook. Its domain must belong to one of the caller's projects."""
        if WEBHOOK_NAME.fullmatch(webhook) is None:
            raise InvalidRequestError(f"invalid webhook name {webhook[:80]!r}: must consist of a-z, 0-9 and inner '-'")
        if len(request.secret) < SECRET_CHARACTERS_MIN:
            raise InvalidRequestError(
                f"the secret is too short: it must have at least {SECRET_CHARACTERS_MIN} characters"
            )
        check_source(request.repository, request.branch, request.directory)
        if request.poll_s and not POLL_S_MIN <= request.poll_s <= POLL_S_MAX:
            raise InvalidRequestError(f"invalid poll interval: must be from {POLL_S_MIN} seconds to one day")
        if request.domain or not request.poll_s:
            self.check_domain(request.domain, sees)

    def check_domain(self, domain: str, sees: CanAccess) -> None:
        """Raise InvalidRequestError unless one of the caller's projects serves `domain`."""
        specs = [one.spec for one in self._proposer.state.services.values()]
        served = {route.domain for spec in specs for route in spec.routes}
        own = {route.domain for spec in specs if sees(spec.project) for route in spec.routes}
        answering = domain if domain in served else f"*.{domain.partition('.')[2]}"
        if answering not in own:
            there = ", ".join(sorted(filter(None, own))) or "none"
            raise InvalidRequestError(
                f"none of your services has the domain {domain[:200]!r}; webhooks are served over HTTPS "
                f"only on a service's domain: {there}"
            )

    def is_new(self, webhook: WebhookId, request: WebhookRequest) -> bool:
        """Return whether to set the secret, which a retry must not. Raises ConflictError or NotFoundError."""
        state = self._proposer.state
        is_repeated = request.request_id in state.requests
        known = state.webhooks.get(webhook)
        if known is not None and not (is_repeated and known.project == request.project):
            raise ConflictError(f"webhook {webhook} already exists")
        self._credentials(request)
        return not is_repeated

    def _credentials(self, request: WebhookRequest) -> SecretId | None:
        if request.credentials is None:
            return None
        if is_own_name(self._proposer.state, request.project, request.credentials):
            raise ForbiddenError(own_secret_message("the webhook", request.credentials))
        found = find_secret(request.project, request.credentials, self._proposer.state.secrets.__contains__)
        if found is None:
            raise NotFoundError(
                f"credentials secret {request.credentials[:80]!r} not found",
                hint=f"orca secrets set {request.project}/{request.credentials}",
            )
        return found

    async def create(
        self, webhook: WebhookId, request: WebhookRequest, projects: tuple[ProjectName, ...], *, by: Author
    ) -> WebhooksReply:
        """Create a webhook whose secret exists. `projects` are the caller's. Raises ConflictError or NotFoundError."""
        credentials = self._credentials(request)
        command = CreateWebhook(
            **self._proposer.stamp(by, request.request_id),
            webhook=webhook,
            project=request.project,
            repository=request.repository,
            branch=request.branch,
            domain=request.domain,
            secret=stored_id(self._proposer.state, webhook_secret(request.project, webhook)),
            credentials=credentials,
            projects=projects,
            prune=request.prune,
            rehearse=request.rehearse,
            directory=request.directory,
            poll_s=request.poll_s,
        )
        await self._proposer.commit(command)
        made = WebhookRecord(
            id=webhook,
            project=command.project,
            repository=command.repository,
            branch=command.branch,
            domain=command.domain,
            secret=command.secret,
            created_at_ms=command.at_ms,
            created_by=command.actor,
            credentials=credentials,
            prune=command.prune,
            rehearse=command.rehearse,
            directory=command.directory,
            poll_s=command.poll_s,
        )
        return self._reply(self._proposer.state.webhooks.get(webhook, made))

    async def enable(
        self, hook: WebhookRecord, projects: tuple[ProjectName, ...], request_id: RequestId | None, *, by: Author
    ) -> WebhooksReply:
        """Enable a webhook. `projects` are the caller's. Raises ConflictError if it is not disabled."""
        # Its own limits stay too. Otherwise an admin would give the whole cluster to whoever can push to its branch.
        limits = hook.projects or projects
        if hook.projects and projects:
            shared = set(hook.projects) & set(projects)
            limits = tuple(sorted(shared)) or (hook.project,)  # an empty limit would mean all projects

        command = EnableWebhook(**self._proposer.stamp(by, request_id), webhook=hook.id, projects=limits)
        await self._proposer.commit(command)
        return self._reply(replace(hook, is_disabled=False, created_by=by.actor))

    async def remove(self, webhook: WebhookId, request_id: RequestId | None, *, by: Author) -> WebhooksReply:
        """Remove a webhook. Raises NotFoundError."""
        known = self._proposer.state.webhooks.get(webhook)
        command = RemoveWebhook(
            **self._proposer.stamp(by, request_id),
            webhook=webhook,
        )
        await self._proposer.commit(command)
        return self._reply(*(() if known is None else (known,)))

    def check_enabled(self, webhook: WebhookRecord) -> None:
        """Raise ForbiddenError for a disabled webhook."""
        check_enabled(self._proposer, webhook)

    def _reply(self, *webhooks: WebhookRecord) -> WebhooksReply:
        views = tuple(_view(hook, is_disabled=is_disabled(self._proposer, hook)) for hook in webhooks)
        return WebhooksReply(observation=self._reader.observation(), webhooks=views)


def is_disabled(proposer: Proposer, webhook: WebhookRecord) -> bool:
    """Return whether a webhook may not deploy now."""
    return has_lost_access(proposer.state, webhook, proposer.clock.wall())


def check_enabled(proposer: Proposer, webhook: WebhookRecord) -> None:
    """Raise ForbiddenError for a disabled webhook."""
    if is_disabled(proposer, webhook):
        raise ForbiddenError(
            f"webhook {webhook.id} is disabled because the token or user that created it was revoked or has expired",
            hint=f"run `orca webhook enable {webhook.id}`",
        )


def _view(webhook: WebhookRecord, *, is_disabled: bool) -> WebhookView:
    return WebhookView(
        id=webhook.id,
        project=webhook.project,
        repository=webhook.repository,
        branch=webhook.branch,
        address=f"https://{webhook.domain}{CALL_PATH}{webhook.id}" if webhook.domain else "",
        created_at_ms=webhook.created_at_ms,
        created_by=webhook.created_by,
        credentials=webhook.credentials,
        prune=webhook.prune,
        rehearse=webhook.rehearse,
        commit=webhook.commit,
        is_disabled=is_disabled,
        directory=webhook.directory,
        poll_s=webhook.poll_s,
        head=webhook.head,
        error=webhook.error,
        warnings=webhook.warnings,
        fetch_error=webhook.fetch_error,
    )
