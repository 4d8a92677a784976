"""Turn the state of replicated databases into events, which raise and resolve their alerts. No I/O."""

from collections.abc import Iterable, Iterator, Mapping
from typing import Final, NamedTuple

from consensus.postgres.failover import Reports, is_switching_over
from consensus.postgres.group import GroupPhase
from consensus.postgres.health import accepts_writes, is_unseen
from consensus.state.cluster import ClusterState
from consensus.state.replicated_data.postgres_status import describe_problem
from node.core.event_identity import EventDraft
from orca.model.core_api_view import RolloutState
from orca.model.event import EventKind, NodeEvent, Severity
from orca.model.ids import NodeId, ServiceId, display_name
from orca.model.postgres import MemberFault


class Condition(NamedTuple):
    """A problem that is reported once it has lasted for `hold_s`, and the text of its end."""

    began: EventKind
    ended: EventKind
    severity: Severity
    hold_s: float
    recovery: str


DOWN: Final = Condition(EventKind.DATABASE_DOWN, EventKind.DATABASE_UP, Severity.ERROR, 15.0, "accepts writes again")
DEGRADED: Final = Condition(
    EventKind.DATABASE_DEGRADED, EventKind.DATABASE_PROTECTED, Severity.WARNING, 30.0, "has healthy standbys again"
)
UNMONITORED: Final = Condition(
    EventKind.DATABASE_UNMONITORED, EventKind.DATABASE_MONITORED, Severity.WARNING, 30.0, "is monitored again"
)
_SILENT: Final = "the primary did not respond"
_Key = tuple[ServiceId, Condition]


class DatabaseEvents:
    """Every node follows the conditions, so that a new leader can end what an earlier one reported."""

    def __init__(self, retained: Iterable[NodeEvent] = ()) -> None:
        self._since: dict[_Key, float] = {}
        self._lasting: dict[_Key, None] = {}
        self._reported: dict[_Key, None] = {}
        self._primaries: dict[ServiceId, NodeId] = {}
        self._failures: dict[ServiceId, str] = {}
        """Why each primary is about to be replaced; empty in a switchover."""
        for event in retained:
            for condition in (DOWN, DEGRADED, UNMONITORED):
                if event.service is not None and event.kind is condition.began:
                    self._reported[event.service, condition] = None
                elif event.service is not None and event.kind is condition.ended:
                    self._reported.pop((event.service, condition), None)

    def step(
        self, state: ClusterState, reports: Mapping[ServiceId, Reports], now: float, *, is_leader: bool
    ) -> list[EventDraft]:
        """Return the events to record. `reports` has an entry for each group."""
        changes = list(self._changes_of_primary(state, reports))
        running = [name for name in reports if name in state.services and state.services[name].replicas]
        found = {(name, kind): text for name in running for kind, text in _conditions(state, name, reports[name])}
        self._since = {key: self._since.get(key, now) for key in found}
        drafts = changes if is_leader else []
        for key in self._lasting | self._reported:
            service, condition = key
            # One problem hides the milder ones, so it is no proof of their end.
            if key in found or (condition is not DOWN and (service, DOWN) in found):
                continue
            if is_leader or key in self._reported:
                outcome = condition.recovery if service in running else "is no longer a running replicated database"
                drafts.append(
                    EventDraft(kind=condition.ended, message=f"{display_name(service)} {outcome}", service=service)
                )
            self._lasting.pop(key, None)
            self._reported.pop(key, None)
        for key, text in found.items():
            service, condition = key
            if now - self._since[key] >= condition.hold_s:
                self._lasting[key] = None
                if is_leader and key not in self._reported:
                    self._reported[key] = None
                    message = f"{display_name(service)}: {text}"
                    drafts.append(
                        EventDraft(kind=condition.began, message=message, severity=condition.severity, service=service)
                    )
        return drafts

    def _changes_of_primary(self, state: ClusterState, reports: Mapping[ServiceId, Reports]) -> Iterator[EventDraft]:
        before, self._primaries = self._primaries, {name: group.primary for name, group in state.postgres.items()}
        failures, self._failures = self._failures, {}
        for service, group in state.postgres.items():
            former, failure = before.get(service, group.primary), failures.get(service)
            if former != group.primary:
                route = f"from {_name(state, former)} to {_name(state, group.primary)}"
                if failure == "":
                    message = f"{display_name(service)} switched over {route}"
                    yield EventDraft(kind=EventKind.DATABASE_SWITCHED_OVER, message=message, service=service)
                else:
                    message = f"{display_name(service)} failed over {route}: {failure or _SILENT}"
                    kind = EventKind.DATABASE_FAILED_OVER
                    yield EventDraft(kind=kind, message=message, severity=Severity.WARNING, service=service)
            elif is_switching_over(group):
                self._failures[service] = ""
            elif (own := reports[service].get(group.primary)) is not None and own.fault is not MemberFault.NONE:
                self._failures[service] = own.problem or _SILENT
            elif group.phase is GroupPhase.ELECTING and failure:
                self._failures[service] = failure


def _conditions(state: ClusterState, service: ServiceId, reports: Reports) -> Iterator[tuple[Condition, str]]:
    group, problem = state.postgres[service], describe_problem(state, service, reports)
    is_deploying = state.services[service].rollout.state is RolloutState.PROGRESSING
    if is_unseen(group, reports):
        yield UNMONITORED, problem
    elif not accepts_writes(group, reports):
        if group.witnesses or group.epoch > 1 or not is_deploying:  # a new database is still being created
            yield DOWN, problem
    elif not is_deploying and (problem := problem or _standby_problem(state, service, reports)):
        yield DEGRADED, problem


def _standby_problem(state: ClusterState, service: ServiceId, reports: Reports) -> str:
    problems = (
        f"the standby on {_name(state, node)}: {report.problem}" for node, report in reports.items() if report.problem
    )
    return "; ".join(problems)


def _name(state: ClusterState, node: NodeId) -> str:
    return state.nodes[node].name if node in state.nodes else "a removed node"
