"""Plan invariants on generated clusters."""

import random
from typing import Any

import msgspec
from hypothesis import given, settings
from hypothesis import strategies as st

from consensus.scheduler.observed_state import ObservedState
from consensus.scheduler.placement.capacity import build_node_table
from consensus.scheduler.placement.feasible import AllowedNodes, check_node, check_static_fit
from consensus.scheduler.placement.node_snapshot import snapshot_nodes
from consensus.scheduler.placement.rank import choose_nodes
from consensus.scheduler.planner import make_plan
from consensus.state.cluster import ClusterState
from consensus.state.commands import CommitPlan
from consensus.state.commands.base import SCHEMA
from consensus.state.records.nodes import DrainRecord, NodeRecord
from consensus.state.tables.allocations import AllocationTable
from orca.model.ids import AllocationId, NodeId, ServiceId, ServiceName
from orca.model.nodes.facts import NodeAvailability, NodeFacts
from orca.model.replicas.allocation import DesiredStatus
from orca.model.spec.gpu import GpuRequest
from orca.model.spec.service import PlacementSpec, PlacementStrategy, PortSpec, Preference, Resources, ServiceSpec
from orca.model.units import Bytes, MilliCpu, WallMs
from tests.support.consensus.desired_state import Cluster, CountingIds, make_spec
from tests.support.consensus.scheduler.fake_world import World, gpus, make_node
from tests.support.example_counts import examples

LABELS = st.dictionaries(st.sampled_from(["zone", "disk"]), st.sampled_from(["a", "b", "2", "10"]))
EXPRESSIONS = st.sampled_from(["disk == a", "disk != a", "zone in (a, b)", "!disk", "zone", "disk >= 3", "name ~ n1*"])
NAMES = st.sampled_from(["web", "api", "db"])
PLACEMENTS = st.builds(
    PlacementSpec,
    constraints=st.lists(EXPRESSIONS, max_size=2).map(tuple),
    prefer=st.lists(st.builds(Preference, match=EXPRESSIONS, weight=st.sampled_from([-9, 5, 50])), max_size=2).map(
        tuple
    ),
    spread=st.sampled_from([None, None, "zone"]),
    strategy=st.sampled_from(PlacementStrategy),
    copies_per_node_max=st.sampled_from([None, None, 1, 2]),
    apart_from=st.sampled_from([(), (), (ServiceName("db"),)]),
)


@st.composite
def specs(draw: st.DrawFn, name: str) -> ServiceSpec:
    resources = Resources(
        cpu_milli=MilliCpu(draw(st.sampled_from([100, 700, 1500]))),
        memory_bytes=draw(st.sampled_from([None, Bytes(2**20), Bytes(2**32)])),
        gpu=draw(st.sampled_from([None, None, GpuRequest(), GpuRequest(count=2), GpuRequest(model="a100")])),
    )
    ports = draw(st.sampled_from([(), (), (PortSpec(port=80, host_port=80),)]))
    fields: dict[str, Any] = {"ports": ports, "placement": draw(PLACEMENTS), "replicas": draw(st.integers(0, 5))}
    image = draw(st.sampled_from(["web:1", "web:2"]))
    return make_spec(name, image=image, resources=resources, **fields)


@st.composite
def nodes(draw: st.DrawFn) -> tuple[NodeFacts, ...]:
    count = draw(st.integers(1, 6))
    return tuple(
        make_node(
            f"n{number}",
            cpu=draw(st.sampled_from([0, 1000, 2000, 8000])),
            labels=draw(LABELS),
            accepts_work=draw(st.sampled_from([True, True, True, False])),
            gpus=draw(st.sampled_from([(), gpus(number, "T4"), gpus(number, "A100", "T4", "A100")])),
        )
        for number in range(count)
    )


def admit(state: ClusterState, facts: tuple[NodeFacts, ...], draw: random.Random) -> None:
    """Some nodes are cordoned or drained, some have labels of their own."""
    for one in facts:
        kind = draw.choice([NodeAvailability.ACTIVE, NodeAvailability.ACTIVE, *NodeAvailability])
        drain = None if kind is NodeAvailability.ACTIVE else DrainRecord(since_ms=WallMs(1), actor="ann")
        labels = draw.choice([{}, {}, {"disk": "a"}])
        state.nodes[one.id] = NodeRecord(
            id=one.id,
            name=one.name,
            admitted_at_ms=WallMs(1),
            availability=kind,
            drain=drain,
            labels=labels,
            schema=SCHEMA,
        )


@settings(max_examples=examples(60), deadline=None)
@given(st.data(), nodes(), st.integers(0, 2**32))
def test_placement_stops_short_only_when_no_node_can_take_another_replica(
    data: st.DataObject, facts: tuple[NodeFacts, ...], seed: int
) -> None:
    cluster, rng = Cluster(), random.Random(seed)
    admit(cluster.state, facts, rng)
    observed = ObservedState(nodes={one.id: one for one in facts})
    fleet = build_node_table(cluster.state, observed)
    for name in ("db", "web", "api", "web"):
        spec = data.draw(specs(name))
        bounds = data.draw(
            st.sampled_from([None, AllowedNodes(frozenset({NodeId("n-n0"), NodeId("n-n1")}), "has no data")])
        )
        number = data.draw(st.integers(0, 9))
        chosen = choose_nodes(spec, fleet, number, bounds)
        if len(chosen) < number:
            refused = [check_node(spec, site, fleet.usage(site.id), bounds) for site in fleet.sites]
            assert all(refused), "a node could have taken one more"


@settings(max_examples=examples(40), deadline=None)
@given(st.data(), nodes(), st.integers(0, 2**32))
def test_plan_never_overcommits_or_violates_constraints(
    data: st.DataObject, facts: tuple[NodeFacts, ...], seed: int
) -> None:
    world = World(nodes=facts)  # looks after capacity, ports and slots at each plan
    admit(world.state, facts, random.Random(seed))
    for name in ("db", "web", "api"):
        world.put(data.draw(specs(name)))
        world.think()
    for _ in range(3):
        world.think()
        world.obey()
    for site in snapshot_nodes({one.id: one for one in facts}, world.state.nodes):
        for one in world.state.allocation_table.of_node(site.id).values():
            spec = world.state.spec_of(one)
            assert check_static_fit(spec, site) is None
            most = spec.placement.copies_per_node_max
            own = world.fleet().usage(site.id).replicas_by_service[spec.id]
            assert most is None or own <= most


@settings(max_examples=examples(40), deadline=None)
@given(st.data(), nodes(), st.integers(0, 2**32))
def test_plan_is_independent_of_input_order(data: st.DataObject, facts: tuple[NodeFacts, ...], seed: int) -> None:
    world, rng = World(nodes=facts), random.Random(seed)
    admit(world.state, facts, rng)
    for name in ("db", "web", "api"):
        world.put(data.draw(specs(name)))
    world.think()
    world.obey()
    world.put(data.draw(specs("web")))

    def shuffled(table: dict[Any, Any]) -> dict[Any, Any]:
        items = list(table.items())
        rng.shuffle(items)
        return dict(items)

    state = msgspec.structs.replace(
        world.state,
        services=shuffled(world.state.services),
        nodes=shuffled(world.state.nodes),
        allocations=AllocationTable(shuffled(world.state.allocations)),
    )
    observed = ObservedState(nodes=shuffled(world.observed.nodes), statuses=shuffled(world.statuses))
    now = WallMs(world.at_ms)
    assert make_plan(state, observed, now, CountingIds()) == make_plan(world.state, world.observed, now, CountingIds())


def roomy(name: str, labels: dict[str, str]) -> NodeFacts:
    """A node with room for all that is drawn here."""
    return make_node(name, cpu=64_000, memory=2**40, labels=labels, gpus=gpus(name, *["A100"] * 8))


def at_rest(data: st.DataObject, facts: tuple[NodeFacts, ...]) -> World:
    """Three drawn services on `facts` and one large node, as far as they fit."""
    world = World(nodes=(*facts, roomy("large", data.draw(LABELS))))
    for one in world.nodes:
        world.state.nodes[one.id] = NodeRecord(id=one.id, name=one.name, admitted_at_ms=WallMs(1), schema=SCHEMA)
    for name in ("db", "web", "api"):
        world.put(data.draw(specs(name)))
        world.settle()
    return world


def running(world: World) -> dict[AllocationId, tuple[ServiceId, NodeId]]:
    """The replicas that are to run on the nodes that are there."""
    there = {node.id for node in world.nodes}
    wanted = (one for one in world.state.allocations.values() if one.desired is DesiredStatus.RUNNING)
    return {one.id: (one.service, one.node) for one in wanted if one.node in there}


def missing(world: World, service: ServiceId) -> int:
    """How many replicas it has too few; asserts that no node could take one of them, and that none is too many."""
    record, fleet = world.state.services[service], world.fleet()
    count = record.replicas - sum(of == service for of, _ in running(world).values())
    assert count >= 0
    assert not count or all(check_node(record.spec, site, fleet.usage(site.id), None) for site in fleet.sites)
    return count


@settings(max_examples=examples(30), deadline=None)
@given(st.data(), nodes(), LABELS)
def test_node_that_joins_moves_nothing(
    data: st.DataObject, facts: tuple[NodeFacts, ...], labels: dict[str, str]
) -> None:
    world = at_rest(data, facts)
    before, waiting = running(world), sum(missing(world, service) for service in world.state.services)
    world.nodes += (roomy("new", labels),)
    world.settle()
    assert before.items() <= running(world).items()
    assert len(running(world)) - len(before) <= waiting


@settings(max_examples=examples(30), deadline=None)
@given(st.data(), nodes())
def test_loss_of_a_node_moves_its_replicas_and_no_others(data: st.DataObject, facts: tuple[NodeFacts, ...]) -> None:
    world = at_rest(data, facts)
    lost = data.draw(st.sampled_from([node for _, node in running(world).values()] or [facts[0].id]))
    world.nodes = tuple(node for node in world.nodes if node.id != lost)
    world.departed = {lost: WallMs(world.at_ms)}
    others = running(world)
    world.settle()
    assert others.items() <= running(world).items()
    for service in world.state.services:
        missing(world, service)


@settings(max_examples=examples(30), deadline=None)
@given(st.data(), nodes(), st.integers(0, 8))
def test_scaling_by_n_changes_exactly_n_replicas(
    data: st.DataObject, facts: tuple[NodeFacts, ...], replicas: int
) -> None:
    """As far as there is room for them; and what waited for room may take what becomes free."""
    world, web = at_rest(data, facts), ServiceId("default/web")
    before = running(world)
    world.scale(web, replicas)
    world.settle()
    after = running(world)
    by = replicas - missing(world, web) - sum(service == web for service, _ in before.values())
    assert [service for _, (service, _) in before.items() - after.items()] == [web] * max(0, -by)
    assert sum(service == web for _, (service, _) in after.items() - before.items()) == max(0, by)


def test_stale_plan_is_rejected_as_a_whole() -> None:
    world = World()
    world.put(make_spec(replicas=2))
    plan = make_plan(world.state, world.observed, WallMs(world.at_ms), CountingIds()).command
    assert isinstance(plan, CommitPlan)
    world.scale("default/web", 1)
    outcome = world.apply(plan)
    assert outcome.error == "conflict"
    assert "stale plan" in outcome.message
    assert not world.state.allocations_of(ServiceId("default/web"))


def test_spread_balances_zones_then_nodes_and_packing_fills_one_node_first() -> None:
    zones = {"a": "x", "b": "x", "c": "y", "d": "y"}
    facts = tuple(make_node(name, labels={"zone": zone}) for name, zone in zones.items())
    state, observed = ClusterState(), ObservedState(nodes={one.id: one for one in facts})
    fleet = build_node_table(state, observed)
    spread = make_spec(placement=PlacementSpec(spread="zone"), resources=Resources(cpu_milli=MilliCpu(1000)))
    assert choose_nodes(spread, fleet, 5) == ["n-a", "n-c", "n-b", "n-d", "n-a"]
    fleet.refresh(state, observed)
    packed = make_spec(
        placement=PlacementSpec(strategy=PlacementStrategy.BIN_PACK),
        resources=Resources(cpu_milli=MilliCpu(2000)),
    )
    assert choose_nodes(packed, fleet, 5) == ["n-a", "n-a", "n-b", "n-b", "n-c"]
