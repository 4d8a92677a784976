"""Only replicas that are ready and wanted are routed to, old and new ones side by side."""

from typing import Any

import msgspec

from node.ingress.certificates.ingress_ca_domains import served_domains
from node.proxy.routing.route_table import build_route_table
from orca.model.ids import NodeId, ServiceId
from orca.model.replicas.allocation import Endpoint, Phase
from orca.model.spec.ingress import IngressSpec
from orca.model.spec.route_rules import RouteRules
from orca.model.spec.service import PortSpec, Protocol, RouteSpec
from tests.support.consensus.desired_state import make_spec
from tests.support.consensus.scheduler.fake_world import World, make_node
from tests.support.node.routes import routed_services

OWN = NodeId("n-own")
ROUTED: dict[str, Any] = {"routes": (RouteSpec(domain="a.example"),), "ports": (PortSpec(port=80),)}


def endpoints() -> tuple[Endpoint, ...]:
    return (
        Endpoint(port=80, host="10.0.0.2", host_port=8080),
        Endpoint(port=53, host="10.0.0.2", host_port=53, protocol=Protocol.UDP),
    )


def targets(world: World) -> list[tuple[str, int]]:
    (service,) = routed_services(world.state, world.statuses, OWN)
    assert service.service == ServiceId("default/web")
    assert service.main_port == 80
    return [(target.allocation, target.host_port) for target in service.targets]


def test_replicas_are_routed_to_while_they_are_ready_and_wanted() -> None:
    world = World()
    world.put(make_spec(replicas=2, **ROUTED), make_spec("internal", ports=(PortSpec(port=80),)))
    world.think_all()
    first, second = (one.id for one in world.copies())
    assert targets(world) == []
    for one in world.state.allocations:
        world.report(one, Phase.RUNNING, is_ready=True, endpoints=endpoints())
    assert targets(world) == [(first, 8080), (second, 8080)], "TCP only"
    world.report(first, Phase.RUNNING, is_ready=False, endpoints=endpoints())
    assert targets(world) == [(second, 8080)]
    world.stop("default/web")
    world.think_all()
    assert targets(world) == [], "a replica that is to stop gets no request any more"


def test_old_and_new_replicas_serve_side_by_side_during_a_rollout() -> None:
    world = World()
    world.put(make_spec(**ROUTED))
    world.settle()
    world.put(make_spec(image="web:2", **ROUTED))
    world.think_all()
    for one in world.state.allocations:
        world.report(one, Phase.RUNNING, is_ready=True, endpoints=endpoints())
    assert len(targets(world)) == 2


def test_service_that_is_gone_has_no_route() -> None:
    world = World()
    world.put(make_spec(**ROUTED))
    world.settle()
    world.remove("default/web")
    assert routed_services(world.state, world.statuses, OWN) == ()


def test_endpoints_of_another_host_are_kept_as_they_are() -> None:
    world = World()
    world.put(make_spec(**ROUTED))
    world.think_all()
    (one,) = world.state.allocations
    other = msgspec.structs.replace(endpoints()[0], host="fd00::7")
    world.report(one, Phase.RUNNING, is_ready=True, endpoints=(other,))
    (service,) = routed_services(world.state, world.statuses, OWN)
    assert service.targets[0].host == "fd00::7"


def test_remote_replica_is_distinguished_from_a_local_one() -> None:
    world = World()
    world.put(make_spec(**ROUTED))
    world.think_all()
    (one,) = world.state.allocations.values()
    world.report(one.id, Phase.RUNNING, is_ready=True, endpoints=endpoints())
    for own, node in ((OWN, one.node), (one.node, None)):
        (service,) = routed_services(world.state, world.statuses, own)
        assert [target.node for target in service.targets] == [node]


def test_requests_may_queue_for_a_running_service_but_not_a_stopped_one() -> None:
    world = World()
    world.put(make_spec("web", replicas=1, ingress=IngressSpec(queue_timeout_s=7.0, queue_max=3, copy_max=4), **ROUTED))
    (service,) = routed_services(world.state, world.statuses, OWN)
    assert (service.queue_timeout_s, service.queue_max, service.copy_max) == (7.0, 3, 4)
    world.stop("default/web")
    (service,) = routed_services(world.state, world.statuses, OWN)
    assert service.queue_timeout_s == 0.0


def test_silent_node_gets_requests_only_as_a_last_resort() -> None:
    world = World()
    world.put(make_spec(replicas=2, **ROUTED))
    world.think_all()
    for one in world.state.allocations:
        world.report(one, Phase.RUNNING, is_ready=True, endpoints=endpoints())
    nodes = sorted(one.node for one in world.copies())
    for alive, expected in ((nodes, nodes), (nodes[:1], nodes[:1]), ([], nodes)):
        heard = {node: make_node(str(node)) for node in alive}
        (service,) = routed_services(world.state, world.statuses, OWN, heard)
        assert sorted(str(target.node) for target in service.targets) == expected


def answering(world: World, domain: str) -> tuple[ServiceId, list[int], bool] | None:
    """Return the service, the ports of the replicas and whether the route is restricted; None without a route."""
    table = build_route_table(routed_services(world.state, world.statuses, OWN))
    route = table.match(domain, "/")
    return route and (route.service, [target.port for target in route.targets], route.care is not None)


def listen(world: World, allocation: Any, port: int) -> None:
    world.report(allocation.id, Phase.RUNNING, is_ready=True, endpoints=(Endpoint(port=port, host="h", host_port=1),))


def test_previous_release_keeps_its_domain_port_and_rules_until_the_new_one_answers() -> None:
    world = World()
    world.put(make_spec(ingress=IngressSpec(rules=RouteRules(allow=("10.0.0.0/8",))), **ROUTED))
    world.settle()
    (old,) = world.copies()
    listen(world, old, 80)

    world.put(make_spec(image="web:2", routes=(RouteSpec(domain="b.example"),), ports=(PortSpec(port=81),)))
    world.think_all()
    assert answering(world, "a.example") == ("default/web", [80], True)
    assert answering(world, "b.example") is None, "the old code must not be exposed under the new rules"
    assert set(served_domains(world.state)) == {"a.example", "b.example"}

    (new,) = (one for one in world.copies() if one.id != old.id)
    world.settle()
    listen(world, new, 81)
    assert answering(world, "a.example") is None
    assert answering(world, "b.example") == ("default/web", [81], False)


def test_domain_changes_hands_once_the_new_service_can_answer() -> None:
    world = World()
    world.put(make_spec("a", **ROUTED))
    world.settle()
    listen(world, world.copies("default/a")[0], 80)

    world.put(make_spec("a", image="web:2"), make_spec("b", **ROUTED))
    world.think_all()
    assert answering(world, "a.example") == ("default/a", [80], False)
    listen(world, world.copies("default/b")[0], 80)
    assert answering(world, "a.example") == ("default/b", [80], False)
