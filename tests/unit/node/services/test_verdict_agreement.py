"""`orca status` and `orca doctor --if-lost` agree, on generated layouts."""

import random
import re

import pytest
from msgspec.structs import replace

from consensus.state.commands import CordonNode
from node.services.node_loss import report
from orca.model.failover.protection import GapKind
from orca.model.failover.settings import FailoverSpec
from orca.model.postgres import Priority
from orca.model.spec.service import PlacementSpec, Resources, ServiceMode
from tests.support.consensus.scheduler.failover_world import app
from tests.support.consensus.scheduler.layouts import cluster, deploy, doctor, service, status, staying_down

GIB = 2**30
SEEDS = 40
OUTAGES = {GapKind.STANDBY, GapKind.PLACEMENT, GapKind.SPARE_NODE, GapKind.HOST_TIE, GapKind.DEPENDENCY}
LAYOUTS = (
    ("a b c", "abc", ""),
    ("a b c", "abc", ""),
    ("a b c d", "abc", ""),
    ("a b c d e", "abcde", ""),
    ("a b cd", "abc", ""),
    ("ad b c", "abd", ""),
    ("a b w", "abw", "w"),
    ("aw b", "abw", "w"),
)


def random_limits(rng, names):
    limits = {"resources": Resources(memory_bytes=rng.choice([None, None, None, GIB, 5 * GIB]))}
    if rng.random() < 0.25:
        allowed = ", ".join(rng.sample(names, rng.choice([1, 2, 2])))
        limits["placement"] = PlacementSpec(constraints=(f"name in ({allowed})",))
    return limits


def random_setting(rng):
    return FailoverSpec(standbys=rng.choice([1, 2, 2]), prefer=rng.choice([*Priority, Priority.DURABILITY]))


def random_world(rng):
    """Return a cluster in which every service has started, and in which a node may have a fault since."""
    while True:
        world = cluster(*rng.choice(LAYOUTS))
        names = [node.name for node in world.nodes if not node.is_witness]
        store = rng.choice([{}, {"volume": ""}, {"failover": random_setting(rng)}])
        shape = rng.choice([{}, {"replicas": 2}, {"mode": ServiceMode.GLOBAL}])
        setting = random_setting(rng)
        env = rng.choice([{}, {"STORE_HOST": "store"}, {"API_HOST": "api"}])
        specs = (
            service("shared/store", "net", **store, **random_limits(rng, names)),
            service("middle/api", "net", volume="", env={"STORE_HOST": "store"}),
            service("shop/db", failover=setting, **random_limits(rng, names)),
            service("shop/worker", "net", volume="", failover=setting, env=env, **shape, **random_limits(rng, names)),
        )
        deploy(world, *specs)
        if all(world.copies(spec.id) for spec in specs) and "shop" in world.state.failover:
            add_fault(world, rng.choice(names), rng.choice(["", "", "refuses", "refuses", "cordon", "empty", "down"]))
            return world


def add_fault(world, name, fault):
    if fault == "refuses":
        world.nodes = tuple(replace(node, accepts_work=False) if node.name == name else node for node in world.nodes)
    elif fault == "cordon":
        world.order(CordonNode, node=f"n-{name}")
    elif fault == "empty" and f"n-{name}" != world.group.owner:
        world.faults[name] = {"has_data": False}
        world.report_pools()
    elif fault == "down":
        world.lose(name)
        world.run(8)


def check_agreement(world):
    gaps = status(world).gaps
    losses = doctor(world)
    kinds = {gap.kind for gap in gaps}
    assert (GapKind.QUORUM in kinds) == any(not loss.keeps_quorum for loss in losses.values()), "the quorums differ"

    down = {name: staying_down(loss) for name, loss in losses.items()}
    if any(down.values()):
        assert kinds & {*OUTAGES, GapKind.QUORUM, GapKind.CAPACITY}, f"status misses an outage: {down}"
    if kinds & OUTAGES:
        assert any(down.values()), f"doctor misses an outage: {gaps}"
    for gap in gaps:
        if named := re.match(r"(\w+) .*would stay down without (\w+)", gap.problem):
            assert f"shop/{named[1]}" in down[named[2]], f"doctor misses an outage: {gap}"


@pytest.mark.medium
@pytest.mark.parametrize("seed", range(SEEDS))
def test_status_and_doctor_name_the_same_outages(seed):
    check_agreement(random_world(random.Random(seed)))


def test_property_notices_a_doctor_that_tries_only_one_standby(monkeypatch):
    monkeypatch.setattr(report, "possible_winners", lambda *_: range(1))
    with pytest.raises(AssertionError, match="doctor misses an outage"):
        list(map(test_status_and_doctor_name_the_same_outages, range(SEEDS)))


@pytest.mark.parametrize("refusing", "bc")
def test_doctor_promises_no_takeover_that_one_of_the_standbys_would_fail(refusing):
    world = deploy(cluster(), app())
    add_fault(world, refusing, "refuses")
    assert status(world).label == "not protected"

    (impact,) = (impact for impact in doctor(world)["a"].impacts if impact.stays_down)
    assert f"its volumes may end up on {refusing}, where it cannot run" in impact.message


def test_doctor_counts_on_no_replica_that_a_takeover_stops_for_good():
    world = deploy(cluster(), app(), app("worker", volume="", placement=PlacementSpec(constraints=("name in (b)",))))
    add_fault(world, "b", "refuses")
    assert "shop/worker" in staying_down(doctor(world)[world.view().owner_name])
    check_agreement(world)
