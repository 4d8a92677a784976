"""The data behind `orca routes`: targets, and why other replicas get no traffic."""

from typing import Any

from consensus.state.commands import BeginMaintenance, EndMaintenance
from node.ingress.route_views import route_views
from orca.model.ids import NodeId, RequestId, ServiceId
from orca.model.ingress.routes import RouteView
from orca.model.replicas.allocation import Phase
from orca.model.spec.ingress import IngressSpec
from orca.model.spec.route_rules import RateSpec, RedirectSpec, RouteRules
from orca.model.spec.service import PortSpec, RouteSpec
from orca.model.units import WallMs
from tests.support.consensus.desired_state import make_spec
from tests.support.consensus.scheduler.fake_world import World, make_node
from tests.support.node.routes import routed_services
from tests.unit.node.ingress.test_route_builder import endpoints

OWN = NodeId("n-a")
WEB = ServiceId("default/web")


def views(world: World, *failing: Any) -> tuple[RouteView, ...]:
    return route_views(world.state, world.statuses, OWN, {one.id: one for one in world.nodes}, failing)


def running(**fields: Any) -> World:
    world = World()
    world.put(make_spec("web", replicas=2, ports=(PortSpec(port=80),), **fields))
    world.think_all()
    return world


def test_replicas_are_listed_with_the_reason_why_one_gets_no_requests() -> None:
    world = running(routes=(RouteSpec(domain="a.example"),))
    first, second = world.copies()
    world.report(first.id, Phase.RUNNING, is_ready=True, endpoints=endpoints())
    world.report(second.id, Phase.STARTING, reason="the port is closed")
    (route,) = views(world)
    assert [one.reason for one in route.copies] == ["", "not ready: the port is closed"]
    assert route.state == ""
    (route,) = views(world, first.id)
    assert "consecutive failures" in route.copies[0].reason
    assert route.state == "", "the last replica keeps its requests"
    world.stop("default/web")
    world.think_all()
    (route,) = views(world)
    assert route.state == "stopped: 503"


def test_circuit_breaker_and_its_open_state_are_shown() -> None:
    world = running(routes=(RouteSpec(),), ingress=IngressSpec(has_breaker=True, copy_max=7))
    allocations = [one.id for one in world.copies()]
    for one in allocations:
        world.report(one, Phase.RUNNING, is_ready=True, endpoints=endpoints())
    (route,) = views(world, *allocations[:1])
    assert (route.state, route.rules) == ("", ("7 concurrent per replica", "breaker"))
    (route,) = views(world, *allocations)
    assert route.state == "all replicas are failing: 503 until one recovers"


def test_routes_are_listed_in_match_order_with_their_policies() -> None:
    moved = RouteSpec(domain="www.a.example", redirect=RedirectSpec(to="https://a.example"))
    world = running(
        routes=(
            RouteSpec(path="/any"),
            RouteSpec(domain="*.example"),
            moved,
            RouteSpec(domain="a.example"),
            RouteSpec(
                domain="a.example", path="/api", strip_path=True, methods=("POST",), rules=RouteRules(client_max=5)
            ),
        ),
        ingress=IngressSpec(rules=RouteRules(rate=RateSpec(requests=300, per_s=60.0), sticky="orca")),
    )
    found = views(world)
    assert [(one.domain, one.path) for one in found] == [
        ("a.example", "/api"),
        ("a.example", "/"),
        ("www.a.example", "/"),
        ("*.example", "/"),
        (None, "/any"),
    ]
    assert found[0].conditions == ("POST",)
    assert found[0].rules == ("/api becomes /", "5 concurrent per client")
    assert found[1].rules == ("300/m per client", "sticky")
    assert found[1].state == "no replica is ready: requests wait up to 5s"
    assert found[2].state == "redirected to https://a.example"


def test_maintenance_is_shown_and_routed_until_it_ends() -> None:
    world = running(routes=(RouteSpec(),))
    stamp: dict[str, Any] = {"at_ms": WallMs(5), "actor": "ann", "service": WEB}
    begun = world.apply(BeginMaintenance(request_id=RequestId("m1"), message="new disks", **stamp))
    assert not begun.error
    assert views(world)[0].state == "under maintenance by ann: new disks"
    assert routed_services(world.state, world.statuses, OWN)[0].maintenance == "new disks"
    assert world.apply(BeginMaintenance(request_id=RequestId("m2"), message="x" * 10_000, **stamp)).error
    assert not world.apply(EndMaintenance(request_id=RequestId("m3"), **stamp)).error
    assert routed_services(world.state, world.statuses, OWN)[0].maintenance is None
    assert not world.think(), "no replica comes or goes for it"


def test_same_zone_replicas_are_nearer_than_others() -> None:
    world = running(routes=(RouteSpec(),))
    world.nodes = tuple(make_node(name, labels={"zone": zone}) for name, zone in (("a", "x"), ("b", "x"), ("c", "y")))
    world.put(make_spec("web", replicas=3, ports=(PortSpec(port=80),), routes=(RouteSpec(),)))
    world.think_all()
    for one in world.state.allocations:
        world.report(one, Phase.RUNNING, is_ready=True, endpoints=endpoints())
    (service,) = routed_services(world.state, world.statuses, OWN, {one.id: one for one in world.nodes})
    assert {str(one.node): one.distance for one in service.targets} == {"None": 0, "n-b": 1, "n-c": 2}
