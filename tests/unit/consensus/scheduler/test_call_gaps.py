"""The verdict on a project that clients reach through another project or a tunnel."""

import pytest
from msgspec.structs import replace

from node.services.spec_adaptation import with_held_calls
from orca.model.ingress import IngressSpec
from orca.model.network_options import NetworkDefinition, NetworkOptions
from orca.model.route_rules import RouteRules
from tests.support.consensus.scheduler.failover_world import FailoverWorld, app

WEB = app(routes=())
TUNNEL = app("tunnel", volume="", image="tailscale/tailscale")


def on_network(spec, **definition):
    return replace(spec, network=NetworkOptions(definitions={"default": NetworkDefinition(**definition)}))


def in_mode(spec, mode):
    return replace(spec, networks=(), network=NetworkOptions(mode=mode))


def deployed(*specs, **options):
    world = FailoverWorld.running(*specs, **options)
    world.put(*with_held_calls(world.state, specs))
    world.run()
    return world


def exceptions(world):
    return "\n".join(gap.text for gap in world.view().protection.gaps)


@pytest.mark.parametrize(
    "specs",
    [
        [WEB, TUNNEL],
        [on_network(WEB, name="proxy", external=True)],
        [WEB, on_network(replace(app("proxy", volume="", failover=None), project="edge"), name="shop_default")],
    ],
)
def test_project_from_before_the_upgrade_is_protected_by_its_next_deploy(specs):
    assert "deploy again" in exceptions(FailoverWorld.running(*specs))
    assert exceptions(deployed(*specs)) == ""


@pytest.mark.parametrize(
    ("specs", "words"),
    [
        ([WEB], "no way in"),
        ([WEB, replace(TUNNEL, networks=("other",))], "no way in"),
        ([app(), in_mode(TUNNEL, "service:web")], "shares the network of an app"),
        ([in_mode(WEB, "service:tunnel"), TUNNEL], "shares the network of an app"),
        ([WEB, in_mode(TUNNEL, "host")], "shares the network of its host"),
        ([replace(WEB, ingress=IngressSpec(rules=RouteRules(hold=()))), TUNNEL], "`ingress.hold`"),
        ([WEB, TUNNEL, app("nginx", volume="", failover=None)], "`failover: false`"),
        ([on_network(WEB, name="proxy", enable_ipv6=True)], "`enable_ipv6`"),
        ([on_network(WEB, driver="macvlan")], "leave that network"),
    ],
)
def test_way_in_that_is_not_held_is_an_exception(specs, words):
    assert words in exceptions(deployed(*specs))


@pytest.mark.parametrize("report", [{"hold_problem": "a fault"}, {"unheld_networks": {"proxy": "a fault"}}])
def test_node_that_cannot_redirect_is_an_exception_if_the_project_may_run_there(report):
    world = deployed(on_network(WEB, name="proxy"), nodes="abcd")
    world.nodes = tuple(replace(node, **report) for node in world.nodes)
    named = {node.id for node in world.nodes if f"on {node.name}: a fault" in exceptions(world)}
    assert named == set(world.group.members)
    assert len(named) == 3


@pytest.mark.parametrize(("network", "is_listed"), [("shop_default", True), ("blog_default", False)])
def test_outsider_on_the_projects_own_network_is_an_exception(network, is_listed):
    world = deployed(app())
    world.nodes = tuple(replace(node, unheld_networks={network: "an outsider"}) for node in world.nodes)
    assert ("an outsider; give the network a `name`" in exceptions(world)) is is_listed
