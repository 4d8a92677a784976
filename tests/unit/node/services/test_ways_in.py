"""An update is refused if a client could write behind its gate."""

import pytest
from msgspec.structs import replace

from consensus.state.commands.base import SCHEMA
from node.services.spec_adaptation import with_relayed_ports
from node.services.updates.ways_in import shutting_obstacles
from orca.model.spec.connectivity import with_network
from orca.model.spec.network_options import NetworkDefinition
from orca.model.spec.service import RouteSpec
from orca.model.updates.setting import UpdateSetting
from tests.support.consensus.desired_state import make_spec
from tests.support.consensus.scheduler.failover_world import FailoverWorld
from tests.unit.node.services.test_spec_adaptation import spec_of

ROUTES = (RouteSpec(domain="shop.example"),)


@pytest.fixture
def world():
    return FailoverWorld.running(schema=SCHEMA)


def obstacles(world, spec):
    adapted = with_relayed_ports(world.state, world.nodes, spec, is_confined=False)
    return shutting_obstacles(world.state, {node.id: node for node in world.nodes}, [adapted])


@pytest.mark.parametrize(
    ("keys", "words"),
    [
        ({}, "no way in"),
        ({"ports": ["10.0.0.1:8080:80"]}, "bound to 10.0.0.1"),
        ({"ports": ["53:53/udp"]}, "UDP port 53"),
        ({"ports": ["22:22"], "x-orca": {"ingress": {"unheld_ports": 22}}}, "unheld_ports"),
        ({"network_mode": "host"}, "network_mode: host"),
        ({"network_mode": "bridge"}, "network_mode: bridge"),
        ({"volumes": ["/var/run/docker.sock:/var/run/docker.sock"]}, "Docker socket"),
        ({"x-orca": {"ingress": {"tunnel": True}}}, "connector"),
    ],
)
def test_each_way_past_the_ingress_is_named(world, keys, words):
    (obstacle,) = obstacles(world, spec_of(**keys))
    assert words in obstacle


def test_published_port_of_a_project_with_only_history_is_relayed_for_updates(world):
    spec = spec_of(fails_over=False, ports=["8080:80"], **{"x-orca": {"history": True}})
    (obstacle,) = obstacles(world, spec)
    assert "set `updates: notify`" in obstacle
    assert not obstacles(world, replace(spec, updates=UpdateSetting()))


def test_project_that_joins_the_network_is_an_obstacle(world):
    spec = replace(spec_of(), routes=ROUTES)
    assert not obstacles(world, spec)

    joined = {"default": NetworkDefinition(name="shop_default", external=True)}
    world.put(with_network(make_spec(project="other"), definitions=joined))
    (obstacle,) = obstacles(world, spec)
    assert "on network default" in obstacle
