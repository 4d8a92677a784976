"""Nodes that watch their firewalls. The ingress serves port 7002, which `DOCKER-USER` restricts only on n1."""

import dataclasses
from types import SimpleNamespace

import msgspec
import pytest
import trio
from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from node.core.state.observed_state_watch import WatchedObservedTable
from node.mesh import rpc
from node.network.port_restrictions import PortRestrictions
from node.services.deploys.reach import Reach
from node.services.operations import ServiceOperations
from orca.errors import ConflictError, NodeUnreachableError
from orca.model.deploys.requests import RollbackRequest
from orca.model.projects.views import ProjectRollbackRequest
from orca.model.spec.service import PortSpec
from tests.support.node.restores import ANN, RestoreWorld
from tests.unit.node.network.test_port_access import MANUAL, host
from tests.unit.node.services.restores.test_restores import deploy, web

SPEC = replace(web("1"), ports=(PortSpec(port=7000, host_port=7002),), relayed_ports=(7002,))
IN_DOCKER = f"-A DOCKER-USER {MANUAL}"
IN_INPUT = f"-A INPUT {MANUAL}"


class Cluster:
    def __init__(self, path):
        self.path = path
        self.state = ClusterState(
            nodes={}, services={SPEC.id: SimpleNamespace(id=SPEC.id, spec=SPEC)}, updates={}, schema=6, revision=1
        )
        self.observed = WatchedObservedTable()
        self.rules = {}
        self.running = {}
        self.calls = self.readings = 0

    def start(self, name, *rules):
        self.state.nodes.setdefault(name, SimpleNamespace(name=name, schema=6, is_witness=False))
        self.observed.nodes[name] = None
        self.rules[name] = rules
        (self.path / name).mkdir(exist_ok=True)
        mesh = SimpleNamespace(node=name)
        self.running[name] = PortRestrictions(mesh, lambda: self.state, self.observed, self.path / name, self.read)
        return self.running[name]

    def stop(self, name):
        del self.running[name], self.observed.nodes[name]

    async def read(self, name, _version):
        self.readings += 1
        return host(name, *self.rules[name])

    async def exchange(self, mesh, node, _purpose, request, _timeout_s):
        self.calls += 1
        if node not in self.running:
            raise NodeUnreachableError(node)
        server = self.running[node].rpc
        return msgspec.msgpack.encode(await server.handle(mesh.node, server.read_request(request, mesh.node)))

    async def answers(self):
        for node in self.running.values():
            await node.refresh()
        return {name: node.may_open(7002, 4) for name, node in self.running.items()}


@pytest.fixture
def cluster(tmp_path, monkeypatch):
    made = Cluster(tmp_path)
    monkeypatch.setattr(rpc, "exchange", made.exchange)
    return made


async def restrict(cluster):
    cluster.start("n1", IN_DOCKER, IN_INPUT)
    cluster.start("n2", IN_INPUT)
    assert await cluster.answers() == {"n1": True, "n2": True}


async def test_node_that_loses_the_rule_closes_the_port_until_the_restriction_ends(cluster):
    await restrict(cluster)
    cluster.rules["n2"] = ()
    assert await cluster.answers() == {"n1": True, "n2": False}
    [limit] = await cluster.running["n2"].diagnose()
    assert "DOCKER-USER on n1" in limit.problem

    cluster.rules["n1"] = ()
    assert await cluster.answers() == {"n1": True, "n2": True}
    assert await cluster.running["n2"].diagnose() == []


async def test_restriction_outlasts_its_node_and_a_restart_for_as_long_as_the_port_is_served(cluster):
    await restrict(cluster)
    cluster.stop("n1")
    cluster.start("n2", IN_INPUT)
    assert await cluster.answers() == {"n2": True}

    cluster.start("n3")
    assert await cluster.answers() == {"n2": True, "n3": False}
    del cluster.state.nodes["n1"]
    assert await cluster.answers() == {"n2": True, "n3": False}

    record = cluster.state.services.pop(SPEC.id)
    await cluster.answers()
    cluster.state.services[SPEC.id] = record
    assert await cluster.answers() == {"n2": True, "n3": True}


async def test_new_node_opens_nothing_before_it_has_heard_from_another(cluster):
    await restrict(cluster)
    cluster.stop("n1")
    cluster.stop("n2")
    cluster.start("n3")
    assert await cluster.answers() == {"n3": None}


async def test_idle_nodes_do_not_talk_and_without_ports_read_nothing(cluster):
    await restrict(cluster)
    await cluster.answers()
    cluster.calls = 0
    await cluster.answers()
    cluster.readings = 0
    cluster.state.services.clear()
    await cluster.answers()
    assert (cluster.calls, cluster.readings) == (0, 0)


async def test_failure_to_listen_is_reported_until_it_ends(cluster):
    node = cluster.start("n1")
    node.set_listen_failure(7002, "another program has it")
    assert [limit.problem for limit in await node.diagnose()] == [
        "published port 7002 is closed: another program has it"
    ]
    node.set_listen_failure(7002, "")
    assert await node.diagnose() == []


async def test_failure_of_the_gate_has_its_own_fix_and_leaves_a_port_in_use_reported(cluster):
    node = cluster.start("n1")
    await node.diagnose()
    node.set_gate_failure([7002], "the gate does not respond")
    (limit,) = await node.diagnose()
    assert limit.problem == "published port 7002 is closed: the gate does not respond"
    assert "ss -ltnp" not in repr(limit)

    node.set_listen_failure(7002, "another program has it")
    node.set_gate_failure([7002], "")
    (limit,) = await node.diagnose()
    assert "ss -ltnp" in repr(limit)


@pytest.mark.parametrize("way_back", ["service rollback", "project rollback", "restore"])
async def test_return_to_a_revision_is_refused_if_it_would_open_a_port(cluster, way_back):
    world = RestoreWorld.running(SPEC)
    deploy(world, web("2"))
    for node, record in world.state.nodes.items():
        check = cluster.start(node).check
        cluster.rules[record.name] = (IN_DOCKER,)
    cluster.state = world.state
    revision = world.state.revision

    reader = SimpleNamespace(catch_up=trio.lowlevel.checkpoint)
    services = ServiceOperations(
        world, world.proposer, reader, deploys=None, storage=None, reach=Reach(None), check_ports=check, sources=None
    )
    world.operations = dataclasses.replace(world.operations, check_ports=check)
    ways_back = {
        "service rollback": lambda: services.rollback(SPEC.id, RollbackRequest(), by=ANN),
        "project rollback": lambda: services.rollback_project("shop", ProjectRollbackRequest(), by=ANN),
        "restore": lambda: world.begin(before_release=0),
    }
    with pytest.raises(ConflictError, match="from port 7002 of shop/web"):
        await ways_back[way_back]()
    assert world.state.revision == revision


async def test_ban_on_one_node_is_enforced_on_all_and_closes_no_port(cluster):
    bans = ("198.51.100.7/32", "198.51.100.8/32", "240.0.0.0/4")
    cluster.start("n1", *(f"-A DOCKER-USER -s {source} -j REJECT" for source in bans))
    other = cluster.start("n2")
    assert await cluster.answers() == {"n1": True, "n2": True}
    assert await other.diagnose() == []

    clients = [*(f"198.51.100.{last}" for last in range(6, 10)), "255.255.255.255", "fd00::1"]
    assert [client in other.banned(7002, 4) for client in clients] == [False, True, True, False, True, False]
