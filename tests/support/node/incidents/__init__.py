"""Model-labelled incidents for the tests of the diagnosis. Each has events, program output and a cause.

- `recorded*.toml`: verbatim output from induced failures of redis, nginx, PostgreSQL, MariaDB, HAProxy, Mosquitto,
  Node.js, Ruby, PHP, Python and Docker.
- `recorded_nodes.toml`: the cluster's events after induced failures of real nodes.

The `held_out` halves were not consulted while the first list of known messages was written.
"""

from pathlib import Path
from typing import Final

import msgspec

from node.alerts.diagnosis.incident_grouping import with_diagnosis
from node.alerts.diagnosis.log_analysis import informative_lines
from node.alerts.diagnosis.observations import Observation, open_failures
from node.alerts.diagnosis.result import Diagnosis, Project
from node.alerts.diagnosis.root_cause import diagnose
from node.alerts.rule_engine import evaluate
from orca.model.alerts.views import AlertRule, AlertView
from orca.model.events import EventKind, NodeEvent, Severity
from orca.model.ids import AllocationId, NodeId, ServiceId, ServiceName, SpecRevision
from orca.model.services.views import RolloutState, RolloutView, ServiceView
from orca.model.spec.service import ContainerImage, ServiceSpec
from orca.model.units import WallMs

HERE: Final = Path(__file__).parent
SETS: Final = ("recorded", "recorded_held_out", "recorded_nodes")
_NODE: Final = NodeId("n-1")
_TIMES: Final = 3


class Incident(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """One incident. `cause` is a `CauseKind` or the text of a rule's cause.

    A node incident has its recorded `events` and the names of its `nodes`.
    """

    name: str
    rule: str
    cause: str
    exit_code: int | None = None
    message: str = ""
    output: tuple[str, ...] = ()
    events: tuple[NodeEvent, ...] = ()
    nodes: dict[NodeId, str] = {}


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


def diagnosis_of(incident: Incident) -> Diagnosis:
    """Diagnose the service `web` with the incident's events and output."""
    spec, rule = ServiceSpec(name=ServiceName("web"), source=ContainerImage(image="web")), AlertRule(incident.rule)
    seen = Observation(
        view=view_of(spec, ready=0),
        spec=spec,
        rule=rule,
        failures=open_failures(incident.events or _replica_events(incident), rule),
        lines=informative_lines(incident.output),
    )
    return diagnose(spec.id, Project(observed={spec.id: seen}))


def diagnosed_alert(incident: Incident) -> AlertView:
    """Return the incident's alert with its diagnosis and output."""
    alert = alert_of(incident)
    if alert.service is None:
        return alert
    output = tuple(one.text for one in informative_lines(incident.output))
    return msgspec.structs.replace(with_diagnosis(alert, diagnosis_of(incident)), output=output)


def view_of(spec: ServiceSpec, *, ready: int) -> ServiceView:
    """Return the view of a service at its first revision."""
    revision = SpecRevision(1)
    return ServiceView(
        id=spec.id,
        project=spec.project,
        name=spec.name,
        runtime=spec.runtime,
        workload=spec.name,
        revision=revision,
        replicas=spec.replicas,
        ready=ready,
        is_stopped=False,
        is_job=False,
        restarts=0,
        routes=spec.routes,
        rollout=RolloutView(revision=revision, state=RolloutState.COMPLETED, started_at_ms=WallMs(0)),
        updated_at_ms=WallMs(0),
    )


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
            tell(EventKind.ALLOCATION_START_FAILED, f"web.1: {incident.message}; retrying in 1 s")
            continue
        why = f"exit code {incident.exit_code}"
        why = f"out of memory ({why})" if incident.rule == "out-of-memory" else why
        tell(EventKind.ALLOCATION_EXITED, f"web.1 ended: {why}", incident.exit_code)
        tell(EventKind.ALLOCATION_RESTARTING, f"web.1: {why}; retrying in 1 s")
    return tuple(events)
