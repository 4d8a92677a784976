"""The verdict names each opt-out, and each host or network on which output is not held."""

import pytest
from msgspec.structs import replace

from consensus.scheduler.failover.call_gaps import CallGaps
from consensus.scheduler.failover.service_gaps import service_gaps
from consensus.state.commands.base import SCHEMA
from orca.model.spec.ingress import IngressSpec, RelayedPort
from orca.model.spec.job_derivation import ONE_OFF, job_of
from orca.model.spec.network_options import NetworkDefinition, NetworkOptions
from orca.model.spec.route_rules import RouteRules
from orca.model.spec.service import PortSpec, WasmModule
from tests.support.consensus.scheduler.failover_world import FailoverWorld, app

WEB = app(routes=())
CONNECTOR = app("connector", volume="", image="tailscale/tailscale")
OPTED_OUT = app("nginx", volume="", failover=None)
GUEST = replace(WEB, source=WasmModule(module="sha256:" + "0" * 64, name="guest.wasm"))


def on_network(spec, **definition):
    return replace(spec, network=NetworkOptions(definitions={"default": NetworkDefinition(**definition)}))


def in_mode(spec, mode):
    return replace(spec, networks=(), network=NetworkOptions(mode=mode))


def with_ingress(spec, **fields):
    return replace(spec, ingress=IngressSpec(**fields))


def deployed(*specs, **options):
    return FailoverWorld.running(*specs, schema=SCHEMA, **options)


def reporting(world, **facts):
    world.nodes = tuple(replace(node, **facts) for node in world.nodes)
    return world


def exceptions(world):
    return "\n".join(gap.text for gap in world.view().protection.gaps)


def members(world):
    return ", ".join(sorted(node.name for node in world.nodes if node.id in world.group.members))


@pytest.mark.parametrize(
    "specs",
    [
        [WEB],
        [WEB, CONNECTOR],
        [WEB, in_mode(CONNECTOR, "service:web")],
        [WEB, OPTED_OUT],
        [on_network(WEB, name="proxy", external=True)],
        [on_network(WEB, name="proxy", enable_ipv6=True)],
        [WEB, on_network(replace(OPTED_OUT, project="edge"), name="shop_default")],
    ],
)
def test_output_on_a_bridge_network_is_no_exception(specs):
    assert exceptions(deployed(*specs)) == ""


@pytest.mark.parametrize(
    ("specs", "words"),
    [
        ([WEB, in_mode(CONNECTOR, "host")], "connector uses the host's network"),
        ([WEB, in_mode(CONNECTOR, "bridge")], "connector uses Docker's default network"),
        ([on_network(WEB, driver="macvlan")], "leave that network"),
        ([with_ingress(WEB, rules=RouteRules(hold=()))], "`ingress.hold`"),
        ([WEB, on_network(OPTED_OUT, name="proxy")], "`failover: false`"),
        ([WEB, with_ingress(OPTED_OUT, udp=(RelayedPort(listen=53, port=53),))], "nginx on port 53 is not held"),
        ([with_ingress(WEB, unheld_calls=("*",))], "the outgoing calls of web are not held"),
        ([with_ingress(WEB, unheld_calls=("db:5432",))], "the calls of web to db:5432 are not held"),
        ([with_ingress(WEB, unheld_calls=tuple("abcde"))], "to a, b, c and 2 more are not held"),
    ],
)
def test_output_that_is_not_held_is_an_exception(specs, words):
    assert words in exceptions(deployed(*specs))


def test_run_does_not_repeat_the_exception_of_its_service():
    run = job_of(with_ingress(WEB, unheld_calls=("*",)), "web-run-123456", {ONE_OFF: "web"})
    assert not list(service_gaps(replace(run, mounts=())))


@pytest.mark.parametrize("report", [{"hold_problem": "a fault"}, {"unheld_networks": {"shop_default": "a fault"}}])
def test_host_that_cannot_hold_packets_is_named_if_the_project_may_run_there(report):
    world = reporting(deployed(WEB, nodes="abcd"), **report)
    assert len(world.group.members) == 3
    assert f"not held on {members(world)}: a fault" in exceptions(world)


def test_host_of_a_stateless_replica_is_named_although_it_is_not_a_standby():
    world = reporting(deployed(WEB, replace(CONNECTOR, replicas=4), nodes="abcd"), hold_problem="a fault")
    assert "not held on a, b, c, d: a fault" in exceptions(world)


def test_network_of_another_project_is_no_exception():
    assert exceptions(reporting(deployed(WEB), unheld_networks={"blog_default": "a fault"})) == ""


def test_guest_does_not_depend_on_holding_packets():
    world = reporting(deployed(WEB), hold_problem="a fault")
    calls = CallGaps(world.state, {node.id: node for node in world.nodes})
    assert not list(calls.of_project([GUEST]))


def test_port_of_a_guest_is_an_exception_unless_the_ingress_serves_it():
    published = replace(GUEST, ports=(PortSpec(port=80, host_port=8080),))
    (gap,) = service_gaps(published)
    assert "on port 8080 is not held" in gap.problem
    assert not list(service_gaps(replace(published, relayed_ports=(8080,))))
