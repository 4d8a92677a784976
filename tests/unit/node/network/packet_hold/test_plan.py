"""Whose packets a host holds, and under which ownership."""

import random
from ipaddress import ip_network

import pytest
from msgspec.structs import replace

from node.core.state.observed_state import ObservedTable
from node.network.address_leases import Lease
from node.network.packet_hold.plan import Host, Planner
from node.network.packet_hold.policy import Exemptions, sender_of
from node.network.service_directory import Directory
from node.runtime.network_attachment_types import Neighbour
from orca.model.failover.settings import FailoverSpec
from orca.model.replicas.allocation import DesiredStatus
from orca.model.spec.ingress import IngressSpec
from orca.model.spec.network_options import NetworkDefinition, NetworkOptions
from orca.model.spec.route_rules import RouteRules
from orca.model.spec.service import PortSpec, Protocol, ServiceMode
from orca.model.updates.progress import UpdatePhase
from tests.support.consensus.scheduler.failover_world import FailoverWorld, app
from tests.support.consensus.update_records import put_update

SHARED = {"networks": ("default", "web"), "network": NetworkOptions(definitions={"web": NetworkDefinition(name="web")})}
EVERYWHERE = {"volume": "", "mode": ServiceMode.GLOBAL}
NETWORKS = {"br-shop": "shop_default", "br-web": "web", "br-edge": "edge_default"}
WORKER, PROXY, OUTSIDER, REMOTE = "10.0.2.3", "10.0.2.5", "10.0.2.50", "10.9.1.2"
ADDRESSES = {
    "shop/worker": {"10.0.1.3": "br-shop", WORKER: "br-web"},
    "edge/proxy": {"10.0.3.5": "br-edge", PROXY: "br-web"},
}


class Standby:
    """A standby of `shop`. It runs a worker of that project, and a proxy of another on a network that both are on."""

    def __init__(self, failover=None):
        setting = {} if failover is None else {"failover": failover}
        self.world = FailoverWorld.running(
            app(**setting, **SHARED),
            app("worker", **setting, **EVERYWHERE, **SHARED),
            replace(app("proxy", failover=None, **EVERYWHERE, **SHARED), project="edge"),
        )
        state = self.world.state
        self.own = next(node.id for node in self.world.nodes if node.id != self.world.group.owner)
        self.local = {placed.service: placed.id for placed in state.allocation_table.of_node(self.own).values()}
        self.containers = [Neighbour(addresses={OUTSIDER: "br-web"})]
        for service, allocation in self.local.items():
            project = service.partition("/")[0]
            self.containers.append(Neighbour(addresses=ADDRESSES[service], allocation=allocation, project=project))

        observed = ObservedTable()
        (web,) = state.allocation_table.of_service("shop/web")
        observed.put_status(replace(self.world.statuses[web], address=REMOTE))
        self.directory = Directory(self.own, 0, lambda: self.world.state, observed, random.Random(1))
        self.restart_daemon()

    def restart_daemon(self):
        self.planner = Planner(self.own, self.directory.cluster_addresses)

    def plan(self, leases=None):
        return self.planner.plan(self.world.state, Host(self.containers, leases or {}, NETWORKS, {}))

    def stop_worker(self):
        allocations = self.world.state.allocations
        worker = allocations[self.local["shop/worker"]]
        allocations[worker.id] = replace(worker, desired=DesiredStatus.STOPPED)


@pytest.fixture
def host():
    return Standby()


def test_only_the_projects_replicas_and_unknown_sources_wait(host):
    plan = host.plan()
    hold = host.world.group.hold

    assert plan.bridges == {"br-shop", "br-web"}
    assert plan.senders.keys() == ADDRESSES["shop/worker"].keys()
    assert plan.senders[WORKER].holds == (replace(hold, service="shop/worker"),)
    assert plan.others == {PROXY, OUTSIDER}
    assert plan.unknown == {"br-shop": (hold,), "br-web": (hold,)}


def test_inside_of_a_project_is_its_services_and_replicas_on_every_node(host):
    services = host.world.state.service_table.of_projects("shop")
    virtual = {str(host.directory.address_of(service)) for service in services}
    assert host.plan().insiders == {"shop": {*virtual, *ADDRESSES["shop/worker"], REMOTE}}


def test_removed_service_stays_inside_while_its_replicas_stop(host):
    before = host.plan().insiders
    host.world.remove("shop/web")
    assert host.plan().insiders == before


def test_replica_is_covered_before_its_container_exists(host):
    host.containers = []
    plan = host.plan({"10.0.1.99": Lease("shop/worker.1", (host.local["shop/worker"],))})
    assert plan.senders.keys() == {"10.0.1.99"}
    assert plan.unknown.keys() == plan.bridges == {"br-shop", "br-web"}


def test_stopping_replica_still_sends_under_its_ownership(host):
    before = host.plan().senders[WORKER]
    host.stop_worker()
    assert host.plan().senders[WORKER] == before


@pytest.mark.parametrize("is_forgotten", [False, True])
@pytest.mark.parametrize("has_new_daemon", [False, True])
def test_replica_that_a_takeover_stops_sends_nothing_more(host, has_new_daemon, is_forgotten):
    host.plan()
    former = host.world.group
    host.world.lose(host.world.state.nodes[former.owner].name)
    while host.world.group.epoch == former.epoch:
        host.world.at_ms += 0 if host.world.plan_once() else 1000

    worker = host.local["shop/worker"]
    assert host.world.state.allocations[worker].desired is DesiredStatus.STOPPED
    if is_forgotten:
        del host.world.state.allocations[worker]
    if has_new_daemon:
        host.restart_daemon()
    assert [host.plan().senders[WORKER].holds for _ in range(2)] == [(), ()]


def test_replica_that_a_switchover_leaves_running_follows_the_new_owner(host):
    host.plan()
    host.world.state.failover["shop"] = replace(host.world.group, epoch=99)
    assert [hold.epoch for hold in host.plan().senders[WORKER].holds] == [99]


@pytest.mark.parametrize("allows_outgoing", [False, True])
@pytest.mark.parametrize("phase", UpdatePhase)
def test_release_that_may_be_undone_sends_nothing(phase, allows_outgoing):
    host = Standby(FailoverSpec(standbys=0))
    put_update(host.world.state, "shop", phase, allows_outgoing=allows_outgoing)
    plan = host.plan()

    if phase in {UpdatePhase.APPLYING, UpdatePhase.UNDOING} and not allows_outgoing:
        assert plan.senders[WORKER].holds == plan.unknown["br-web"] == ()
        assert REMOTE in plan.insiders["shop"]
    else:
        assert not plan.bridges


def test_relay_holds_the_replies_to_other_projects(host):
    held = {service for service, caller in host.local.items() if host.directory.hold_of_call(caller, "shop/web")}
    assert held == {"edge/proxy"}


PORTS = (PortSpec(port=27, host_port=2700, protocol=Protocol.UDP), PortSpec(port=28, protocol=Protocol.UDP))
RESOLVED = ((ip_network("192.0.2.7"), 5432), (ip_network("198.51.100.0/24"), None))


@pytest.mark.parametrize(
    ("ingress", "expected"),
    [
        (IngressSpec(), {}),
        (IngressSpec(rules=RouteRules(hold=())), {"has_all_replies": True, "unheld_udp_ports": (27, 28)}),
        (IngressSpec(unheld_ports=(2700,)), {"published_tcp_ports": (2700,), "unheld_udp_ports": (27,)}),
        (IngressSpec(unheld_calls=("*",)), {"has_all_calls": True}),
        (IngressSpec(unheld_calls=("db.test:5432", "gone.test", "198.51.100.0/24")), {"callees": RESOLVED}),
    ],
)
def test_each_opt_out_exempts_only_what_it_names(host, ingress, expected):
    spec = replace(app(), ports=PORTS, ingress=ingress)
    sender = sender_of(host.world.state, spec, {("shop/web", "db.test"): ["192.0.2.7"]})
    assert sender.exemptions == Exemptions(udp_ports=(27, 28), **expected)


def test_service_that_exempts_calls_and_replies_has_no_rule(host):
    spec = replace(app(), ingress=IngressSpec(rules=RouteRules(hold=()), unheld_calls=("*",)))
    assert sender_of(host.world.state, spec, {}) is None
