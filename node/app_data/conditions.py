"""Turn lasting problems of replicated data into the events that raise and resolve their alerts. No I/O."""

from collections.abc import Callable, Container, Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from node.core.monitoring.event_identity import EventDraft, truncated
from orca.model.events import EventKind, NodeEvent, Severity
from orca.model.ids import ServiceId


class Condition(NamedTuple):
    """A problem that is reported once it has lasted for `hold_s`, and the text of its end.

    One that `has_many_causes` is reported again when another text has lasted that long.
    """

    began: EventKind
    ended: EventKind
    severity: Severity
    hold_s: float
    recovery: str
    has_many_causes: bool = False


type Key = tuple[ServiceId, Condition]


class ConditionEvents:
    """Every node follows the `conditions`, so that a new leader can end what an earlier one reported.

    The first condition hides the others. `name` gives the subject of a message, and `gone` completes it when a service
    is no longer watched.
    """

    def __init__(
        self,
        conditions: Sequence[Condition],
        retained: Iterable[NodeEvent],
        name: Callable[[ServiceId], str],
        gone: str,
    ) -> None:
        self._worst, self._name, self._gone = conditions[0], name, gone
        self._since: dict[Key, float] = {}
        self._text_since: dict[tuple[Key, str], float] = {}
        self._lasting: dict[Key, None] = {}
        self._reported: dict[Key, str] = {}
        for event in retained:
            for condition in conditions:
                if event.service is not None and event.kind is condition.began:
                    self._reported[event.service, condition] = event.message
                elif event.service is not None and event.kind is condition.ended:
                    self._reported.pop((event.service, condition), None)

    def step(
        self, found: Mapping[Key, str], watched: Container[ServiceId], now: float, *, is_leader: bool
    ) -> list[EventDraft]:
        """Return the events to record, given the text of each present problem."""
        self._since = {key: self._since.get(key, now) for key in found}
        self._text_since = {item: self._text_since.get(item, now) for item in found.items()}
        return [*self._ends(found, watched, is_leader=is_leader), *self._beginnings(found, now, is_leader=is_leader)]

    def _ends(self, found: Container[Key], watched: Container[ServiceId], *, is_leader: bool) -> Iterator[EventDraft]:
        for key in dict.fromkeys((*self._lasting, *self._reported)):
            service, condition = key
            # The worst problem hides the milder ones, so it is no proof of their end.
            if key in found or (service, self._worst) in found:
                continue
            if is_leader or key in self._reported:
                outcome = condition.recovery if service in watched else self._gone
                yield EventDraft(kind=condition.ended, message=f"{self._name(service)} {outcome}", service=service)
            self._lasting.pop(key, None)
            self._reported.pop(key, None)

    def _beginnings(self, found: Mapping[Key, str], now: float, *, is_leader: bool) -> Iterator[EventDraft]:
        for key, text in found.items():
            service, condition = key
            if now - self._since[key] < condition.hold_s:
                continue
            self._lasting[key] = None
            message = truncated(f"{self._name(service)}: {text}")
            has_new_cause = condition.has_many_causes and now - self._text_since[key, text] >= condition.hold_s
            if is_leader and (key not in self._reported or (has_new_cause and message != self._reported[key])):
                self._reported[key] = message
                yield EventDraft(kind=condition.began, message=message, severity=condition.severity, service=service)
