"""A corpus of model-labelled incidents for measuring cause ranking. Each has events, program output and a cause.

- `recorded*.toml`: verbatim output from induced failures of redis, nginx, PostgreSQL, MariaDB, HAProxy, Mosquitto,
  Node.js, Ruby, PHP, Python and Docker.
- `own_words*.toml`: failures in unusual wording that no list of known messages covers. Model-written, not recorded.
- `recorded_nodes.toml`: the cluster's events after induced failures of real nodes.

The `held_out` halves were not consulted while the ranking was developed.
"""

from pathlib import Path
from typing import Final

import msgspec

from node.alerts.cause_catalog import CATALOGUE
from node.alerts.rule_engine import evaluate
from orca.model.alert import AlertView
from orca.model.event import EventKind, NodeEvent, Severity
from orca.model.ids import AllocationId, NodeId, ServiceId
from orca.model.units import WallMs

HERE: Final = Path(__file__).parent
SETS: Final = ("recorded", "recorded_held_out", "recorded_nodes", "own_words", "own_words_held_out")
_NODE: Final = NodeId("n-1")
_TIMES: Final = 3


class Incident(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """One incident. `cause` is a catalog key or a cause given by the rules; `telling` is the line that reveals it.

    A node incident has its recorded `events` and the names of its `nodes`.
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
        """The cause as it is worded in alerts."""
        return next((one.cause for one in CATALOGUE if one.key == self.cause), self.cause)


class _File(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    incident: tuple[Incident, ...]


def read_incidents(name: str) -> tuple[Incident, ...]:
    """Read the incidents of one of `SETS`."""
    return msgspec.toml.decode((HERE / f"{name}.toml").read_bytes(), type=_File).incident


def alert_of(incident: Incident) -> AlertView:
    """Return the alert that the rules raise for the incident's events."""
    events, names = incident.events or _replica_events(incident), incident.nodes or {_NODE: "one"}
    found = evaluate(events, events[-1].at_ms, names, frozenset(names.values()))
    return next(one for one in found if one.rule.value == incident.rule)


def _replica_events(incident: Incident) -> tuple[NodeEvent, ...]:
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
