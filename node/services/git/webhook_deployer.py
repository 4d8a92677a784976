"""Deploy the branch of a webhook as `webhook_policy` decides, and record the outcome."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import Final

import structlog
import trio
from msgspec.structs import replace

from consensus.state.commands import SettleWebhook
from consensus.state.handlers.access.git_webhooks import WARNINGS_MAX
from consensus.state.handlers.deploys.order import order_conflict, subjects_of
from consensus.state.handlers.results_and_validation import TEXT_MAX
from consensus.state.queries.services.releases import services_of
from consensus.state.records.access import WebhookRecord
from node.core.monitoring.event_identity import Record
from node.core.network.egress import Egress
from node.core.state.proposer import Proposer
from node.services.git.fetch_and_deploy import CommitOrder, deploy_commit
from node.services.git.push_receiver import PushReceiver
from node.services.git.remote_access import RemoteAccess
from node.services.git.remote_checkout import RemoteCheckout
from node.services.git.webhook_management import check_enabled
from node.services.git.webhook_policy import Trigger, is_retried, needs_checkout, obstacle_of, tried_files
from orca.errors import ForbiddenError, InvalidRequestError, OrcaError, from_body
from orca.git.commit_outcome import CommitOutcome, Obstacle
from orca.model.access.roles_and_ca_states import Author
from orca.model.events import EventKind, Severity
from orca.model.ids import SecretId

QUIET_PAUSES_S: Final = (5.0, 30.0)
"""A git host may send the webhook before the commit can be fetched, and a short outage needs no alert."""
_log = structlog.get_logger("orca.webhooks")


@dataclass
class _Attempt:
    """`commit` stays empty if the head of the branch is unknown, or was tried before. `error` goes with `obstacle`."""

    ticket: int = 0
    commit: str = ""
    outcome: CommitOutcome = field(default_factory=CommitOutcome)
    is_unrelated: bool = False
    is_update: bool = False
    obstacle: Obstacle | None = None
    error: str = ""
    warnings: list[str] = field(default_factory=list)

    @property
    def is_retried(self) -> bool:
        return self.obstacle is not None and (not self.commit or is_retried(self.obstacle))


@dataclass(frozen=True)
class WebhookDeployer:
    """Deploys for the cluster's webhooks on this node. `value` decrypts a secret."""

    proposer: Proposer
    receiver: PushReceiver
    value: Callable[[SecretId], Awaitable[bytes]]
    record: Record
    egress: Egress

    def current(self, hook: WebhookRecord) -> WebhookRecord | None:
        """Return the present record of `hook`; None if it was removed, even if another one has its name now."""
        found = self.proposer.state.webhooks.get(hook.id)
        return found if found is not None and found.created_at_ms == hook.created_at_ms else None

    async def head(self, hook: WebhookRecord) -> str | None:
        """Return the head of the branch; None if it cannot be read. This writes nothing to the log."""
        try:
            source = await self._source(hook)
            return await source.head(hook.branch)
        except Exception:  # noqa: BLE001 - `deploy` meets the same error, and reports it
            return None

    async def deploy(self, hook: WebhookRecord, trigger: Trigger) -> None:
        """Deploy the head of the branch if that is needed. A failure becomes an event."""
        attempt = await self._attempt(hook, trigger)
        for pause_s in () if hook.fetch_error else QUIET_PAUSES_S:
            if attempt.obstacle is Obstacle.GIT_HOST:
                await trio.sleep(pause_s)
                attempt = await self._attempt(hook, trigger)

        actor = f"webhook:{hook.id}"
        marks = self.proposer.state.deploy_marks.values()
        is_superseded = any(mark.actor == actor and mark.ticket > attempt.ticket for mark in marks)
        if attempt.commit and attempt.error and is_superseded:
            # Only a warning: the later deploy's result decides the alert, and is the one to keep.
            text = f"the deploy of {attempt.commit[:12]} was superseded by a later one of {hook.branch}"
            self._report(hook, attempt, EventKind.WEBHOOK_FAILED, text, Severity.WARNING)
            return

        before = self.current(hook)
        is_news = attempt.error != hook.fetch_error if attempt.is_retried else bool(attempt.commit or hook.fetch_error)
        if before is not None and (is_news or trigger is not Trigger.CHECK):
            await self._settle(before, attempt)
            self._report_outcome(before, attempt)

    async def _attempt(self, hook: WebhookRecord, trigger: Trigger) -> _Attempt:
        earlier = {update.id for update in self.proposer.state.updates.values()}
        attempt = _Attempt()
        try:
            await self._try(hook, attempt, trigger)
        except Exception as error:  # noqa: BLE001 - a full disk or a bug must fail only this deploy
            begun = (update for update in self.proposer.state.updates.values() if update.id not in earlier)
            attempt.is_update = any(update.actor == f"webhook:{hook.id}" for update in begun)
            self._explain(hook, attempt, _first_cause(error))
        return attempt

    async def _try(self, hook: WebhookRecord, attempt: _Attempt, trigger: Trigger) -> None:
        source = await self._source(hook)
        attempt.ticket = await self.receiver.begin_deploy()  # first, so that a slow fetch cannot outrank a newer commit
        head = await source.head(hook.branch)

        current = self.current(hook)
        if current is None or not needs_checkout(current, head, trigger):
            return
        attempt.commit = head
        attempt.warnings = source.warnings
        order = CommitOrder(
            commit=head,
            ticket=attempt.ticket,
            tried_files=tried_files(current, trigger),
            has_consent=trigger is Trigger.RUN_WITH_CONSENT,
        )
        attempt.outcome = await deploy_commit(self.receiver, hook, source, order, lambda: self._check_allowed(hook))
        if attempt.outcome.error is not None:
            raise from_body(attempt.outcome.error)
        attempt.is_unrelated = attempt.outcome.files == order.tried_files

    def _explain(self, hook: WebhookRecord, attempt: _Attempt, cause: BaseException) -> None:
        """Put the failure into `attempt`."""
        if not isinstance(cause, OrcaError):
            _log.error("webhook deploy failed unexpectedly", webhook=hook.id, exc_info=cause)
        state = self.proposer.state
        subjects = subjects_of(service.spec for service in services_of(state, hook.project))
        is_superseded = bool(order_conflict(state, attempt.ticket, subjects))
        is_accepted = attempt.outcome.is_accepted or attempt.is_update
        attempt.obstacle = obstacle_of(cause, is_accepted=is_accepted, is_superseded=is_superseded)

        reason = _reason(cause)
        if attempt.obstacle is Obstacle.CREDENTIALS and hook.credentials is not None:
            reason += f"; store a valid one with `orca secrets set {hook.credentials}`"
        attempt.error = _line(reason)

    def _check_allowed(self, hook: WebhookRecord) -> None:
        current = self.current(hook)
        if current is None:
            raise ForbiddenError(f"webhook {hook.id} was removed")
        check_enabled(self.proposer, current)

    async def _source(self, hook: WebhookRecord) -> RemoteCheckout:
        try:
            credentials = "" if hook.credentials is None else (await self.value(hook.credentials)).decode().strip()
        except UnicodeDecodeError:
            # Without the cause, which contains the value.
            raise InvalidRequestError(f"secret {hook.credentials} is not valid UTF-8") from None
        # Whoever can push to an unlimited webhook may deploy anything, so a guard would protect nothing.
        guard = self.egress.for_repository(hook.project, hook.repository) if hook.projects else lambda *_: ""
        return RemoteCheckout(self.receiver.git, RemoteAccess(hook.repository, credentials, guard))

    async def _settle(self, hook: WebhookRecord, attempt: _Attempt) -> None:
        """Store the outcome."""
        stamp = self.proposer.stamp(Author(actor=f"webhook:{hook.id}"))
        settle = SettleWebhook(**stamp, webhook=hook.id, commit=attempt.commit, fingerprint=attempt.outcome.files)
        if attempt.is_retried:
            settle = replace(settle, commit="", fingerprint="", error=attempt.error)
        elif attempt.is_unrelated:  # the same files have the same outcome
            settle = replace(settle, error=hook.error, warnings=hook.warnings)
        else:
            settle = replace(settle, error=attempt.error, warnings=_limited(attempt.warnings))
        try:
            await self.proposer.commit(settle)
        except OrcaError as error:
            _log.warning("cannot store the outcome of a webhook's deploy", webhook=hook.id, reason=error.message)

    def _report_outcome(self, hook: WebhookRecord, attempt: _Attempt) -> None:
        source = f"{hook.branch} of {hook.repository}"
        if attempt.obstacle is not None and attempt.is_update:
            # Only a warning: the update sends its own notice.
            text = f"the update to {attempt.commit[:12]} did not succeed: {attempt.error}"
            self._report(hook, attempt, EventKind.WEBHOOK_FAILED, text, Severity.WARNING)
        elif attempt.obstacle is not None:
            outlook = ", and will try again" if attempt.is_retried else ""
            text = f"failed to deploy {source} to {hook.project}{outlook}: {attempt.obstacle.value}: {attempt.error}"
            self._report(hook, attempt, EventKind.WEBHOOK_FAILED, text, Severity.ERROR)
        elif attempt.commit and not attempt.is_unrelated:
            text = f"deployed {source} to {hook.project}: {attempt.commit[:12]}"
            self._report(hook, attempt, EventKind.WEBHOOK_DEPLOYED, text, Severity.INFO)
        elif hook.fetch_error and not hook.error:  # this resolves the alert
            text = f"{source} can be fetched again, and has nothing new for {hook.project}"
            self._report(hook, attempt, EventKind.WEBHOOK_DEPLOYED, text, Severity.INFO)

    def _report(self, hook: WebhookRecord, attempt: _Attempt, kind: EventKind, text: str, severity: Severity) -> None:
        message = "; warning: ".join((f"{hook.id}: {text}", *_limited(attempt.warnings)))
        self.record(kind, message, severity, subject=hook.id)


def _first_cause(error: BaseException) -> BaseException:
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    return error


def _reason(error: BaseException) -> str:
    if not isinstance(error, OrcaError):
        return f"{type(error).__name__}: {error}"
    return f"{error.message}; {error.hint}" if error.hint else error.message


def _line(text: str) -> str:
    """Fit `text` into the state. It may quote a file name that is not UTF-8."""
    return text.encode(errors="replace").decode()[:TEXT_MAX]


def _limited(warnings: list[str]) -> tuple[str, ...]:
    if len(warnings) > WARNINGS_MAX:
        shown = WARNINGS_MAX - 1
        warnings = [*warnings[:shown], f"{len(warnings) - shown} more warnings; `orca plan` in a checkout shows them"]
    return tuple(map(_line, warnings))
