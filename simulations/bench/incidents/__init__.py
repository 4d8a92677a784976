"""Incidents with the cause that each had, to measure how often it is found: events, what the program printed, a label.

`recorded*.toml`: redis, nginx, PostgreSQL, MariaDB, HAProxy, Mosquitto, Node.js, Ruby, PHP, Python and Docker, really
made to fail; their output is as they printed it. `own_words*.toml`: programs that say in their own words what no list
of messages has; written down, not recorded. The halves called `held_out` were not looked at while the ranking was made.
`recorded_nodes.toml`: real nodes that were made to fail, with the events that the cluster then had.
"""

from pathlib import Path
from typing import Final

import msgspec

from node.alerts.catalogue import CATALOGUE
from node.alerts.rules import evaluate
from orca.model.alert import AlertView
from orca.model.event import EventKind, NodeEvent, Severity
from orca.model.ids import AllocationId, NodeId, ServiceId
from orca.model.units import WallMs

HERE: Final = Path(__file__).parent
SETS: Final = ("recorded", "recorded_held_out", "recorded_nodes", "own_words", "own_words_held_out")
_NODE: Final = NodeId("n-1")
_TIMES: Final = 3


class Incident(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """One incident. `cause`: a key of the catalogue, or a cause of the rules; `telling`: the line that says it.

    One of nodes has its `events` as they were recorded, and the names of its `nodes`.
    """

    name: str
    rule: str
    cause: str
    exit_code: int | None = None
    message: str = ""
    telling: str = ""
    output: tuple[str, ...] = ()
    events: tuple[NodeEvent, ...] = ()
    nodes: dict[NodeId, str] = {}

    @property
    def expected(self) -> str:
        """The cause as alerts word it."""
        return next((one.cause for one in CATALOGUE if one.key == self.cause), self.cause)


class _File(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    incident: tuple[Incident, ...]


def read_incidents(name: str) -> tuple[Incident, ...]:
    """Those of one of `SETS`."""
    return msgspec.toml.decode((HERE / f"{name}.toml").read_bytes(), type=_File).incident


def alert_of(incident: Incident) -> AlertView:
    """The alert that the rules make of its events."""
    events, names = incident.events or _events_of_copy(incident), incident.nodes or {_NODE: "one"}
    found = evaluate(events, events[-1].at_ms, names, frozenset(names.values()))
    return next(one for one in found if one.rule.value == incident.rule)


def _events_of_copy(incident: Incident) -> tuple[NodeEvent, ...]:
    events: list[NodeEvent] = []

    def tell(kind: EventKind, message: str, code: int | None = None) -> None:
        number = len(events) + 1
        events.append(
            NodeEvent(
                sequence=number,
                at_ms=WallMs(number * 1000),
                node=_NODE,
                kind=kind,
                message=message,
                severity=Severity.WARNING,
                service=ServiceId("default/web"),
                allocation=AllocationId("a"),
                exit_code=code,
            )
        )

    for _ in range(_TIMES):
        if incident.rule == "start-failed":
            tell(EventKind.ALLOCATION_START_FAILED, f"web.1: {incident.message}; again in 1 s")
            continue
        why = f"exit code {incident.exit_code}"
        why = f"out of memory ({why})" if incident.rule == "out-of-memory" else why
        tell(EventKind.ALLOCATION_EXITED, f"web.1 ended: {why}", incident.exit_code)
        tell(EventKind.ALLOCATION_RESTARTING, f"web.1: {why}; again in 1 s")
    return tuple(events)
