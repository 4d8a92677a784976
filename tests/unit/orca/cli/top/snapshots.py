"""Sample cluster data for rendering."""

from typing import Any

from orca.cli.top.snapshot import TopSnapshot
from orca.model.alerts.views import AlertRule, AlertState, AlertView, PossibleCause
from orca.model.events import EventKind, NodeEvent, Severity
from orca.model.ids import ServiceId
from orca.model.monitoring.views import LogRecord
from orca.model.nodes.members import MemberState, MemberView
from orca.model.services.views import RolloutState
from orca.model.units import WallMs
from tests.support.orca.commands.views import NODE, NOW_MS, allocation_view, example_services, service, status

WEB = ServiceId("default/web")
LOOP = "crash-loop:default/web"


def alert(**fields: Any) -> AlertView:
    return AlertView(
        id=fields.pop("id", LOOP),
        rule=AlertRule.CRASH_LOOP,
        severity=Severity.ERROR,
        state=fields.pop("state", AlertState.FIRING),
        subject="web",
        since_ms=WallMs(NOW_MS - 90_000),
        last_ms=NOW_MS,
        facts=("web was restarted 4 times",),
        causes=(PossibleCause(cause="a bad command", because="exit code 1", command="orca logs web"),),
        service=WEB,
        **fields,
    )


def event(sequence: int, message: str, service_id: ServiceId | None = WEB) -> NodeEvent:
    kind = EventKind.ALLOCATION_STARTED
    return NodeEvent(sequence=sequence, at_ms=NOW_MS, node=NODE, kind=kind, message=message, service=service_id)


def example_news(**fields: Any) -> TopSnapshot:
    """`web` has one of two replicas, `api` is well, a job is done; one node, one alert, three events."""
    api = service("api", allocation_view("api", ready=True), state=RolloutState.COMPLETED)
    nodes = status().nodes
    alive = MemberView(name="alpha", id=NODE, address="10.0.0.1:7946", state=MemberState.ALIVE, state_age_ms=65_000)
    gone = MemberView(name="beta", id=None, address="10.0.0.2:7946", state=MemberState.FAILED, state_age_ms=5_000)
    trends = {
        (WEB, "cpu_milli"): (*[None] * 18, 250.0, 500.0),
        (WEB, "answers_per_s"): (*[None] * 18, 5.0, 20.0),
        (WEB, "error_share"): (0.25,) * 20,
        (NODE, "node_cpu_share"): (0.5,) * 20,
    }
    given: dict[str, Any] = {
        "node": "alpha",
        "at_ms": NOW_MS,
        "heard_s": 100.0,
        "leader": NODE,
        "services": (api, *example_services()),
        "nodes": nodes,
        "members": (alive, gone),
        "alerts": (alert(),),
        "events": (event(1, "web.1 runs"), event(2, "api.1 runs", ServiceId("default/api")), event(3, "web.2 runs")),
        "trends": trends,
    }
    return TopSnapshot(**{**given, **fields})


def said(text: str, slot: int = 0) -> LogRecord:
    """A line of output of a replica of `web`."""
    return LogRecord(
        service=WEB, allocation=allocation_view("web", slot).id, slot=slot, at_ms=NOW_MS, stream="stdout", text=text
    )
