"""What `orca routes` prints."""

import io

from orca.cli.ingress import routes_and_maintenance
from orca.cli.output.console import Console
from orca.model.ids import AllocationId, ServiceId, SpecRevision
from orca.model.ingress.routes import RouteCopyView, RoutesReply, RouteView
from tests.support.orca.commands.views import NODE, OBSERVATION
from tests.unit.orca.cli.test_response_tables import lines_of, plain

WEB = ServiceId("default/web")


def shown(*views: RouteView, width: int = 80) -> list[str]:
    console: Console = plain()
    assert isinstance(console.out, io.StringIO)
    routes_and_maintenance._show(RoutesReply(observation=OBSERVATION, routes=views), console)
    return lines_of(console)


def replica(slot: int, *, percent: float | None = None, reason: str = "") -> RouteCopyView:
    return RouteCopyView(
        allocation=AllocationId(f"c{slot}"),
        slot=slot,
        revision=SpecRevision(3),
        node=NODE,
        node_name="alpha",
        percent=percent,
        reason=reason,
    )


def test_each_replica_has_a_line_with_its_share_or_the_reason_why_it_has_none() -> None:
    table = shown(
        RouteView(
            domain="a.org", path="/", service=WEB, copies=(replica(0, percent=90.0), replica(1, reason="not ready"))
        ),
        RouteView(domain=None, path="/x", service=WEB, state="stopped: 503"),
    )
    assert [line.split() for line in table] == [
        ["ROUTE", "SERVICE", "REPLICA", "NODE", "SHARE", "NOTES"],
        ["a.org", "web", ".1", "rev", "3", "alpha", "90", "%"],
        [".2", "rev", "3", "alpha", "not", "ready"],
        ["*/x", "web", "stopped:", "503"],
    ]


def test_overflow_is_printed_in_full_below_the_table() -> None:
    rules = ("HTTPS only", "300/m a client", "bodies up to 10 MiB", "password", "sticky", "gzip", "security headers")
    table = shown(RouteView(domain="a.org", path="/", service=WEB, rules=rules, copies=(replica(0),)))
    assert " ".join(line.strip() for line in table[3:]) == "a.org: " + "; ".join(rules)
