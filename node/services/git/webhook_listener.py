"""Receive webhook requests from git hosts, poll the hosts that send none, and queue the deploys.

A request only triggers a check of the branch's current head, so duplicate and reordered requests are harmless.
"""

from collections.abc import Callable
from functools import partial
from typing import Final

import structlog
import trio

from consensus.state.records.access import WebhookRecord
from node.core.tasks.wakeup import Wakeup
from node.services.git.webhook_deployer import WebhookDeployer
from node.services.git.webhook_management import check_enabled, is_disabled
from node.services.git.webhook_payloads import WebhookBody, changed_branch
from node.services.git.webhook_policy import RETRIES, Trigger, has_news
from orca.errors import MethodNotAllowedError, NotFoundError, UnauthorizedError
from orca.http import Request, Response, serve_http
from orca.model.git.webhooks import CALL_PATH
from orca.model.ids import WebhookId

BODY_BYTES_MAX: Final = 32 * 2**20
"""GitHub sends at most 25 MB."""
DEPLOYS_MAX: Final = 2
"""Concurrent deploys per node."""
POLLS_MAX: Final = 8
CHECK_S_MAX: Final = 60.0
"""While a retry is due, a webhook that does not poll checks its branch at least this often."""
_SIGNING_HINT: Final = (
    "store GitLab's signing token with `orca secrets set PROJECT/webhook.NAME`, and check that the clocks of GitLab "
    "and the node are within five minutes"
)
_log = structlog.get_logger("orca.webhooks")


class WebhookListener:
    """Serves the cluster's webhooks on this node."""

    def __init__(self, deployer: WebhookDeployer) -> None:
        self._deployer = deployer
        self._proposer = deployer.proposer
        self._polls = trio.CapacityLimiter(POLLS_MAX)
        self._polled: set[tuple[WebhookId, int]] = set()
        self._deploys = trio.CapacityLimiter(DEPLOYS_MAX)
        # The cluster runs one update at a time, and a long one must not hold up the other webhooks.
        self._updates = trio.CapacityLimiter(1)
        self._running: set[WebhookId] = set()
        self._again: set[WebhookId] = set()
        self._triggers: dict[WebhookId, Trigger] = {}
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

    def trigger(self, webhook: WebhookId, trigger: Trigger = Trigger.CHECK) -> None:
        """Schedule a check of the webhook's branch."""
        self._triggers[webhook] = max(trigger, self._triggers.get(webhook, trigger))
        try:
            self._wake.send_nowait(webhook)
        except trio.WouldBlock:
            _log.warning("dropped webhook request: the queue is full", webhook=webhook)

    async def poll(self, changed: Wakeup, is_poller: Callable[[], bool]) -> None:
        """Poll and retry while `is_poller`, until cancelled. `changed` signals a change of the state or the leader."""
        self._polled.clear()  # after a restart of this task, none of its children is left
        async with trio.open_nursery() as nursery:
            while True:
                heard = changed.count
                for hook in self._proposer.state.webhooks.values():
                    identity = (hook.id, hook.created_at_ms)
                    if (hook.poll_s or hook.fetch_error) and identity not in self._polled and is_poller():
                        self._polled.add(identity)
                        nursery.start_soon(self._keep_polling, hook, is_poller)
                await changed.wait(heard)

    async def _keep_polling(self, first: WebhookRecord, is_poller: Callable[[], bool]) -> None:
        """Check the branch at its interval, and try a commit that has met an obstacle again at growing intervals."""
        seen: str | None = None
        pause_s, retry_at = 0.0, 0.0
        if not first.poll_s:  # only a failure has started this, and may have happened just now
            await trio.sleep(RETRIES.first_s)
        while is_poller() and (hook := self._deployer.current(first)) is not None and (hook.poll_s or hook.fetch_error):
            if not is_disabled(self._proposer, hook) and hook.id not in self._running:
                async with self._polls:
                    head = await self._deployer.head(hook)
                if head != seen or not hook.fetch_error:  # another head may be the fix, or the end of an outage
                    pause_s, retry_at = 0.0, 0.0
                seen = head
                if has_news(hook, head) and trio.current_time() >= retry_at:
                    pause_s = RETRIES.after_s(pause_s)
                    retry_at = trio.current_time() + pause_s
                    self.trigger(hook.id)
            await trio.sleep(hook.poll_s or min(pause_s, CHECK_S_MAX) or RETRIES.first_s)
        self._polled.remove((first.id, first.created_at_ms))

    async def _handle(self, request: Request) -> Response:
        webhook = WebhookId(request.path.removeprefix(CALL_PATH))
        hook = self._proposer.state.webhooks.get(webhook)
        if hook is None:
            raise NotFoundError("webhook not found")
        if request.method != "POST":
            raise MethodNotAllowedError("webhooks accept only POST")
        fields = dict(request.headers)
        body = WebhookBody(await self._deployer.value(hook.secret), fields)
        async for piece in request.chunks(BODY_BYTES_MAX):
            body.add(piece)
        if not body.is_authentic(self._proposer.clock.wall()):
            _log.warning("rejected webhook request with an invalid signature", webhook=webhook)
            raise UnauthorizedError(
                "invalid signature: expected an HMAC-SHA256 of the body or GitLab's token, using the webhook's secret",
                hint=_SIGNING_HINT if "webhook-signature" in fields else "",
            )
        check_enabled(self._proposer, hook)
        branch = changed_branch(fields, body.kept)
        if branch is None or branch not in {"", hook.branch}:
            return Response(body=f"nothing to do: only pushes to {hook.branch} are deployed\n".encode())
        self.trigger(webhook)
        return Response(status=202, body=f"{hook.branch} will be deployed if the project's files differ\n".encode())

    async def _keep_deploying(self, webhook: WebhookId) -> None:
        """Deploy repeatedly until no request has arrived since the last fetch."""
        try:
            while True:
                self._again.discard(webhook)
                hook = self._proposer.state.webhooks.get(webhook)
                async with self._updates if hook is not None and hook.rehearse else self._deploys:
                    hook = self._proposer.state.webhooks.get(webhook)
                    trigger = self._triggers.pop(webhook, Trigger.CHECK)
                    if hook is not None and not is_disabled(self._proposer, hook):
                        await self._deployer.deploy(hook, trigger)
                if webhook not in self._again:
                    return
        finally:
            self._running.discard(webhook)
