"""Webhooks as people make, list and remove them: the door between the API and the log."""

from collections.abc import Callable

import trio

from consensus.state.commands import CreateWebhook, RemoveWebhook
from consensus.state.webhooks import WebhookRecord
from node import changes
from node.locks import Log
from node.upkeep import Observer
from orca.errors import ConflictError, InvalidRequestError, NotFoundError
from orca.model.ids import ProjectName, RequestId, SecretId, WebhookId
from orca.model.secrets import find_secret
from orca.model.trust import Author
from orca.model.webhook_view import (
    CALL_PATH,
    SECRET_CHARACTERS_MIN,
    WEBHOOK_NAME,
    WebhookRequest,
    WebhooksReply,
    WebhookView,
    webhook_secret,
)
from orca.sources import Clock, IdSource

Sees = Callable[[ProjectName], bool]
"""Whether who asks may know of a project."""


class WebhookDesk:
    """`check_source` refuses what cannot be fetched, `look` deploys what has changed; both are set before any use."""

    check_source: Callable[[str, str], None]
    look: Callable[[WebhookId], None]

    def __init__(self, replica: Log, clock: Clock, ids: IdSource, observer: Observer) -> None:
        self._replica = replica
        self._clock = clock
        self._ids = ids
        self._observer = observer
        self.creating = trio.Lock()
        """Held from `is_new` to the end of `create`, between which the secret is set."""

    def list(self) -> WebhooksReply:
        """All, by name."""
        return self._reply(*(one for _, one in sorted(self._replica.state.webhooks.items())))

    def find(self, webhook: WebhookId, sees: Sees) -> WebhookRecord:
        """It; raises NotFoundError, also for one of a project that is not seen."""
        seen = {name: one for name, one in self._replica.state.webhooks.items() if sees(one.project)}
        if webhook not in seen:
            raise NotFoundError(f"there is no webhook {webhook[:80]!r}; there are: {', '.join(sorted(seen)) or 'none'}")
        return seen[webhook]

    def check(self, webhook: WebhookId, request: WebhookRequest, sees: Sees) -> None:
        """Raise InvalidRequestError for what cannot be one; its domain has to be of a project that is seen."""
        if WEBHOOK_NAME.fullmatch(webhook) is None:
            raise InvalidRequestError(
                f"{webhook[:80]!r} cannot be the name of a webhook; write a-z, 0-9 and '-' inside"
            )
        if len(request.secret) < SECRET_CHARACTERS_MIN:
            raise InvalidRequestError(f"the secret is too short; it needs {SECRET_CHARACTERS_MIN} characters")
        self.check_source(request.repository, request.branch)
        specs = [one.spec for one in self._replica.state.services.values()]
        served = {route.domain for spec in specs for route in spec.routes}
        own = {route.domain for spec in specs if sees(spec.project) for route in spec.routes}
        answering = request.domain if request.domain in served else f"*.{request.domain.partition('.')[2]}"
        if answering not in own:
            there = ", ".join(sorted(filter(None, own))) or "none"
            raise InvalidRequestError(
                f"no service of yours has the domain {request.domain[:200]!r}, and a git host is answered in HTTPS "
                f"only on one of theirs: {there}"
            )

    def is_new(self, webhook: WebhookId, request: WebhookRequest) -> bool:
        """Whether its secret is to be set; not for a request that comes again. Raises ConflictError, NotFoundError."""
        state = self._replica.state
        is_repeated = request.request_id in state.requests
        known = state.webhooks.get(webhook)
        if known is not None and not (is_repeated and known.project == request.project):
            raise ConflictError(f"there is a webhook {webhook} already")
        self._credentials(request)
        return not is_repeated

    def _credentials(self, request: WebhookRequest) -> SecretId | None:
        if request.credentials is None:
            return None
        found = find_secret(request.project, request.credentials, self._replica.state.secrets.__contains__)
        if found is None:
            raise NotFoundError(
                f"there is no secret {request.credentials[:80]!r} to fetch with",
                hint=f"orca secrets set {request.project}/{request.credentials}",
            )
        return found

    async def create(
        self, webhook: WebhookId, request: WebhookRequest, projects: tuple[ProjectName, ...], *, by: Author
    ) -> WebhooksReply:
        """Make it; its secret is there. `projects` are those of who asks. Raises ConflictError, NotFoundError."""
        credentials = self._credentials(request)
        command = CreateWebhook(
            request_id=self._request_id(request.request_id),
            at_ms=self._clock.wall(),
            actor=by.actor,
            origin=by.origin,
            webhook=webhook,
            project=request.project,
            repository=request.repository,
            branch=request.branch,
            domain=request.domain,
            secret=webhook_secret(request.project, webhook),
            credentials=credentials,
            projects=projects,
            prune=request.prune,
        )
        changes.raise_refusal(await self._replica.propose(command))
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
        )
        return self._reply(self._replica.state.webhooks.get(webhook, made))

    async def remove(self, webhook: WebhookId, request_id: RequestId | None, *, by: Author) -> WebhooksReply:
        """Nobody is answered there any more. Raises NotFoundError."""
        known = self._replica.state.webhooks.get(webhook)
        command = RemoveWebhook(
            request_id=self._request_id(request_id),
            at_ms=self._clock.wall(),
            actor=by.actor,
            origin=by.origin,
            webhook=webhook,
        )
        changes.raise_refusal(await self._replica.propose(command))
        return self._reply(*(() if known is None else (known,)))

    def _request_id(self, given: RequestId | None) -> RequestId:
        return RequestId(self._ids.fresh()) if given is None else given

    def _reply(self, *webhooks: WebhookRecord) -> WebhooksReply:
        return WebhooksReply(observation=self._observer.observation(), webhooks=tuple(map(_view, webhooks)))


def _view(webhook: WebhookRecord) -> WebhookView:
    return WebhookView(
        id=webhook.id,
        project=webhook.project,
        repository=webhook.repository,
        branch=webhook.branch,
        address=f"https://{webhook.domain}{CALL_PATH}{webhook.id}",
        created_at_ms=webhook.created_at_ms,
        created_by=webhook.created_by,
        credentials=webhook.credentials,
        prune=webhook.prune,
        commit=webhook.commit,
    )
