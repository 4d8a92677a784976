"""The service directory resolves names within a project to ready replicas, nearest first."""

import random
from ipaddress import IPv4Address, IPv4Network
from typing import Any

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from consensus.state.records.nodes import NodeRecord
from node.core.state.observed_state import ObservedTable
from node.network.forwarding_table import Inherited, Table
from node.network.iptables.rules import Chains, restore_input
from node.network.service_addresses import AddressBook, range_of
from node.network.service_directory import STARTING_MS, Directory
from node.runtime.network_attachment_types import Attachment
from orca.model.ids import NodeId, ProjectName, ServiceId
from orca.model.replicas.allocation import Phase
from orca.model.spec.rollout import DeployStrategy
from orca.model.units import WallMs
from tests.support.consensus.desired_state import make_spec
from tests.support.consensus.scheduler.fake_world import World

HERE, THERE = NodeId("n-a"), NodeId("n-b")


class Seen:
    """A cluster of two nodes, as one of them sees it."""

    def __init__(self, *specs: Any) -> None:
        self.world = World()
        self.world.put(*specs)
        self.world.settle()
        self.believed = ObservedTable()
        self.directory = Directory(HERE, 0, lambda: self.world.state, self.believed, random.Random(1))
        self.reachable = set()
        self.look()

    def look(self) -> None:
        for node in self.world.nodes:
            self.believed.put_node(node)
        for status in self.world.statuses.values():
            self.believed.put_status(status)

    def table(self, now_ms: int = 0) -> Table:
        attachment = Attachment(bridge="br-1", address="172.18.0.2", namespace="")
        containers = dict.fromkeys(self.world.state.allocations, (attachment,))
        return self.directory.table(containers, {"br-1": "default_default"}, self.reachable, WallMs(now_ms))

    def nodes_tried(self, service: str = "default/web") -> list[NodeId]:
        record = self.world.state.services[ServiceId(service)]
        return [allocation.node for allocation in self.directory.candidates(record)]


def test_connections_prefer_near_ready_replicas_and_silent_nodes_come_last() -> None:
    seen = Seen(make_spec(replicas=2))
    assert seen.nodes_tried() == [HERE, THERE]
    (near,) = (one.id for one in seen.world.copies() if one.node == HERE)
    seen.world.report(near, Phase.RUNNING, is_ready=False)
    seen.look()
    assert seen.nodes_tried() == [THERE]
    seen.believed.drop_node(THERE)
    assert seen.nodes_tried() == [THERE], "the observed state may be wrong"
    seen.world.report(near, Phase.RUNNING, is_ready=True)
    seen.believed.put_status(seen.world.statuses[near])
    assert seen.nodes_tried() == [HERE]


def test_canary_gets_its_share_and_a_waiting_revision_gets_nothing() -> None:
    for strategy, least, most in ((DeployStrategy.CANARY, 0.05, 0.2), (DeployStrategy.BLUE_GREEN, 0, 0)):
        seen = Seen(make_spec(replicas=2, deploy={"strategy": strategy, "canary_percent": 10}))
        seen.world.put(make_spec(image="web:2", replicas=2, deploy={"strategy": strategy, "canary_percent": 10}))
        seen.world.settle()
        seen.look()
        record = seen.world.state.services[ServiceId("default/web")]
        (local,) = seen.table().services
        shares = {one.allocation: local.weights.get(one.allocation, 1) for one in local.local}
        new = sum(
            shares[one] for one in shares if seen.world.state.allocations[one].revision == record.current.revision
        )
        assert local.relays_tcp or least <= new / sum(shares.values()) <= most
        firsts = [seen.directory.candidates(record)[0].revision for _ in range(2000)]
        assert least <= firsts.count(record.current.revision) / len(firsts) <= most


def test_calls_require_a_shared_network_and_the_same_project() -> None:
    seen = Seen(
        make_spec("web", networks=("front", "back")),
        make_spec("db", networks=("back",)),
        make_spec("cdn", networks=("front",)),
        make_spec("db", project=ProjectName("shop"), networks=("back",)),
    )
    allocations = {str(one.service): one.id for one in seen.world.state.allocations.values()}
    services = seen.world.state.services

    def may(caller: str, called: str) -> bool:
        return seen.directory.may_call(allocations[caller], services[ServiceId(called)])

    assert may("default/web", "default/db")
    assert may("default/cdn", "default/web")
    assert not may("default/cdn", "default/db")
    assert not may("default/web", "shop/db")
    assert not seen.directory.may_call(None, services[ServiceId("default/web")]), "somebody else's container"


@settings(max_examples=20, deadline=None)
@given(st.integers(1, 100), st.integers(0, 70_000), st.randoms(use_true_random=False))
def test_every_service_has_a_unique_address_that_survives_a_restart(
    count: int, offset: int, rng: random.Random
) -> None:
    seen = World()
    seen.put(*(make_spec(f"s{number}") for number in range(count)))
    services = dict(seen.state.services)
    own = range_of(offset)
    book, again = AddressBook(own), AddressBook(own)
    asked = rng.sample(sorted(services), count)
    found = {name: book.address_of(services, services[name]) for name in asked}
    assert len(set(found.values())) == count
    assert all(address in own and address != book.node for address in found.values())
    for name, address in found.items():
        record = book.service_at(services, address)
        assert record is not None
        assert record.id == name
    assert all(again.service_at(services, address) is services[name] for name, address in found.items())


def test_displaced_service_keeps_its_address_after_the_other_is_removed_and_the_daemon_restarts() -> None:
    world = World()
    world.put(*(make_spec(f"s{number}") for number in range(150)))
    book = AddressBook(range_of(1))
    displaced = book.reservations(world.state.services)
    assert displaced
    left = {one.service: world.state.services[one.service] for one in displaced}
    chains = Chains(range_of(1), book.node, "orca1")
    rules = restore_input(chains.table_rules(Table(reservations=book.reservations(left)), 1))
    inherited = chains.inherited(restore_input(chains.relay_rules(1, WallMs(0))) + rules, WallMs(5))
    for each in (book, AddressBook(range_of(1), inherited.reservations)):
        assert [each.address_of(left, left[one.service]) for one in displaced] == [one.address for one in displaced]


def test_address_is_the_one_that_the_first_release_computes() -> None:
    world = World()
    world.at_ms = WallMs(1000)
    world.put(make_spec("db"))
    (record,) = world.state.services.values()
    assert str(AddressBook(range_of(0)).address_of(world.state.services, record)) == "198.18.221.206"


def test_adopted_replica_keeps_its_traffic_until_a_probe_fails() -> None:
    seen = Seen(make_spec(replicas=2))
    (near,) = (one.id for one in seen.world.copies() if one.node == HERE)
    adopted = msgspec.structs.replace(seen.world.statuses[near], is_ready=False, ready_since_ms=WallMs(1))
    seen.believed.put_status(adopted)
    assert not seen.table().services, "it had no traffic before"
    seen.believed.drop_status(near)
    seen.directory.inherit(Inherited(replicas={near: "172.18.0.2"}))
    assert seen.directory.is_adopting()
    seen.believed.put_status(adopted)
    assert not seen.directory.is_adopting()
    assert seen.table().services
    seen.believed.put_status(msgspec.structs.replace(adopted, reason="HTTP 503"))
    assert not seen.table().services


def test_address_of_a_removed_service_leads_nowhere_and_never_to_its_namesake() -> None:
    world = World()
    world.put(make_spec("db"), make_spec("web"))
    book, name = AddressBook(range_of(0)), ServiceId("default/db")
    before = dict(world.state.services)
    address = book.address_of(before, before[name])
    assert book.service_at({ServiceId("default/web"): before[ServiceId("default/web")]}, address) is None
    world.remove("default/db")
    world.at_ms = WallMs(world.at_ms + 1000)
    world.put(make_spec("db"))
    assert book.service_at(dict(world.state.services), address) is None


@pytest.mark.parametrize(("offset", "first"), [(0, "198.18.0.1"), (1, "198.19.4.1"), (64, "198.19.0.1")])
def test_nodes_of_one_host_have_addresses_of_their_own(offset: int, first: str) -> None:
    assert AddressBook(range_of(offset)).node == IPv4Address(first)


def test_handshakes_are_delayed_only_briefly_and_only_while_no_replica_is_ready() -> None:
    seen = Seen(make_spec(replicas=2))
    for one in sorted(seen.world.copies(), key=lambda one: one.node):
        assert not seen.table().starting
        seen.world.report(one.id, Phase.RUNNING, is_ready=False)
        seen.look()
    assert seen.table().starting
    assert not seen.table(seen.world.at_ms + STARTING_MS).starting


def with_tunnel(*specs):
    """Two nodes with subnets and a tunnel, and the one replica on the other node."""
    seen = Seen(*specs)
    for node, subnet in ((HERE, "10.48.0.0/20"), (THERE, "10.48.16.0/20")):
        seen.world.state.nodes[node] = NodeRecord(id=node, name=node, admitted_at_ms=WallMs(0), subnets=(subnet,))
    seen.reachable = {THERE}
    (far,) = (one.id for one in seen.world.copies() if one.node == THERE)
    status = msgspec.structs.replace(seen.world.statuses[far], address="10.48.17.2", ready_since_ms=WallMs(1))
    seen.believed.put_status(status)
    return seen, status


def remote_addresses(seen):
    return [one.address for service in seen.table().services for one in service.remote]


def test_kernel_reaches_a_remote_replica_only_through_a_working_tunnel():
    seen, _ = with_tunnel(make_spec(replicas=2))
    (route,) = seen.table().services
    assert (len(route.local), remote_addresses(seen), route.members) == (1, ["10.48.17.2"], ("10.48.17.2",))
    seen.reachable = set()
    (route,) = seen.table().services
    assert (route.remote, route.members, route.relayed) == ((), (), ("10.48.17.2",))


@pytest.mark.parametrize(
    "change",
    [{"is_ready": False, "reason": "HTTP 503"}, {"is_ready": False, "phase": Phase.STARTING, "address": ""}],
    ids=["probe fails", "container restarts"],
)
def test_remote_replica_keeps_its_traffic_while_its_daemon_restarts(change):
    seen, status = with_tunnel(make_spec(replicas=2))
    assert remote_addresses(seen)
    seen.believed.drop_status(status.allocation)
    assert remote_addresses(seen), "its status has expired"
    for phase in (Phase.PENDING, Phase.RUNNING):
        seen.believed.put_status(msgspec.structs.replace(status, phase=phase, is_ready=False, address=""))
        assert remote_addresses(seen), phase
    seen.believed.put_status(msgspec.structs.replace(status, **change))
    assert not remote_addresses(seen)


def test_new_daemon_keeps_the_remote_replicas_and_mapped_addresses_that_the_kernel_has():
    seen, status = with_tunnel(make_spec(replicas=2))
    before = seen.table()
    (mapping,) = before.mappings
    assert IPv4Address(mapping.cluster) in IPv4Network("10.48.0.0/24")
    chains = Chains(range_of(0), seen.directory.node_address, "orca0")
    listing = restore_input(chains.relay_rules(1, WallMs(0))) + restore_input(chains.table_rules(before, 1))
    inherited = chains.inherited(listing, WallMs(5))
    assert inherited.mapped == {mapping.allocation: mapping.cluster}
    seen.believed.drop_status(status.allocation)
    seen.directory = Directory(HERE, 0, lambda: seen.world.state, seen.believed, random.Random(1))
    seen.directory.inherit(inherited)
    assert seen.table() == before


def test_replica_that_waits_for_its_peers_gets_connections_after_a_while() -> None:
    seen = Seen(make_spec(replicas=2))
    started_ms = WallMs(100_000)
    for status in seen.world.statuses.values():
        seen.believed.put_status(
            msgspec.structs.replace(status, is_ready=False, started_at_ms=started_ms, ready_since_ms=None)
        )
    assert not any(route.local for route in seen.table(started_ms + 19_000).services)
    assert [len(route.local) for route in seen.table(started_ms + 20_000).services] == [1]

    for status in list(seen.believed.statuses.values()):
        seen.believed.put_status(msgspec.structs.replace(status, ready_since_ms=WallMs(started_ms + 1)))
    assert not any(route.local for route in seen.table(started_ms + 60_000).services), "it has failed since"
