"""Which of a gate's connections a new table ends."""

import pytest
from msgspec.structs import replace

from node.core.state.observed_state import ObservedTable
from node.ingress.gate.dialing import Path
from node.ingress.gate.messages import Destination
from node.ingress.gate.table_builder import build_table, loopback_entrances
from orca.model.replicas.allocation import DesiredStatus
from orca.model.spec.service import PortSpec, ServiceMode
from tests.support.consensus.scheduler.failover_world import FailoverWorld, app


def publishing(spec, port):
    return replace(spec, routes=(), ports=(PortSpec(port=port, host_port=port),), relayed_ports=(port,))


class Standby:
    """A node with connections to a project's owner. Another project has a replica on every node."""

    def __init__(self):
        site = replace(app("site", volume="", failover=None, mode=ServiceMode.GLOBAL), project="neighbour")
        self.world = FailoverWorld.running(publishing(app(), 7000), publishing(site, 80), schema=6)
        self.owner = self.world.group.owner
        self.observed = ObservedTable()
        for node in self.world.nodes:
            self.observed.put_node(node)
        for status in self.world.statuses.values():
            self.observed.put_status(status)

    def replica(self, service):
        (placed,) = (placed for placed in self.world.state.allocations_of(service) if placed.node == self.owner)
        return placed

    def link_to(self, service):
        destination = Destination(service=service, allocation=self.replica(service).id, is_held=False)
        return Path(destination, self.owner, None, self.table().services[service].hold)

    def stop(self, service):
        placed = self.replica(service)
        self.world.state.allocations[placed.id] = replace(placed, desired=DesiredStatus.STOPPED)

    def table(self):
        return build_table(self.world.state, self.observed, self.world.group.standbys[0], lambda _: ())


@pytest.mark.parametrize("is_silent", [False, True])
@pytest.mark.parametrize("is_stopped", [False, True])
def test_connection_ends_once_its_replica_is_given_up_on_a_silent_node(is_silent, is_stopped):
    standby = Standby()
    link, neighbours_link = standby.link_to("shop/web"), standby.link_to("neighbour/site")
    if is_silent:
        standby.observed.drop_node(standby.owner)
    if is_stopped:
        standby.stop("shop/web")

    assert link.is_outdated(standby.table()) is (is_silent and is_stopped)
    assert not neighbours_link.is_outdated(standby.table())


@pytest.mark.parametrize(("step", "is_outdated"), [(1, True), (0, False), (-1, False)])
def test_connection_ends_with_its_epoch_although_the_former_owner_lives(step, is_outdated):
    standby = Standby()
    link = standby.link_to("shop/web")
    group = standby.world.group
    standby.world.state.failover["shop"] = replace(group, epoch=group.epoch + step)
    assert link.is_outdated(standby.table()) is is_outdated


def test_port_on_loopback_is_open_only_beside_its_replica_and_stays_while_that_is_replaced():
    port = PortSpec(port=80, host_port=7000, host_ip="127.0.0.1")
    world = FailoverWorld.running(replace(app(), ports=(port,), relayed_ports=(7000,)), schema=7)
    owner = world.group.owner
    standby = world.group.standbys[0]

    def entrances(node, present=()):
        table = build_table(world.state, ObservedTable(), node, lambda _: ())
        assert table.destination_of(7000, "127.0.0.1") is None
        return loopback_entrances(world.state, table, node, present)

    opened = entrances(owner)
    assert [(entrance.host, entrance.port) for entrance in opened] == [("127.0.0.1", 7000)]
    assert entrances(standby, opened) == []

    (placed,) = world.state.allocations_of("shop/web")
    world.state.allocations[placed.id] = replace(placed, desired=DesiredStatus.STOPPED)
    assert entrances(owner, opened) == opened
    assert entrances(standby) == []
