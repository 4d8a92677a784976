"""Retain the events that alerts depend on, however many events follow. No I/O.

An event that raises a rule is kept until another clears it or the rule's quiet period passes. Two more kinds are kept:
the last few resolved cases with their clearing events, so that an old alert shows as resolved instead of vanishing; and
the last recovery of each member, runtime, job, domain and webhook, because the failure may be in another node's log.
Over the size limit, the rule that uses the most space loses its oldest case, so crash loops cannot evict a full disk.
"""

from collections.abc import Hashable, Iterable
from typing import Final

from node.alerts.rule_engine import Unit, cases_of, cleared_units, raises, unit_of
from node.alerts.scheduled_runs import schedule_of
from node.core.alerts.event_retention_interface import RETAINED_BYTES_MAX
from node.monitoring.alert_rules import RULES, SPECS
from node.monitoring.alert_rules.spec import RuleSpec
from orca.model.alerts.views import AlertRule
from orca.model.events import EventKind, NodeEvent

EVENTS_MAX: Final = 12
"""Per replica in one case."""
UNITS_MAX: Final = 200
"""Replicas per case."""
ENDED_MAX: Final = 50
_FIELDS_BYTES: Final = 200
"""The approximate size of an event without its message."""
_CRASH_LOOP: Final = SPECS[AlertRule.CRASH_LOOP]
type _Case = dict[Unit, tuple[NodeEvent, ...]]


class _CaseQueue:
    """Cases of one kind, least recently updated first."""

    def __init__(self) -> None:
        self.cases: dict[Hashable, _Case] = {}
        self.bytes = 0

    def put(self, key: Hashable, case: _Case) -> None:
        self.pop(key)
        if case:
            self.cases[key] = case
            self.bytes += _bytes_of(case)

    def pop(self, key: Hashable) -> _Case:
        case = self.cases.pop(key, {})
        self.bytes -= _bytes_of(case)
        return case

    def drop_oldest(self) -> None:
        self.pop(next(iter(self.cases)))


class RetainedEvents:
    """Consumes events in order. Replaying the retained events into a new instance leaves the same cases open."""

    def __init__(self, bytes_max: int = RETAINED_BYTES_MAX) -> None:
        self._bytes_max = bytes_max
        self._open = {one.rule: _CaseQueue() for one in RULES}
        self._ended, self._recoveries = _CaseQueue(), _CaseQueue()
        self._shelves = (self._ended, self._recoveries, *self._open.values())

    @property
    def events(self) -> tuple[NodeEvent, ...]:
        """All retained events."""
        return _events_of(self._shelves)

    @property
    def open(self) -> tuple[NodeEvent, ...]:
        """The retained events that no later event has cleared."""
        return _events_of(self._open.values())

    def take(self, events: Iterable[NodeEvent]) -> bool:
        """Add the next events; return False if the retained ones certainly did not change."""
        touched_ms = [one.at_ms for one in events if self._take(one)]
        if touched_ms:
            self._expire_quiet(touched_ms[-1])
            while len(self._ended.cases) > ENDED_MAX:
                self._ended.drop_oldest()
            while sum(one.bytes for one in self._shelves) > self._bytes_max:
                max(self._shelves, key=lambda one: one.bytes).drop_oldest()
        return bool(touched_ms)

    def _take(self, event: NodeEvent) -> bool:
        is_kept = event.kind is EventKind.ALLOCATION_EXITED
        if is_kept:
            self._raise(_CRASH_LOOP, str(event.service), event)  # the exit codes determine the possible causes
        for spec, subject in cases_of(event):
            if raises(spec, event):
                self._raise(spec, subject, event)
                is_kept = True
            elif event.kind not in spec.raised_by:
                is_kept |= self._clear(spec, subject, event)
        return is_kept

    def _raise(self, spec: RuleSpec, subject: str, event: NodeEvent) -> None:
        shelf, unit = self._open[spec.rule], unit_of(spec, event)
        case = shelf.pop(subject)
        known = [*case.pop(unit, ()), event]
        if len(known) > EVENTS_MAX:
            # Keep the first events, which date the alert, unless the gap after them would look like a quiet period.
            del known[spec.count if spec.calm_s is None else 0]
        case[unit] = tuple(known)
        if len(case) > UNITS_MAX:
            del case[next(iter(case))]
        shelf.put(subject, case)

    def _clear(self, spec: RuleSpec, subject: str, event: NodeEvent) -> bool:
        # Replica and metric events are cleared on the node that raised them, and log events reach every node.
        is_for_others = event.allocation is None and not event.figure and event.log_index is None
        if is_for_others:
            self._recoveries.put((spec.rule, subject, unit_of(spec, event)), {unit_of(spec, event): (event,)})
        elif spec.spans_runs and event.kind is EventKind.ALLOCATION_COMPLETED and schedule_of(event):
            is_for_others = True
            self._recoveries.put(subject, {unit_of(spec, event): (event,)})
        shelf = self._open[spec.rule]
        gone = cleared_units(spec, event, shelf.cases.get(subject, ()))
        if gone:
            case = shelf.pop(subject)
            ended = {unit: (*known, event) for unit in gone if len(known := case.pop(unit)) >= spec.count}
            self._ended.put((spec.rule, event.node, event.sequence), ended)
            shelf.put(subject, case)
        return is_for_others or bool(gone)

    def _expire_quiet(self, now_ms: int) -> None:
        for spec in RULES:
            shelf = self._open[spec.rule]
            while spec.calm_s is not None and shelf.cases:
                newest_ms = max(known[-1].at_ms for known in next(iter(shelf.cases.values())).values())
                if now_ms - newest_ms <= max(spec.calm_s, spec.window_s) * 1000:
                    break
                shelf.drop_oldest()


def _bytes_of(case: _Case) -> int:
    return sum(_FIELDS_BYTES + len(one.message) + len(one.reason) for known in case.values() for one in known)


def _events_of(shelves: Iterable[_CaseQueue]) -> tuple[NodeEvent, ...]:
    cases = (case for shelf in shelves for case in shelf.cases.values())
    found = {(one.sequence, one.node): one for case in cases for known in case.values() for one in known}
    return tuple(found[key] for key in sorted(found))
