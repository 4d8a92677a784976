"""Audit actions that produce no Raft command, and rejected requests.

`RejectionAggregator` (no I/O) records the first rejection of a kind immediately and merges those that follow within a
minute into one entry. It tracks at most `KINDS_MAX` kinds and merges all others, so a flood of any size costs
`KINDS_MAX` + 1 log entries a minute. `AuditTrail` proposes the entries in the background: callers never wait, and a
missing leader only delays them.
"""

from collections import deque
from collections.abc import Awaitable, Callable
from typing import Final

import msgspec
import structlog
import trio

from consensus.state.commands import RecordAuditEvent
from node.api.caller import Caller
from orca.errors import NotAvailableError, OrcaError
from orca.model.access.roles_and_ca_states import Author
from orca.model.ids import RequestId
from orca.model.units import Instant, WallMs
from orca.timing.clock_rng_ids import Clock, IdSource

WINDOW_S: Final = 60.0
KINDS_MAX: Final = 30
WAITING_MAX: Final = 512
RETRY_S: Final = 2.0
TEXT_MAX: Final = 255
SUBJECT_MAX: Final = 200
_log: Final = structlog.get_logger("orca.audit")


class AuditedAction(msgspec.Struct, frozen=True, kw_only=True):
    """An entry for the audit log. `result` is `ok` or an error code.

    `at_ms` is when it happened, which for merged rejections is up to a minute before they are recorded.
    """

    author: Author
    at_ms: WallMs
    action: str
    subject: str
    result: str = "ok"
    message: str = ""
    count: int = 1


class _Kind(msgspec.Struct, frozen=True, kw_only=True):
    actor: str
    place: str
    action: str
    result: str


class _Window:
    """The current minute for one kind of rejection: its start and the rejections not yet recorded."""

    def __init__(self, began_at: Instant) -> None:
        self.began_at = began_at
        self.pending: AuditedAction | None = None


class RejectionAggregator:
    """Passes on the first rejection of each kind and aggregates the rest."""

    def __init__(self) -> None:
        self._windows: dict[_Kind, _Window] = {}
        self._others = 0
        self._others_since: Instant | None = None
        self._last_other_at_ms = WallMs(0)

    def add(self, audited: AuditedAction, now: Instant) -> AuditedAction | None:
        """Return the entry to record now, or None if the rejection was aggregated."""
        place = audited.author.origin.rpartition(":")[0] or audited.author.origin  # without the port
        kind = _Kind(actor=audited.author.actor, place=place, action=audited.action, result=audited.result)
        window = self._windows.get(kind)
        if window is None and len(self._windows) >= KINDS_MAX:
            self._others += audited.count
            self._last_other_at_ms = audited.at_ms
            self._others_since = self._others_since if self._others_since is not None else now
            return None
        if window is None:
            self._windows[kind] = _Window(now)
            return audited
        before = 0 if window.pending is None else window.pending.count
        window.pending = msgspec.structs.replace(audited, count=before + audited.count)
        return None

    def collect(self, now: Instant) -> list[AuditedAction]:
        """Return the aggregated entries of the windows that have ended."""
        ended = [(kind, one) for kind, one in self._windows.items() if now - one.began_at >= WINDOW_S]
        found: list[AuditedAction] = []
        for kind, window in ended:
            if window.pending is None:
                del self._windows[kind]
            else:  # still occurring: start the next window
                found.append(window.pending)
                self._windows[kind] = _Window(now)
        if self._others_since is not None and now - self._others_since >= WINDOW_S:
            nobody = Author(actor="", origin="various")
            message = f"{self._others} more rejected requests of other kinds"
            found.append(
                AuditedAction(
                    author=nobody,
                    at_ms=self._last_other_at_ms,
                    action="various",
                    subject="",
                    result="various",
                    message=message,
                    count=self._others,
                )
            )
            self._others, self._others_since = 0, None
        return found

    def __len__(self) -> int:
        return len(self._windows)


class AuditTrail:
    """Queues audit entries without blocking and proposes them in order."""

    def __init__(self, clock: Clock, ids: IdSource, propose: Callable[[RecordAuditEvent], Awaitable[object]]) -> None:
        self._clock = clock
        self._ids = ids
        self._propose = propose
        self._ledger = RejectionAggregator()
        self._waiting: deque[RecordAuditEvent] = deque()
        self._wake = trio.Event()
        self.dropped = 0

    def record_action(self, caller: Caller, action: str, subject: str, error: OrcaError | None = None) -> None:
        """Record an action that produces no Raft command; `error` marks it as failed."""
        self._put(_audited_action(caller, self._clock.wall(), action, subject, error))

    def record_rejection(self, caller: Caller, action: str, subject: str, error: OrcaError) -> None:
        """Record a change that was rejected before it reached the Raft log."""
        audited = _audited_action(caller, self._clock.wall(), action, subject, error)
        told = self._ledger.add(audited, self._clock.now())
        if told is not None:
            self._put(told)

    def _put(self, audited: AuditedAction) -> None:
        if len(self._waiting) >= WAITING_MAX:
            self.dropped += 1
            if self.dropped & (self.dropped - 1) == 0:  # at 1, 2, 4, 8, …
                _log.error(
                    "audit queue is full while waiting for a leader, dropping the oldest entry", lost=self.dropped
                )
            self._waiting.popleft()
        command = RecordAuditEvent(
            request_id=RequestId(self._ids.fresh()),
            at_ms=audited.at_ms,
            actor=audited.author.actor,
            origin=audited.author.origin,
            action=audited.action,
            subject=audited.subject,
            result=audited.result,
            message=audited.message,
            count=audited.count,
        )
        self._waiting.append(command)
        self._wake.set()

    async def run(self) -> None:
        """Propose queued and aggregated entries until cancelled."""
        while True:
            with trio.move_on_after(WINDOW_S / 4):
                await self._wake.wait()
            self._wake = trio.Event()
            for audited in self._ledger.collect(self._clock.now()):
                self._put(audited)
            while self._waiting:
                await self._submit(self._waiting[0])

    async def _submit(self, command: RecordAuditEvent) -> None:
        try:
            await self._propose(command)
        except NotAvailableError as error:
            _log.debug("cannot write audit entry yet", reason=error.message)
            await trio.sleep(RETRY_S)
            return
        except OrcaError as error:
            # The outcome is unknown or the entry was rejected for good. Its request ID would make a retry safe.
            _log.warning("audit entry may be lost", reason=error.message, action=command.action)
        if self._waiting and self._waiting[0] is command:
            self._waiting.popleft()


def _audited_action(caller: Caller, at_ms: WallMs, action: str, subject: str, error: OrcaError | None) -> AuditedAction:
    return AuditedAction(
        author=Author(actor=caller.actor[:TEXT_MAX], origin=caller.origin[:TEXT_MAX]),
        at_ms=at_ms,
        action=action,
        subject=subject[:SUBJECT_MAX],
        result="ok" if error is None else error.code,
        message="" if error is None else error.message[:TEXT_MAX],
    )
