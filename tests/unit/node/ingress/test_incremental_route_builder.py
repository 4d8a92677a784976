"""The incrementally built route table equals a full rebuild at every step."""

import random
from collections.abc import Callable

import pytest
from msgspec.structs import replace

from consensus.state.records.failover import FailoverGroup
from consensus.state.records.volume_transfers import VolumeRef
from node.core.state.observed_state import ObservedTable
from node.ingress.incremental_route_builder import RouteCache
from node.proxy.routing.route_table import RouteTable, build_route_table
from orca.model.failover.settings import FailoverSpec
from orca.model.ids import NodeId, ProjectName
from orca.model.replicas.allocation import Endpoint, Phase
from orca.model.spec.service import PortSpec, RouteSpec, ServiceSpec
from tests.support.consensus.desired_state import make_spec
from tests.support.consensus.scheduler.fake_world import World, make_node
from tests.support.node.routes import routed_services

OWN = NodeId("n-a")
ENDPOINTS = (Endpoint(port=80, host="10.0.0.2", host_port=8080),)


def spec(name: str, image: int = 1) -> ServiceSpec:
    routes = (RouteSpec(domain=f"{name}.example"),)
    return make_spec(name, f"web:{image}", replicas=2, routes=routes, ports=(PortSpec(port=80),))


class Node:
    """What a node knows, and the table that it last made."""

    def __init__(self) -> None:
        self.world = World(nodes=(make_node("a"), make_node("b")))
        self.observed = ObservedTable()
        for node in self.world.nodes:
            self.observed.put_node(node)
        self.routing = RouteCache(OWN)
        self.table: RouteTable | None = None
        self.made = 0

    def look(self) -> None:
        """Make it again if it has to be, and compare it with one that remembers nothing."""
        for status in self.world.statuses.values():
            self.observed.put_status(status)
        for gone in [one for one in self.observed.statuses if one not in self.world.statuses]:
            self.observed.drop_status(gone)
        table = self.routing.changed(self.world.state, self.observed)
        if table is not None:
            self.table, self.made = table, self.made + 1
        whole = build_route_table(
            routed_services(self.world.state, self.observed.statuses, OWN, self.observed.nodes), self.observed.changes
        )
        assert self.table is not None
        assert self.table.routes() == whole.routes()

    def make_ready(self) -> None:
        for one in list(self.world.state.allocations):
            self.world.report(one, Phase.RUNNING, is_ready=True, endpoints=ENDPOINTS)


def test_change_that_affects_no_route_builds_no_table() -> None:
    node = Node()
    node.world.put(spec("web"), spec("api"))
    node.world.think_all()
    node.look()
    for one in list(node.world.state.allocations):
        node.world.report(one, Phase.PREPARING)
    node.look()
    assert node.made == 1, "nobody can be sent there yet"
    node.make_ready()
    node.look()
    node.look()
    assert node.made == 2


def test_silent_node_and_removed_service_change_the_table() -> None:
    node = Node()
    node.world.put(spec("web"), spec("api"))
    node.world.think_all()
    node.make_ready()
    node.look()
    node.observed.drop_node(NodeId("n-b"))
    node.look()
    node.observed.put_node(make_node("b"))
    node.look()
    node.world.remove("default/api")
    node.look()
    assert node.made == 4
    assert node.table is not None
    assert [route.service for route in node.table.routes()] == ["default/web"]


def test_hold_follows_the_epoch_although_the_service_is_unchanged() -> None:
    node, project = Node(), ProjectName("default")
    node.world.put(spec("web"), spec("api"))
    node.world.think_all()
    node.make_ready()
    state = node.world.state
    web = next(record for record in state.services.values() if record.spec.name == "web")
    revision = replace(web.current, spec=replace(web.spec, failover=FailoverSpec()))
    state.services[web.id] = replace(web, revisions=(revision,))

    def epochs() -> list[int | None]:
        node.look()
        assert node.table is not None
        return [None if route.hold is None else route.hold.epoch for route in node.table.routes()]

    assert epochs() == [None, None]
    group = FailoverGroup(id="g", project=project, settings=FailoverSpec(), members=(OWN,), owner=OWN)
    for epoch in (1, 2):
        state.failover[project] = replace(group, epoch=epoch, volumes=(VolumeRef(id="default/data"),))
        assert epochs() == [None, epoch], "only web has failover"
        assert node.table.by_id[web.id].hold.service == web.id
    del state.failover[project]
    assert epochs() == [None, None]


@pytest.mark.parametrize("seed", range(10))
def test_incremental_table_equals_a_full_rebuild(seed: int) -> None:
    node, rng = Node(), random.Random(seed)
    world = node.world
    world.put(spec("web"), spec("api"))
    steps: list[Callable[[], object]] = [
        world.think,
        world.obey,
        node.make_ready,
        lambda: world.put(spec("web", rng.randrange(3))),
        lambda: world.put(spec("api", rng.randrange(3))),
        lambda: world.scale("default/web", rng.randrange(4)),
        lambda: world.stop("default/api"),
        lambda: world.start("default/api"),
    ]
    for _ in range(60):
        rng.choice(steps)()
        world.at_ms += 700
        node.look()


def test_status_rebuilds_only_its_own_service(monkeypatch) -> None:
    node = Node()
    node.world.put(spec("web"), spec("api"))
    node.world.think_all()
    node.look()
    rebuilt = []
    monkeypatch.setattr(node.routing, "_rebuild", lambda _state, service, _observed: bool(rebuilt.append(service)))

    node.world.report(node.world.copies()[0].id, Phase.PREPARING)
    node.look()

    assert rebuilt == ["default/web"]
