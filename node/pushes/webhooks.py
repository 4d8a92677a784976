"""Hears git hosts that call, and deploys the branch that has changed.

A call only says that it is time to look. The node fetches the branch as it is then, and deploys a commit once: so it
does not matter how often a call comes, in which order, or whether somebody sends an old one again.
"""

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final, Protocol

import structlog
import trio

from consensus.state.commands import SettleWebhook
from consensus.state.webhooks import WebhookRecord
from node.api.caller import Caller
from node.changes import raise_refusal
from node.locks import Log
from node.pushes.calls import CallBody, changed_branch
from node.pushes.desk import PushDesk
from node.pushes.fetching import WORDS_MAX, Source, check_source
from node.webhook_desk import WebhookDesk
from orca.errors import InvalidRequestError, MethodNotAllowedError, NotFoundError, OrcaError, UnauthorizedError
from orca.http import Request, Response, serve_http
from orca.model.event import EventKind, Severity
from orca.model.ids import RequestId, SecretId, WebhookId
from orca.model.trust import ApiRole
from orca.model.webhook_view import CALL_PATH
from orca.sources import Clock, IdSource

CALL_BYTES_MAX: Final = 32 * 2**20
"""GitHub sends 25 MB at most."""
DEPLOYS_MAX: Final = 2
"""At once, on one node."""
RETRY_PAUSES_S: Final = (5.0, 30.0)
"""A git host may not show yet what it calls about."""
_log = structlog.get_logger("orca.webhooks")


class Record(Protocol):
    """Notes something in the node's history."""

    def __call__(self, kind: EventKind, message: str, severity: Severity = Severity.INFO) -> None:
        """Once."""
        ...


class Webhooks:
    """The webhooks of the cluster as this node serves them; `value` opens a secret."""

    def __init__(
        self,
        replica: Log,
        clock: Clock,
        ids: IdSource,
        desk: PushDesk,
        known: WebhookDesk,
        *,
        value: Callable[[SecretId], Awaitable[bytes]],
        record: Record,
    ) -> None:
        self._replica = replica
        self._clock = clock
        self._ids = ids
        self._desk = desk
        self._value = value
        self._record = record
        self._deploys = trio.CapacityLimiter(DEPLOYS_MAX)
        self._running: set[WebhookId] = set()
        self._again: set[WebhookId] = set()
        self._wake, self._woken = trio.open_memory_channel[WebhookId](1_000)
        known.check_source, known.look = check_source, self.look

    async def run(self, *, task_status: trio.TaskStatus[int] = trio.TASK_STATUS_IGNORED) -> None:
        """Answer calls on a port of this computer, which `started` gives, until cancelled."""
        async with trio.open_nursery() as nursery:
            serve = partial(serve_http, handler=self._answer)
            (listener,) = await nursery.start(partial(trio.serve_tcp, serve, 0, host="127.0.0.1"))
            task_status.started(listener.socket.getsockname()[1])
            async for webhook in self._woken:
                if webhook in self._running:
                    self._again.add(webhook)
                else:
                    self._running.add(webhook)
                    nursery.start_soon(self._keep_deploying, webhook)

    def look(self, webhook: WebhookId) -> None:
        """Deploy its branch soon if it has changed."""
        try:
            self._wake.send_nowait(webhook)
        except trio.WouldBlock:
            _log.warning("a call of a git host is forgotten: too many wait", webhook=webhook)

    async def _answer(self, request: Request) -> Response:
        webhook = WebhookId(request.path.removeprefix(CALL_PATH))
        hook = self._replica.state.webhooks.get(webhook)
        if hook is None:
            raise NotFoundError("there is no such webhook")
        if request.method != "POST":
            raise MethodNotAllowedError("a git host calls here, with POST")
        body = CallBody(await self._value(hook.secret))
        async for piece in request.chunks(CALL_BYTES_MAX):
            body.add(piece)
        fields = dict(request.headers)
        if not body.is_proved(fields):
            _log.warning("a call for a webhook was not signed with its secret", webhook=webhook)
            raise UnauthorizedError("this is not signed with the webhook's secret (HMAC-SHA256, or GitLab's token)")
        branch = changed_branch(fields, body.kept)
        if branch is None or branch not in {"", hook.branch}:
            return Response(body=f"nothing to do: only pushes to {hook.branch} are deployed\n".encode())
        self.look(webhook)
        return Response(status=202, body=f"{hook.branch} is deployed if it has changed\n".encode())

    async def _keep_deploying(self, webhook: WebhookId) -> None:
        """Until nobody has called since the last look."""
        try:
            while True:
                self._again.discard(webhook)
                async with self._deploys:
                    hook = self._replica.state.webhooks.get(webhook)
                    if hook is not None:
                        await self._deploy(hook)
                if webhook not in self._again:
                    return
        finally:
            self._running.discard(webhook)

    async def _deploy(self, hook: WebhookRecord) -> None:
        source = f"{hook.branch} of {hook.repository}"
        try:
            commit = await self._deploy_change(hook)
        except* Exception as group:  # noqa: BLE001 - a full disk, or a defect, costs this deploy and not the node
            if group.split(OrcaError)[1] is not None:
                _log.exception("the deploy of a webhook failed unexpectedly", webhook=hook.id)
            message = f"{hook.id}: {source} is not deployed to {hook.project}: {_reason(group)}"
            self._record(EventKind.WEBHOOK_FAILED, message, Severity.ERROR)
        else:
            if commit:
                message = f"{hook.id}: {source} is deployed to {hook.project}: {commit[:12]}"
                self._record(EventKind.WEBHOOK_DEPLOYED, message)

    async def _deploy_change(self, hook: WebhookRecord) -> str:
        """The commit that was deployed, empty when the last one was already."""
        credentials = "" if hook.credentials is None else await self._text_of(hook.credentials)
        source = Source(self._desk, f"webhook.{hook.id}", hook.repository, hook.branch, credentials)
        commit = await _patiently(source.fetch)
        if commit == hook.commit:
            return ""
        actor = f"webhook:{hook.id}"
        caller = Caller(actor=actor, origin=hook.repository, role=ApiRole.DEPLOYER, projects=hook.projects)
        await source.deploy(commit, hook.project, caller, prune=hook.prune)
        settle = SettleWebhook(
            request_id=RequestId(self._ids.fresh()),
            at_ms=self._clock.wall(),
            actor=actor,
            webhook=hook.id,
            commit=commit,
        )
        raise_refusal(await self._replica.propose(settle))
        return commit

    async def _text_of(self, secret: SecretId) -> str:
        value = await self._value(secret)
        try:
            return value.decode().strip()
        except UnicodeDecodeError:
            raise InvalidRequestError(f"the secret {secret} is not UTF-8") from None  # the cause holds the value


def _reason(error: BaseException) -> str:
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    return error.message if isinstance(error, OrcaError) else f"{type(error).__name__}: {error}"[:WORDS_MAX]


async def _patiently(fetch: Callable[[], Awaitable[str]]) -> str:
    for pause_s in RETRY_PAUSES_S:
        try:
            return await fetch()
        except OrcaError as error:
            _log.info("a branch cannot be fetched yet", reason=error.message)
        await trio.sleep(pause_s)
    return await fetch()
