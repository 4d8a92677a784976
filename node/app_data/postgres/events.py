"""Turn the state of replicated databases into events, which raise and resolve their alerts. No I/O."""

from collections.abc import Iterable, Iterator, Mapping
from typing import Final

from consensus.postgres.failover import Reports, is_switching_over
from consensus.postgres.group import GroupPhase
from consensus.postgres.health import accepts_writes, is_unseen
from consensus.state.cluster import ClusterState
from consensus.state.queries.replicated_data.postgres_status import describe_problem
from node.app_data.conditions import Condition, ConditionEvents
from node.core.monitoring.event_identity import EventDraft
from orca.model.events import EventKind, NodeEvent, Severity
from orca.model.ids import NodeId, ServiceId, display_name
from orca.model.postgres import MemberFault
from orca.model.services.views import RolloutState

DOWN: Final = Condition(EventKind.DATABASE_DOWN, EventKind.DATABASE_UP, Severity.ERROR, 15.0, "accepts writes again")
DEGRADED: Final = Condition(
    EventKind.DATABASE_DEGRADED, EventKind.DATABASE_PROTECTED, Severity.WARNING, 30.0, "has healthy standbys again"
)
UNMONITORED: Final = Condition(
    EventKind.DATABASE_UNMONITORED, EventKind.DATABASE_MONITORED, Severity.WARNING, 30.0, "is monitored again"
)
_SILENT: Final = "the primary did not respond"


class DatabaseEvents:
    """Reports each change of primary, and the problems that last."""

    def __init__(self, retained: Iterable[NodeEvent] = ()) -> None:
        gone = "is no longer a running replicated database"
        self._conditions = ConditionEvents((DOWN, DEGRADED, UNMONITORED), retained, display_name, gone)
        self._primaries: dict[ServiceId, NodeId] = {}
        self._failures: dict[ServiceId, str] = {}
        """Why each primary is about to be replaced; empty in a switchover."""

    def step(
        self, state: ClusterState, reports: Mapping[ServiceId, Reports], now: float, *, is_leader: bool
    ) -> list[EventDraft]:
        """Return the events to record. `reports` has an entry for each group."""
        changes = list(self._changes_of_primary(state, reports))
        running = [name for name in reports if name in state.services and state.services[name].replicas]
        found = {(name, kind): text for name in running for kind, text in _conditions(state, name, reports[name])}
        return (changes if is_leader else []) + self._conditions.step(found, running, now, is_leader=is_leader)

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
        if group.guarantors or group.epoch > 1 or not is_deploying:  # a new database is still being created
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
