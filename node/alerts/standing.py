"""The events of a history that alerts rest on, however much has happened since. Pure.

An event that raises a rule stands until one takes it back, or until the rule's calm has passed. Two more sorts are
kept. The last few cases that ended, each with its end: so an old alert is seen to be over, and does not just vanish.
And the last good news of each member, runtime, domain and webhook: the bad news may stand in another node's history.

When room runs out, the rule that takes most of it loses its oldest case: a thousand crash loops leave a full disk be.
"""

from collections.abc import Hashable, Iterable
from typing import Final, TypeAlias

from node.alerts.rules import RULES_OF, Unit, raises, subject_of, taken_back, unit_of
from node.alerts.specs import RULES, RuleSpec
from orca.model.alert import AlertRule
from orca.model.event import EventKind, NodeEvent

BYTES_MAX: Final = 2**20
EVENTS_MAX: Final = 12
"""Of one copy in one case."""
UNITS_MAX: Final = 200
"""Copies of one case."""
ENDED_MAX: Final = 50
_FIELDS_BYTES: Final = 200
"""About what an event takes besides its message."""
_CRASH_LOOP: Final = next(one for one in RULES if one.rule is AlertRule.CRASH_LOOP)
_Case: TypeAlias = dict[Unit, tuple[NodeEvent, ...]]


class _Shelf:
    """Cases of one sort, the one first that was put longest ago."""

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


class Standing:
    """Takes events in their order. Given what it has kept, another one keeps the same cases open."""

    def __init__(self, bytes_max: int = BYTES_MAX) -> None:
        self._bytes_max = bytes_max
        self._open = {one.rule: _Shelf() for one in RULES}
        self._ended, self._good_news = _Shelf(), _Shelf()
        self._shelves = (self._ended, self._good_news, *self._open.values())

    @property
    def events(self) -> tuple[NodeEvent, ...]:
        """All that are kept."""
        return _events_of(self._shelves)

    @property
    def open(self) -> tuple[NodeEvent, ...]:
        """Those that nothing has taken back."""
        return _events_of(self._open.values())

    def take(self, events: Iterable[NodeEvent]) -> bool:
        """The next events; False when what is kept is surely the same as before."""
        touched_ms = [one.at_ms for one in events if self._take(one)]
        if touched_ms:
            self._forget_calm(touched_ms[-1])
            while len(self._ended.cases) > ENDED_MAX:
                self._ended.drop_oldest()
            while sum(one.bytes for one in self._shelves) > self._bytes_max:
                max(self._shelves, key=lambda one: one.bytes).drop_oldest()
        return bool(touched_ms)

    def _take(self, event: NodeEvent) -> bool:
        is_kept = event.kind is EventKind.ALLOCATION_EXITED
        if is_kept:
            self._raise(_CRASH_LOOP, str(event.service), event)  # without its exit codes it would get other causes
        for spec in RULES_OF.get(event.kind, ()):
            subject = subject_of(spec, event)
            if subject is not None and raises(spec, event):
                self._raise(spec, subject, event)
                is_kept = True
            elif subject is not None and event.kind not in spec.raised_by:
                is_kept |= self._clear(spec, subject, event)
        return is_kept

    def _raise(self, spec: RuleSpec, subject: str, event: NodeEvent) -> None:
        shelf, unit = self._open[spec.rule], unit_of(event)
        case = shelf.pop(subject)
        known = [*case.pop(unit, ()), event]
        if len(known) > EVENTS_MAX:
            # The first say since when it is so; but where a calm ends it, the gap after them would look like one.
            del known[spec.count if spec.calm_s is None else 0]
        case[unit] = tuple(known)
        if len(case) > UNITS_MAX:
            del case[next(iter(case))]
        shelf.put(subject, case)

    def _clear(self, spec: RuleSpec, subject: str, event: NodeEvent) -> bool:
        # Copies and figures are taken back where they were raised, and the log tells every node.
        is_for_others = event.allocation is None and not event.figure and event.log_index is None
        if is_for_others:
            self._good_news.put((spec.rule, subject, unit_of(event)), {unit_of(event): (event,)})
        shelf = self._open[spec.rule]
        gone = taken_back(spec, event, shelf.cases.get(subject, ()))
        if gone:
            case = shelf.pop(subject)
            ended = {unit: (*known, event) for unit in gone if len(known := case.pop(unit)) >= spec.count}
            self._ended.put((spec.rule, event.node, event.sequence), ended)
            shelf.put(subject, case)
        return is_for_others or bool(gone)

    def _forget_calm(self, now_ms: int) -> None:
        for spec in RULES:
            shelf = self._open[spec.rule]
            while spec.calm_s is not None and shelf.cases:
                newest_ms = max(known[-1].at_ms for known in next(iter(shelf.cases.values())).values())
                if now_ms - newest_ms <= max(spec.calm_s, spec.window_s) * 1000:
                    break
                shelf.drop_oldest()


def _bytes_of(case: _Case) -> int:
    return sum(_FIELDS_BYTES + len(one.message) for known in case.values() for one in known)


def _events_of(shelves: Iterable[_Shelf]) -> tuple[NodeEvent, ...]:
    cases = (case for shelf in shelves for case in shelf.cases.values())
    found = {(one.sequence, one.node): one for case in cases for known in case.values() for one in known}
    return tuple(found[key] for key in sorted(found))
