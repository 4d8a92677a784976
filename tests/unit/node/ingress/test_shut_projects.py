"""While an update has shut a project, its routes and ports stay, and lead to no replica."""

from types import SimpleNamespace

import pytest
import trio

from consensus.state.records.restores import FormerService
from node.ingress.gate.messages import Service
from node.ingress.gate.table_builder import build_table
from node.ingress.setup import Ingress
from node.proxy.routing.request_queue import QueueDeadline
from orca.errors import NodeUnreachableError
from orca.model.spec.ingress import IngressSpec, RelayedPort
from orca.model.spec.service import PortSpec, RouteSpec
from orca.model.updates.progress import UpdatePhase
from tests.support.consensus.desired_state import make_spec
from tests.support.consensus.update_records import put_update
from tests.unit.node.ingress.test_incremental_route_builder import OWN, Node

WEB = "default/web"


@pytest.fixture
def node():
    node = Node()
    node.world.state.schema = 6
    node.world.put(
        make_spec(
            routes=(RouteSpec(domain="web.example"),),
            ports=(PortSpec(port=80, host_port=8080),),
            relayed_ports=(8080,),
            ingress=IngressSpec(tcp=(RelayedPort(listen=7000, port=80),)),
        )
    )
    node.world.think_all()
    node.make_ready()
    node.look()
    assert node.table.targets()
    put_update(node.world.state, "default", UpdatePhase.APPLYING)
    return node


def tables(node):
    node.table = node.routing.changed(node.world.state, node.observed) or node.table
    return node.table, build_table(node.world.state, node.observed, OWN, lambda _: ("10.0.0.2",))


def assert_clients_wait(node):
    routes, gate = tables(node)
    assert not routes.targets()
    assert routes.find("web.example", "/").queue_timeout_s == routes.relays.ports[7000].queue_timeout_s == 300
    assert gate.services[gate.ports[8080].service] == Service(wait_s=300)


def test_ready_replicas_get_clients_only_after_the_opening(node):
    assert_clients_wait(node)

    put_update(node.world.state, "default", UpdatePhase.DONE)
    routes, gate = tables(node)
    assert routes.find("web.example", "/").targets
    assert gate.services[WEB].replicas


@pytest.mark.parametrize("change", [lambda world: world.stop(WEB), lambda world: world.put(make_spec(image="web:2"))])
def test_clients_wait_for_a_service_that_is_stopped_or_loses_its_routes(node, change):
    update = node.world.state.updates.pop("default")
    change(node.world)
    node.world.state.updates["default"] = update
    assert_clients_wait(node)


def test_clients_of_a_removed_service_wait_until_the_opening(node):
    state = node.world.state
    revisions = state.services[WEB].revisions
    del state.services[WEB]
    state.former_services["default"] = (
        FormerService(id=WEB, created_at_ms=0, removed_at_ms=0, kept_until_ms=1, revisions=revisions),
    )
    assert_clients_wait(node)

    put_update(state, "default", UpdatePhase.DONE)
    routes, gate = tables(node)
    assert not routes.routes()
    assert not gate.ports


async def test_wait_begins_again_only_under_another_timeout(autojump_clock):
    deadline = QueueDeadline()
    assert deadline.after(300) == 300
    await trio.sleep(100)
    assert deadline.after(300) == 300
    assert deadline.after(10) == 110


async def test_every_node_but_a_witness_must_confirm_and_may_need_a_second_request(node, autojump_clock):
    state = node.world.state
    names = (OWN, "slow", "dead", "witness")
    state.nodes = {name: SimpleNamespace(name=name, is_witness=name == "witness") for name in names}
    drained = []

    async def confirm(nodes, _replicas, _timeout_s):
        return {} if nodes == ["slow"] and trio.current_time() else dict.fromkeys(nodes, "no route")

    async def drain(replica, _timeout_s):
        drained.append(replica)

    ingress = SimpleNamespace(
        _cluster=SimpleNamespace(replica=node.world),
        _context=SimpleNamespace(identity=SimpleNamespace(node=OWN)),
        _update_proxy=trio.lowlevel.checkpoint,
        _drain_local=drain,
        cluster_drain=SimpleNamespace(confirm=confirm),
    )
    with pytest.raises(NodeUnreachableError, match=r"wait: dead \(no route\)$"):
        await Ingress.confirm_shut(ingress, "default")
    assert drained == list(state.allocations)

    del state.nodes["dead"]
    await Ingress.confirm_shut(ingress, "default")
