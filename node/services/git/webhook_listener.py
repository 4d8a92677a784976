"""Receive webhook requests from git hosts and deploy the changed branch.

A request only triggers a check. The node fetches the branch's current head and deploys each commit once, so duplicate,
reordered and replayed requests are harmless.
"""

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final

import structlog
import trio

from consensus.state.commands import SettleWebhook
from consensus.state.records import WebhookRecord
from node.api.caller import Caller
from node.core.egress import Egress
from node.core.event_identity import Record
from node.core.proposer import Log, raise_if_rejected
from node.services.git.fetch_and_deploy import MESSAGE_CHARACTERS_MAX, RemoteBranch
from node.services.git.push_receiver import PushReceiver
from node.services.git.webhook_management import check_enabled
from node.services.git.webhook_payloads import WebhookBody, changed_branch
from orca.clock_rng_ids import Clock, IdSource
from orca.errors import (
    DeployFailedError,
    ForbiddenError,
    InvalidRequestError,
    MethodNotAllowedError,
    NotFoundError,
    OrcaError,
    UnauthorizedError,
)
from orca.http import Request, Response, serve_http
from orca.model.event import EventKind, Severity
from orca.model.ids import RequestId, SecretId, WebhookId
from orca.model.roles_and_ca_states import ApiRole
from orca.model.webhook_view import CALL_PATH

BODY_BYTES_MAX: Final = 32 * 2**20
"""GitHub sends at most 25 MB."""
DEPLOYS_MAX: Final = 2
"""Concurrent deploys per node."""
RETRY_PAUSES_S: Final = (5.0, 30.0)
"""A git host may send the webhook before the commit can be fetched."""
_SIGNING_HINT: Final = (
    "store GitLab's signing token with `orca secrets set PROJECT/webhook.NAME`, and check that the clocks of GitLab "
    "and the node are within five minutes"
)
_log = structlog.get_logger("orca.webhooks")


class WebhookListener:
    """Serves the cluster's webhooks on this node. `value` decrypts a secret."""

    def __init__(
        self,
        replica: Log,
        clock: Clock,
        ids: IdSource,
        receiver: PushReceiver,
        *,
        value: Callable[[SecretId], Awaitable[bytes]],
        record: Record,
        egress: Egress,
    ) -> None:
        self._replica = replica
        self._clock = clock
        self._ids = ids
        self._receiver = receiver
        self._value = value
        self._record = record
        self._egress = egress
        self._deploys = trio.CapacityLimiter(DEPLOYS_MAX)
        # The cluster runs one update at a time, and a long one must not hold up the other webhooks.
        self._updates = trio.CapacityLimiter(1)
        self._running: set[WebhookId] = set()
        self._again: set[WebhookId] = set()
        self._wake, self._woken = trio.open_memory_channel[WebhookId](1_000)

    async def run(self, *, task_status: trio.TaskStatus[int] = trio.TASK_STATUS_IGNORED) -> None:
        """Serve on a loopback port, reported through `task_status`, until cancelled."""
        async with trio.open_nursery() as nursery:
            serve = partial(serve_http, handler=self._handle)
            (listener,) = await nursery.start(partial(trio.serve_tcp, serve, 0, host="127.0.0.1"))
            task_status.started(listener.socket.getsockname()[1])
            async for webhook in self._woken:
                if webhook in self._running:
                    self._again.add(webhook)
                else:
                    self._running.add(webhook)
                    nursery.start_soon(self._keep_deploying, webhook)

    def trigger(self, webhook: WebhookId) -> None:
        """Schedule a deploy of the webhook's branch if it has changed."""
        try:
            self._wake.send_nowait(webhook)
        except trio.WouldBlock:
            _log.warning("dropped webhook request: the queue is full", webhook=webhook)

    async def _handle(self, request: Request) -> Response:
        webhook = WebhookId(request.path.removeprefix(CALL_PATH))
        hook = self._replica.state.webhooks.get(webhook)
        if hook is None:
            raise NotFoundError("webhook not found")
        if request.method != "POST":
            raise MethodNotAllowedError("webhooks accept only POST")
        fields = dict(request.headers)
        body = WebhookBody(await self._value(hook.secret), fields)
        async for piece in request.chunks(BODY_BYTES_MAX):
            body.add(piece)
        if not body.is_authentic(self._clock.wall()):
            _log.warning("rejected webhook request with an invalid signature", webhook=webhook)
            raise UnauthorizedError(
                "invalid signature: expected an HMAC-SHA256 of the body or GitLab's token, using the webhook's secret",
                hint=_SIGNING_HINT if "webhook-signature" in fields else "",
            )
        check_enabled(hook)
        branch = changed_branch(fields, body.kept)
        if branch is None or branch not in {"", hook.branch}:
            return Response(body=f"nothing to do: only pushes to {hook.branch} are deployed\n".encode())
        self.trigger(webhook)
        return Response(status=202, body=f"{hook.branch} will be deployed if it has changed\n".encode())

    async def _keep_deploying(self, webhook: WebhookId) -> None:
        """Deploy repeatedly until no request has arrived since the last fetch."""
        try:
            while True:
                self._again.discard(webhook)
                hook = self._replica.state.webhooks.get(webhook)
                async with self._updates if hook is not None and hook.rehearse else self._deploys:
                    hook = self._replica.state.webhooks.get(webhook)
                    if hook is not None and not hook.is_disabled:
                        await self._deploy(hook)
                if webhook not in self._again:
                    return
        finally:
            self._running.discard(webhook)

    async def _deploy(self, hook: WebhookRecord) -> None:
        source = f"{hook.branch} of {hook.repository}"
        try:
            commit = await self._deploy_change(hook)
        except* Exception as group:  # noqa: BLE001 - a full disk or a bug must fail only this deploy
            if group.split(OrcaError)[1] is not None:
                _log.exception("webhook deploy failed unexpectedly", webhook=hook.id)
            message = f"{hook.id}: failed to deploy {source} to {hook.project}: {_reason(group)}"
            self._record(EventKind.WEBHOOK_FAILED, message, Severity.ERROR, subject=hook.id)
        else:
            if commit:
                message = f"{hook.id}: deployed {source} to {hook.project}: {commit[:12]}"
                self._record(EventKind.WEBHOOK_DEPLOYED, message, subject=hook.id)

    async def _deploy_change(self, hook: WebhookRecord) -> str:
        """Deploy the branch head and return its commit, or an empty string if there is nothing more to report."""
        credentials = "" if hook.credentials is None else await self._text_of(hook.credentials)
        source = RemoteBranch(self._receiver, f"webhook.{hook.id}", hook.repository, hook.branch, credentials)
        guard = self._egress.for_repository(hook.project, hook.repository) if hook.projects else None
        commit = await _with_retries(partial(source.fetch, guard))
        if commit == hook.commit:
            return ""
        check_enabled(self._replica.state.webhooks.get(hook.id, hook))  # the fetch may have taken minutes
        actor = f"webhook:{hook.id}"
        caller = Caller(actor=actor, origin=hook.repository, role=ApiRole.DEPLOYER, projects=hook.projects)
        earlier = {update.id for update in self._replica.state.updates.values()}
        try:
            await source.deploy(commit, hook.project, caller, prune=hook.prune, rehearse=hook.rehearse)
        except DeployFailedError as error:
            if any(
                update.actor == actor and update.id not in earlier for update in self._replica.state.updates.values()
            ):
                # Only a warning: the update sends its own notice.
                message = f"{hook.id}: the update to {commit[:12]} did not succeed: {error.message}"
                self._record(EventKind.WEBHOOK_FAILED, message, Severity.WARNING, subject=hook.id)
                return ""

            marks = self._replica.state.deploy_marks.values()
            if not any(mark.actor == actor and mark.ticket > source.ticket for mark in marks):
                raise
            # Only a warning: the later deploy's result decides the alert.
            message = f"{hook.id}: the deploy of {commit[:12]} was superseded by a later one of {hook.branch}"
            self._record(EventKind.WEBHOOK_FAILED, message, Severity.WARNING, subject=hook.id)
            return ""
        settle = SettleWebhook(
            request_id=RequestId(self._ids.fresh()),
            at_ms=self._clock.wall(),
            actor=actor,
            webhook=hook.id,
            commit=commit,
        )
        raise_if_rejected(await self._replica.propose(settle))
        return commit

    async def _text_of(self, secret: SecretId) -> str:
        value = await self._value(secret)
        try:
            return value.decode().strip()
        except UnicodeDecodeError:
            raise InvalidRequestError(f"secret {secret} is not valid UTF-8") from None  # the cause contains the value


def _reason(error: BaseException) -> str:
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    return (
        error.message if isinstance(error, OrcaError) else f"{type(error).__name__}: {error}"[:MESSAGE_CHARACTERS_MAX]
    )


async def _with_retries(fetch: Callable[[], Awaitable[str]]) -> str:
    for pause_s in RETRY_PAUSES_S:
        try:
            return await fetch()
        except ForbiddenError:
            raise
        except OrcaError as error:
            _log.info("failed to fetch branch, retrying", reason=error.message)
        await trio.sleep(pause_s)
    return await fetch()
