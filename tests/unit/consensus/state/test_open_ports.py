"""A port obeys the host's firewall unless its clients had reached it before."""

import pytest

from consensus.state.commands import ReserveVolumes
from consensus.state.commands.base import SCHEMA
from consensus.state.handlers.migrations import migrate
from consensus.state.queries.ingress.open_ports import firewalled_ports
from orca.model.spec.service import PortSpec, Protocol
from tests.support.consensus.desired_state import Cluster, make_spec


def publishing(*numbers, image="web:1"):
    return make_spec(image=image, ports=tuple(PortSpec(port=number, host_port=number) for number in numbers))


def firewalled(cluster):
    return [port.host_port for port in firewalled_ports(cluster.state, cluster.state.services["default/web"].spec)]


@pytest.fixture
def upgraded():
    cluster = Cluster()
    cluster.state.schema = 7
    cluster.put(publishing(5432))
    assert firewalled(cluster) == []
    migrate(cluster.state, SCHEMA, 1)
    return cluster


def test_new_port_obeys_the_firewall_unless_it_is_on_loopback():
    cluster = Cluster()
    ports = (
        PortSpec(port=1, host_port=1),
        PortSpec(port=2, host_port=2, protocol=Protocol.UDP, host_ip="192.0.2.1"),
        PortSpec(port=3, host_port=3, host_ip="127.0.0.1"),
        PortSpec(port=4),
    )
    cluster.put(make_spec(ports=ports))
    assert firewalled(cluster) == [1, 2]


def test_port_from_before_the_upgrade_stays_open_through_later_deploys(upgraded):
    for image in ("web:2", "web:3"):
        upgraded.put(publishing(5432, 6379, image=image))
        assert firewalled(upgraded) == [6379]


def test_rollback_of_the_deploy_that_gave_a_port_up_finds_it_open(upgraded):
    upgraded.put(publishing(6379))
    upgraded.roll_back("default/web", 1)
    assert firewalled(upgraded) == []


@pytest.mark.parametrize("give_up", [lambda one: one.put(publishing(6379)), lambda one: one.remove("default/web")])
def test_port_that_is_published_again_obeys_the_firewall(upgraded, give_up):
    give_up(upgraded)
    upgraded.put(publishing(5432))
    assert firewalled(upgraded) == [5432]
    assert upgraded.state.data_settings == {}


def test_adopted_port_stays_open_only_for_its_own_project():
    cluster = Cluster()
    open_ports = {"default/web": (5432,), "other/web": (6379,)}
    cluster.apply(ReserveVolumes(at_ms=1, reservations=(), open_ports=open_ports))
    cluster.put(publishing(5432, 6379))
    assert firewalled(cluster) == [6379]
