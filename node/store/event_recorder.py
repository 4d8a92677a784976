"""Write events to the event log and to the process log."""

import logging

import structlog

from node.core.monitoring.event_identity import EventDraft, Wording, shared_fingerprint, truncated
from node.store.event_log import EventLog
from orca.model.events import EventKind, Severity
from orca.model.ids import ServiceId
from orca.timing.clock_rng_ids import Clock

_LEVELS = {Severity.INFO: logging.INFO, Severity.WARNING: logging.WARNING, Severity.ERROR: logging.ERROR}
_log = structlog.get_logger("orca.node")


class EventRecorder:
    """Records events."""

    def __init__(self, events: EventLog, clock: Clock) -> None:
        self._events = events
        self._clock = clock
        self._log = _log.bind()  # otherwise it is set up again for each line, and a deploy can have thousands

    def __call__(
        self,
        kind: EventKind,
        message: str | Wording,
        severity: Severity = Severity.INFO,
        service: ServiceId | None = None,
        *,
        subject: str = "",
        cut_off_observer: str = "",
    ) -> None:
        """Record an event about a node, a member or a whole service."""
        self.add(
            EventDraft(
                kind=kind,
                message=message,
                severity=severity,
                service=service,
                subject=subject,
                cut_off_observer=cut_off_observer,
            )
        )

    def add(self, draft: EventDraft) -> None:
        """Record any event. Never blocks or fails."""
        text = draft.message if isinstance(draft.message, Wording) else Wording(draft.message, draft.message)
        self._events.append(
            draft.kind,
            text.message,
            at_ms=self._clock.wall(),
            severity=draft.severity,
            service=draft.service,
            allocation=draft.allocation,
            revision=draft.revision,
            exit_code=draft.exit_code,
            log_index=draft.log_index,
            figure=draft.figure,
            subject=draft.subject,
            actor=draft.actor,
            is_out_of_memory=draft.is_out_of_memory,
            cut_off_observer=draft.cut_off_observer,
            reason=truncated(draft.reason),
            is_side_effect=draft.is_side_effect,
            fingerprint=shared_fingerprint(draft, text.identity),
        )
        self._log.log(_LEVELS[draft.severity], text.message, kind=draft.kind.value)
