"""Evaluate the rules of `node.monitoring.alert_rules` over a sequence of events. No I/O.

Events are processed in time order. Each case is advanced to the time of every event, and finally to `now_ms`, which
expires hold times and quiet periods. The result therefore does not depend on when earlier evaluations ran.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping
from types import MappingProxyType
from typing import Final

from msgspec.structs import replace

from node.alerts.finding_type import Finding
from node.alerts.possible_causes import possible_causes
from node.alerts.previous_occurrence import CHANGES, RUNS_MAX, Occurrence, change_before_end
from node.alerts.scheduled_runs import ends_failure, schedule_of
from node.alerts.templates import facts_of
from node.core.monitoring.event_identity import event_subject, failure_reason, is_out_of_memory
from node.core.secrets.redaction import quotable
from node.monitoring.alert_rules import RULES
from node.monitoring.alert_rules.spec import RuleSpec, SubjectKind
from orca.model.alerts.custom_rules import CUSTOM_RULE_PREFIX
from orca.model.alerts.views import AlertRule, AlertState, AlertView, EarlierRun
from orca.model.events import EventKind, NodeEvent, Severity
from orca.model.ids import AllocationId, NodeId, ServiceId, display_name
from orca.model.services.run_names import deploy_jobs_of
from orca.model.units import WallMs, is_in_future

QUOTES_MAX: Final = 5
EVENTS_KEPT_MAX: Final = 100
"""The newest events kept per replica in one case."""
SAME_MS: Final = 10_000
"""Reports of a member's failure within this time count as one, since several nodes observe it."""

type Unit = tuple[AllocationId | None, NodeId | None, str]
"""The unit that is counted separately: a replica, a metric on a node, a run, a domain or a webhook."""
_NAMING: Final = frozenset(
    {
        EventKind.CERTIFICATE_REFUSED,
        EventKind.CERTIFICATE_ISSUED,
        EventKind.WEBHOOK_FAILED,
        EventKind.WEBHOOK_DEPLOYED,
        EventKind.STANDBY_STALE,
        EventKind.STANDBY_CURRENT,
    }
)
"""Events about a domain or webhook: the success of another one resolves nothing."""


def unit_of(spec: RuleSpec, event: NodeEvent) -> Unit:
    """Return the unit that `event` counts for."""
    if spec.spans_runs:
        return None if schedule_of(event) else event.allocation, None, event.service or ""
    if event.kind in _NAMING:
        return None, None, event_subject(event)
    if event.figure:
        return event.allocation, event.node, event.figure + event.subject
    return event.allocation, None, ""


def cleared_units(spec: RuleSpec, event: NodeEvent, units: Collection[Unit]) -> list[Unit]:
    """Return the `units` of the subject that `event` clears."""
    if spec.spans_runs and schedule_of(event):
        return [one for one in units if ends_failure(event, one[2], spec.clears)]
    if event.kind in spec.clears:
        return list(units)
    if event.kind not in spec.clears_replica:
        return []
    if event.figure or event.kind in _NAMING:
        return [unit_of(spec, event)] if unit_of(spec, event) in units else []
    # A replica that goes away also clears all its metrics.
    return [one for one in units if one[0] == event.allocation]


class _Case:
    """The state of one rule for one subject, from its first event on."""

    def __init__(self, spec: RuleSpec, subject: str, event: NodeEvent) -> None:
        self.spec = spec
        self.subject = subject
        is_own = spec.subject is SubjectKind.OWN
        self.service = event.service if is_own or spec.subject is SubjectKind.SERVICE else None
        is_of_node = spec.subject is SubjectKind.NODE or (is_own and event.service is None)
        self.node = event.node if is_of_node else None
        self.events: dict[Unit, list[NodeEvent]] = {}
        self.due_ms: dict[Unit, int] = {}
        self.last: list[NodeEvent] = []
        self.since_ms: WallMs | None = None
        self.resolved_at_ms: WallMs | None = None
        self.runs: list[Occurrence] = []
        """Resolved occurrences, newest last."""

    @property
    def wakes_at_ms(self) -> int | None:
        """The time at which the case changes without a new event."""
        if not self.events:
            return None
        if self.since_ms is None:
            return min(self.due_ms.values(), default=None)
        calm_s = self.spec.calm_s
        return None if calm_s is None or not self.is_firing else self.last[-1].at_ms + calm_s * 1000

    @property
    def severity(self) -> Severity:
        """The rule's severity, or for a metric rule the worst severity still active."""
        if not self.spec.figures:
            return self.spec.severity
        told = [one[-1].severity for one in self.events.values() if one] or [self.last[-1].severity]
        return Severity.ERROR if Severity.ERROR in told else self.spec.severity

    @property
    def is_firing(self) -> bool:
        return self.since_ms is not None and self.resolved_at_ms is None

    @property
    def described(self) -> list[NodeEvent]:
        """The events that the alert's text is about. For a scheduled service, they are those of one run."""
        if not self.spec.spans_runs:
            return self.last
        return [event for event in self.last if event.service == self.service] or self.last

    def raised(self, event: NodeEvent) -> None:
        """Count an event that raises the rule."""
        if self.resolved_at_ms is not None:
            del self.runs[:-RUNS_MAX]
            self.since_ms = self.resolved_at_ms = None
            self.last = []
        replica = unit_of(self.spec, event)
        known = self.events.setdefault(replica, [])
        if self.spec.subject is SubjectKind.MEMBER and known and event.at_ms - known[-1].at_ms <= SAME_MS:
            return
        known.append(event)
        self.last.append(event)
        self._follow_latest_run()
        if self.since_ms is None:
            self._count(known, replica)
        del known[:-EVENTS_KEPT_MAX]
        self.advance(event.at_ms)

    def cleared(self, event: NodeEvent) -> None:
        """Apply an event that may clear the rule."""
        for unit in cleared_units(self.spec, event, self.events):
            del self.events[unit]
            self.due_ms.pop(unit, None)
        if not self.events:
            self._resolve(event.at_ms)
        self._follow_latest_run()

    def _follow_latest_run(self) -> None:
        """The alert of a scheduled service is about its last failed run, which has the logs."""
        if self.spec.spans_runs and self.events:
            self.service = max((one[-1] for one in self.events.values()), key=lambda one: one.at_ms).service

    def advance(self, at_ms: int) -> None:
        """Advance the case to `at_ms`."""
        if not self.events:
            return
        if self.since_ms is None:
            due_ms = min(self.due_ms.values(), default=None)
            if due_ms is not None and due_ms <= at_ms:
                self.since_ms = WallMs(due_ms)
        newest_ms, calm_s = self.last[-1].at_ms, self.spec.calm_s
        if self.is_firing and calm_s is not None and at_ms - newest_ms >= calm_s * 1000:
            self._resolve(newest_ms + calm_s * 1000)

    def resolve_manually(self, at_ms: int) -> None:
        """Resolve the case manually: earlier events no longer count."""
        self.advance(at_ms)
        if self.events:
            self._resolve(at_ms)

    def nodes(self, ids: Mapping[str, NodeId]) -> tuple[NodeId, ...]:
        """Return the nodes involved; for a member rule, the member itself. `ids` maps node names to IDs."""
        if self.spec.subject is SubjectKind.MEMBER:
            return (ids[self.subject],) if self.subject in ids else ()
        return tuple(sorted({one.node for one in self.last}))

    def _count(self, known: list[NodeEvent], replica: Unit) -> None:
        """Drop events outside the window. The hold starts at the event that reaches the count, not at the first."""
        spec, newest_ms = self.spec, known[-1].at_ms
        while newest_ms - known[0].at_ms > spec.window_s * 1000:
            self.last.remove(known.pop(0))
        if len(known) < spec.count:
            self.due_ms.pop(replica, None)
        elif replica not in self.due_ms:
            self.due_ms[replica] = known[spec.count - 1].at_ms + spec.hold_s * 1000

    def _resolve(self, at_ms: int) -> None:
        """Resolve the case if it was firing; otherwise discard it."""
        if self.since_ms is not None and self.resolved_at_ms is None:
            self.resolved_at_ms = WallMs(at_ms)
            self.runs.append(Occurrence(since_ms=self.since_ms, last_ms=self.last[-1].at_ms, until_ms=at_ms))
        elif self.resolved_at_ms is None:
            self.last = []
        self.events, self.due_ms = {}, {}


def _rules_of() -> dict[EventKind, tuple[RuleSpec, ...]]:
    found: dict[EventKind, list[RuleSpec]] = {}
    for spec in RULES:
        success = {EventKind.ALLOCATION_COMPLETED, EventKind.ROLLOUT_COMPLETED} if spec.spans_runs else set()
        for kind in sorted(spec.raised_by | spec.clears | spec.clears_replica | success, key=lambda one: one.value):
            found.setdefault(kind, []).append(spec)
    return {kind: tuple(specs) for kind, specs in found.items()}


RULES_OF: Final = _rules_of()
"""The rules that each event kind affects."""


class _Evaluation:
    """All cases, and the service events that serve as evidence."""

    def __init__(self, resolved: Mapping[str, WallMs]) -> None:
        self.ends = sorted((at_ms, key) for key, at_ms in resolved.items())
        self.cases: dict[str, _Case] = {}
        self.exits: dict[ServiceId, list[NodeEvent]] = {}
        self.changes: dict[ServiceId, list[NodeEvent]] = {}
        self.was_up: dict[str, None] = {}

    def advance(self, at_ms: int) -> None:
        """Advance all cases to `at_ms`."""
        for case in self.cases.values():
            case.advance(at_ms)

    def end_next(self) -> None:
        """Apply the next manual resolution."""
        ended_ms, key = self.ends.pop(0)
        if key in self.cases:
            self.cases[key].resolve_manually(ended_ms)

    def take(self, event: NodeEvent) -> None:
        """Process the next event."""
        while self.ends and self.ends[0][0] < event.at_ms:
            self.end_next()
        for spec, subject in cases_of(event):
            key = f"{spec.rule.value}:{subject}"
            case = self.cases.get(key)
            if case is not None:
                case.advance(event.at_ms)
            if event.kind is EventKind.RUNTIME_UP:
                self.was_up[subject] = None
            if raises(spec, event):
                if event.kind is EventKind.RUNTIME_DOWN and subject not in self.was_up:
                    continue  # the runtime was never up, as on a node without Docker
                if case is None:
                    case = self.cases[key] = _Case(spec, subject, event)
                case.raised(event)
            elif case is not None:
                case.cleared(event)
        if event.service is not None:
            self._note(event, event.service)

    def _note(self, event: NodeEvent, service: ServiceId) -> None:
        """Keep the exits and changes that evidence may need."""
        if event.kind is EventKind.ALLOCATION_EXITED:
            known = self.exits.setdefault(service, [])
            known.append(event)
            del known[:-EVENTS_KEPT_MAX]
        if event.kind in CHANGES:
            self.changes.setdefault(service, []).append(event)


def evaluate(
    events: Iterable[NodeEvent],
    now_ms: WallMs,
    names: Mapping[NodeId, str],
    members: frozenset[str],
    resolved: Mapping[str, WallMs] = MappingProxyType({}),
) -> tuple[AlertView, ...]:
    """Return the alerts in `events` as of `now_ms`: firing first, then by severity and age.

    `names` maps node IDs to names. Alerts about members that are no longer in `members` are dropped. `resolved` holds
    the time of each manual resolution.
    """
    return evaluate_with_deadline(events, now_ms, names, members, resolved)[0]


def _redated(events: Iterable[NodeEvent], now_ms: WallMs) -> Iterator[NodeEvent]:
    """Yield the events, with those from a clock that was ahead moved before the later ones of their node.

    Otherwise a recovery would precede its failure, and the alert would never end.
    """
    next_at_ms: dict[tuple[NodeId, str], WallMs] = {}
    for event in sorted(events, key=lambda event: (event.sequence, event.at_ms), reverse=True):
        source = (event.node, event.figure)
        at_ms = event.at_ms
        if event.figure or is_in_future(at_ms, now_ms):  # other events may be dated by another node's command
            at_ms = min(at_ms, next_at_ms.get(source, at_ms))
        next_at_ms[source] = at_ms
        yield event if at_ms == event.at_ms else replace(event, at_ms=at_ms)


def evaluate_with_deadline(
    events: Iterable[NodeEvent],
    now_ms: WallMs,
    names: Mapping[NodeId, str],
    members: frozenset[str],
    resolved: Mapping[str, WallMs] = MappingProxyType({}),
) -> tuple[tuple[AlertView, ...], int | None]:
    """Like `evaluate`, and also return when the result changes without a new event, or None if it never does."""
    book = _Evaluation(resolved)
    for event in sorted(_redated(events, now_ms), key=lambda one: (one.at_ms, one.node, one.sequence)):
        book.take(event)
    while book.ends:
        book.end_next()  # including future times from a clock that runs ahead
    book.advance(now_ms)
    shown = {
        key: case
        for key, case in book.cases.items()
        if case.since_ms is not None and (case.spec.subject is not SubjectKind.MEMBER or case.subject in members)
    }
    ids = {name: node for node, name in names.items()}
    hidden = {key: by for key, case in shown.items() if (by := _inhibitor(case, shown, ids)) is not None}
    stands_for: dict[str, list[str]] = {}
    for key, by in hidden.items():
        while by in hidden:
            by = hidden[by]
        stands_for.setdefault(by, []).append(key)
    views = [
        _view(key, case, book, names, ids, tuple(stands_for.get(key, ())))
        for key, case in shown.items()
        if key not in hidden
    ]
    ranks = {Severity.ERROR: 0, Severity.WARNING: 1, Severity.INFO: 2}
    views.sort(key=lambda one: (one.state is AlertState.RESOLVED, ranks[one.severity], -one.since_ms, one.id))
    wakes = (case.wakes_at_ms for case in book.cases.values())
    return tuple(views), min((one for one in wakes if one is not None), default=None)


def _inhibitor(case: _Case, shown: Mapping[str, _Case], ids: Mapping[str, NodeId]) -> str | None:
    """Return the ID of the firing alert that inhibits `case`, if any."""
    keys = [f"{rule.value}:{case.subject}" for rule in case.spec.hidden_by]
    if case.spec.subject is not SubjectKind.MEMBER and case.is_firing:
        where = case.nodes(ids)
        keys += [f"{AlertRule.NODE_FAILED.value}:{name}" for name, node in ids.items() if where == (node,)]
    return next((key for key in keys if key in shown and shown[key].is_firing), None)


def service_of(alert: str) -> ServiceId | None:
    """Return the service in an alert ID, or None if the alert is not about a service."""
    rule, _, subject = alert.partition(":")
    if rule == AlertRule.OWN.value:
        subject = subject.partition("#")[0]
        return ServiceId(subject) if "/" in subject else None
    is_of_service = any(one.rule.value == rule and one.subject is SubjectKind.SERVICE for one in RULES)
    return ServiceId(subject) if is_of_service and "/" in subject else None


def cases_of(event: NodeEvent) -> Iterator[tuple[RuleSpec, str]]:
    """Yield each rule and subject that `event` may raise or clear."""
    for spec in RULES_OF.get(event.kind, ()):
        schedule = schedule_of(event) if spec.spans_runs else None
        if schedule is not None:
            yield spec, schedule
        if (schedule is None or event.kind is EventKind.SERVICE_REMOVED) and (subject := _subject_of(spec, event)):
            yield spec, subject
        # The failure of a deploy job ends with its revision. After an automatic rollback, only its alert tells of it.
        if event.kind is EventKind.SERVICE_ROLLED_BACK and event.service and event.severity is Severity.INFO:
            for job in deploy_jobs_of(event.service):
                yield spec, job


def _subject_of(spec: RuleSpec, event: NodeEvent) -> str | None:
    """Return the subject of `event` in the rule's grouping, or None if it has none."""
    match spec.subject:
        case SubjectKind.SERVICE:
            return event.service
        case SubjectKind.NODE:
            return _runtime_of(event) if spec.rule is AlertRule.RUNTIME_DOWN else str(event.node)
        case SubjectKind.MEMBER:
            return quotable(event_subject(event))
        case SubjectKind.CLUSTER:
            return "cluster"
        case SubjectKind.OWN:
            name = event.figure.removeprefix(CUSTOM_RULE_PREFIX)
            return f"{event.service or event.node}#{name}" if name != event.figure else None


def _runtime_of(event: NodeEvent) -> str | None:
    """Return `<node>/<runtime>`: each runtime of a node is a separate subject."""
    if event.kind not in {EventKind.RUNTIME_DOWN, EventKind.RUNTIME_UP}:
        return None
    return f"{event.node}/{quotable(event_subject(event))}"


def raises(spec: RuleSpec, event: NodeEvent) -> bool:
    """Return whether `event` raises the rule."""
    figure, colon, _ = event.figure.partition(":")
    if event.kind not in spec.raised_by or (spec.figures and figure + colon not in spec.figures):
        return False
    if event.severity not in spec.raised_at:
        return False
    return spec.is_out_of_memory is None or spec.is_out_of_memory == is_out_of_memory(event)


def _view(
    key: str,
    case: _Case,
    book: _Evaluation,
    names: Mapping[NodeId, str],
    ids: Mapping[str, NodeId],
    stands_for: tuple[str, ...],
) -> AlertView:
    assert case.since_ms is not None, "only cases that fired are shown"
    finding = _finding(case, book, names)
    quotes = tuple(dict.fromkeys(quotable(one.message) for one in reversed(case.described)))[:QUOTES_MAX]
    changes = () if case.service is None else book.changes.get(case.service, ())
    runs = [
        EarlierRun(
            alert=key,
            since_ms=WallMs(one.since_ms),
            until_ms=WallMs(one.until_ms),
            change=change_before_end(one, changes),
        )
        for one in reversed(case.runs)
    ]
    own = runs.pop(0).change if case.resolved_at_ms is not None else ""
    return AlertView(
        id=key,
        rule=case.spec.rule,
        severity=case.severity,
        state=AlertState.FIRING if case.is_firing else AlertState.RESOLVED,
        subject=finding.name,
        since_ms=case.since_ms,
        last_ms=case.described[-1].at_ms,
        facts=facts_of(finding),
        quotes=quotes,
        causes=possible_causes(finding),
        service=case.service,
        node=case.node,
        resolved_at_ms=case.resolved_at_ms,
        nodes=case.nodes(ids),
        stands_for=stands_for,
        change=own,
        earlier=tuple(runs[:RUNS_MAX]),
    )


def _finding(case: _Case, book: _Evaluation, names: Mapping[NodeId, str]) -> Finding:
    events = case.described
    first, last = events[0], events[-1]
    codes: dict[int, int] = {}
    if case.service is not None:
        for one in () if case.spec.rule is AlertRule.ROLLOUT_FAILED else book.exits.get(case.service, ()):
            if first.at_ms - 1000 <= one.at_ms <= last.at_ms and one.exit_code is not None:
                codes[one.exit_code] = codes.get(one.exit_code, 0) + 1
    node = case.node
    name = display_name(case.service) if case.service is not None else case.subject
    detail = case.subject.partition("#" if case.spec.rule is AlertRule.OWN else "/")[2]
    return Finding(
        rule=case.spec.rule,
        name=name if node is None else names.get(node, str(node)),
        runtime=detail if case.spec.rule is AlertRule.RUNTIME_DOWN else "",
        own_rule=detail if case.spec.rule is AlertRule.OWN else "",
        count=len(events),
        failed_runs=len({event.service for event in case.last}) if case.spec.spans_runs else 0,
        replicas=len({one.allocation for one in events}),
        nodes=tuple(sorted({names.get(one.node, str(one.node)) for one in events})),
        span_s=(last.at_ms - first.at_ms) // 1000,
        exit_codes=tuple(sorted(codes.items())),
        reason=failure_reason(last),
        figures=frozenset(one.figure for one in events[-QUOTES_MAX:]),
        largest_volume=last.largest_volume,
    )
