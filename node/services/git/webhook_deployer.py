"""Decide whether a webhook's branch needs a deploy, run that, and record the outcome.

A *request* asks for the head of the branch to run, so it deploys unless that is so already. The last commit that the
webhook deployed does not tell: a failed deploy, a rollback or a user may have changed the project since.

A *poll* expresses nobody's wish, so it deploys only a head that the webhook has not tried last. It therefore neither
undoes a rollback nor repeats a failure.
"""

import hashlib
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import Final

import structlog
import trio
from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from consensus.state.commands import SettleWebhook
from consensus.state.handlers.deploy_order import order_conflict, subjects_of
from consensus.state.handlers.git_webhooks import WARNINGS_MAX
from consensus.state.handlers.results_and_validation import TEXT_MAX
from consensus.state.records import WebhookRecord
from consensus.state.releases import services_of
from node.core.egress import Egress
from node.core.event_identity import Record
from node.core.proposer import Proposer
from node.services.git.fetch_and_deploy import deploy_commit
from node.services.git.push_receiver import PushReceiver
from node.services.git.remote_access import RemoteAccess
from node.services.git.remote_checkout import RemoteCheckout
from node.services.git.webhook_management import check_enabled
from orca.errors import DeployFailedError, ForbiddenError, InvalidRequestError, OrcaError, PayloadTooLargeError
from orca.model.event import EventKind, Severity
from orca.model.ids import ProjectName, SecretId
from orca.model.roles_and_ca_states import Author

RETRY_PAUSES_S: Final = (5.0, 30.0)
"""A git host may send the webhook before the commit can be fetched."""
_NOT_RETRIED: Final = (DeployFailedError, ForbiddenError, InvalidRequestError, PayloadTooLargeError)
_log = structlog.get_logger("orca.webhooks")


@dataclass
class _Attempt:
    """`commit` stays empty if the head of the branch is unknown, or needs no deploy."""

    ticket: int = 0
    commit: str = ""
    error: str = ""
    warnings: list[str] = field(default_factory=list)


def fingerprint(state: ClusterState, project: ProjectName) -> str:
    """Return a digest that changes with the services of `project`, and with the secrets that a deploy may read."""
    facts = [
        f"{service.id} {service.created_at_ms} {service.current.revision} {service.is_stopped}"
        for service in services_of(state, project)
    ]
    facts += [secret.pin.key for secret in state.secrets.values() if project in secret.id.split("/")]
    return hashlib.sha256("\n".join(sorted(facts)).encode()).hexdigest()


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

    async def has_news(self, hook: WebhookRecord) -> bool:
        """Return whether a poll has anything to deploy or to report. This writes nothing to the log."""
        try:
            source = await self._source(hook)
            head = await source.head(hook.branch)
        except Exception:  # noqa: BLE001 - `deploy` meets the same error, and reports it
            return not hook.fetch_error
        return head != hook.head or bool(hook.fetch_error)

    async def deploy(self, hook: WebhookRecord, *, is_poll: bool) -> None:
        """Deploy the head of the branch if that is needed. A failure becomes an event."""
        earlier_updates = {update.id for update in self.proposer.state.updates.values()}
        for pause_s in (*RETRY_PAUSES_S, None):
            attempt = _Attempt()
            try:
                await self._try(hook, attempt, is_poll=is_poll)
            except Exception as error:  # noqa: BLE001 - a full disk or a bug must fail only this deploy
                cause = _first_cause(error)
                if not isinstance(cause, OrcaError):
                    _log.exception("webhook deploy failed unexpectedly", webhook=hook.id)
                elif pause_s is not None and not isinstance(cause, _NOT_RETRIED):
                    _log.info("failed to fetch branch, retrying", reason=cause.message)
                    await trio.sleep(pause_s)
                    continue
                attempt.error = _line(_reason(cause))
            break

        actor = f"webhook:{hook.id}"
        marks = self.proposer.state.deploy_marks.values()
        is_superseded = any(mark.actor == actor and mark.ticket > attempt.ticket for mark in marks)
        if attempt.commit and attempt.error and is_superseded:
            # Only a warning: the later deploy's result decides the alert, and is the one to keep.
            text = f"the deploy of {attempt.commit[:12]} was superseded by a later one of {hook.branch}"
            self._report(hook, attempt, EventKind.WEBHOOK_FAILED, text, Severity.WARNING)
        elif attempt.commit or attempt.error or hook.fetch_error:
            await self._settle(hook, attempt)
            updates = self.proposer.state.updates.values()
            is_update = any(update.actor == actor and update.id not in earlier_updates for update in updates)
            self._report_outcome(hook, attempt, is_update=is_update)

    async def _try(self, hook: WebhookRecord, attempt: _Attempt, *, is_poll: bool) -> None:
        source = await self._source(hook)
        attempt.ticket = await self.receiver.begin_deploy()  # first, so that a slow fetch cannot outrank a newer commit
        head = await source.head(hook.branch)

        current = self.current(hook)
        if current is None or (is_poll and head == (current.head or current.commit)):
            return
        if head == current.commit and self._is_running(current):
            return
        attempt.commit = head
        attempt.warnings = source.warnings
        await deploy_commit(self.receiver, hook, source, head, attempt.ticket, lambda: self._check_allowed(hook))

    def _is_running(self, hook: WebhookRecord) -> bool:
        return hook.fingerprint == fingerprint(self.proposer.state, hook.project)

    def _check_allowed(self, hook: WebhookRecord) -> None:
        current = self.current(hook)
        if current is None:
            raise ForbiddenError(f"webhook {hook.id} was removed")
        check_enabled(current)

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
        if self.current(hook) is None:
            return

        state = self.proposer.state
        stamp = self.proposer.stamp(Author(actor=f"webhook:{hook.id}"))
        settle = SettleWebhook(
            **stamp, webhook=hook.id, commit=attempt.commit, error=attempt.error, warnings=_limited(attempt.warnings)
        )
        # After a change that overlapped with this deploy, the project is not known to run the commit.
        subjects = subjects_of(service.spec for service in services_of(state, hook.project))
        if not attempt.error and not order_conflict(state, attempt.ticket, subjects):
            settle = replace(settle, fingerprint=fingerprint(state, hook.project))
        try:
            await self.proposer.commit(settle)
        except OrcaError as error:
            _log.warning("cannot store the outcome of a webhook's deploy", webhook=hook.id, reason=error.message)

    def _report_outcome(self, hook: WebhookRecord, attempt: _Attempt, *, is_update: bool) -> None:
        source = f"{hook.branch} of {hook.repository}"
        if attempt.error and is_update:
            # Only a warning: the update sends its own notice.
            text = f"the update to {attempt.commit[:12]} did not succeed: {attempt.error}"
            self._report(hook, attempt, EventKind.WEBHOOK_FAILED, text, Severity.WARNING)
        elif attempt.error:
            text = f"failed to deploy {source} to {hook.project}: {attempt.error}"
            self._report(hook, attempt, EventKind.WEBHOOK_FAILED, text, Severity.ERROR)
        elif attempt.commit:
            text = f"deployed {source} to {hook.project}: {attempt.commit[:12]}"
            self._report(hook, attempt, EventKind.WEBHOOK_DEPLOYED, text, Severity.INFO)
        elif self._is_running(hook):  # this resolves the alert of the failed fetch
            text = f"{source} can be fetched again, and {hook.project} runs its head"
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
