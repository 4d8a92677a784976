"""The verdict against the scheduler itself, on random clusters and projects.

A project that is called protected survives the loss of each node. One that is not becomes so by the named fixes. The
check does not use the forecast: it takes a node from the fake cluster, and lets time pass.
"""

import copy
import random

import pytest
import trio
from msgspec.structs import replace

from consensus.scheduler import forecast
from consensus.scheduler.failover import controller, protection
from consensus.scheduler.failover.status import failover_views
from consensus.state.commands import AdmitNode, CordonNode
from consensus.state.commands.base import SCHEMA
from consensus.verdict.loss import Loss
from orca.model.failover.protection import GapKind
from orca.model.failover.settings import FailoverSpec
from orca.model.replicas.allocation import DesiredStatus
from orca.model.spec.service import PlacementSpec, Resources
from tests.support.consensus.scheduler.failover_world import FailoverWorld, app
from tests.support.consensus.scheduler.fake_world import make_node

GIB = 2**30
SEEDS = 40


def random_node(rng, name):
    node = make_node(name, memory=rng.choice([2, 8, 8, 8]) * GIB, labels={"disk": rng.choice(["ssd", "ssd", "hdd"])})
    if rng.random() < 0.2:
        node = replace(node, architecture="aarch64")
    if rng.random() < 0.05:
        node = replace(node, unready={"shop": "db: no such image"})
    return node


def random_service(rng, name, **fields):
    limits = [PlacementSpec(labels={"disk": "ssd"}), PlacementSpec(architecture="amd64")]
    placement = rng.choice(limits) if rng.random() < 0.3 else PlacementSpec()
    resources = Resources(memory_bytes=rng.choice([None, None, GIB, 3 * GIB, 5 * GIB]))
    return replace(app(name, **fields), placement=placement, resources=resources)


def random_world(rng, has_witness):
    """Return a cluster in which every service of the project `shop` runs."""
    while True:
        nodes = [random_node(rng, name) for name in "abcde"[: rng.choice([2, 3, 3, 3, 4, 5])]]
        world = FailoverWorld.empty(nodes, SCHEMA)
        elect(world, rng.sample(nodes, 3 if len(nodes) > 2 and rng.random() < 0.85 else 1))
        if rng.random() < 0.3:
            world.order(CordonNode, node=rng.choice(nodes).id)

        setting = FailoverSpec(standbys=rng.choice([1, 2, 2]))
        if has_witness:
            world.set_witness(nodes[-1].name)
            setting = replace(setting, is_strict=rng.random() < 0.3)
        database = random_service(rng, "db", image=rng.choice(["mariadb", "mariadb", "postgres"]), failover=setting)
        worker = random_service(rng, "worker", volume="", replicas=rng.choice([1, 1, 2]), failover=setting)
        neighbour = random_service(rng, "web", **rng.choice([{}, {"volume": "", "failover": None}]))
        for specs in ((database, worker), (replace(neighbour, project="other"),)):
            world.put(*specs)
            wait(world, 1, 15)

        if rng.random() < 0.15:  # a node fails in a way that leaves its copies in place
            change_node(world, rng.choice(nodes).id, accepts_work=False)
        if "shop" in world.state.failover and all(hosts(world, spec.id) for spec in (database, worker)):
            return world


def wait(world, *pauses_s):
    world.run(0)
    for pause_s in pauses_s:
        world.at_ms += pause_s * 1000
        world.run(0)


def change_node(world, node_id, **changes):
    world.nodes = tuple(replace(node, **changes) if node.id == node_id else node for node in world.nodes)


def elect(world, voters):
    world.voters = tuple(node.id for node in voters)
    world.nodes = tuple(replace(node, voters=world.voters if node.id == voters[0].id else ()) for node in world.nodes)


def hosts(world, service):
    wanted = {replica.node for replica in world.copies(service) if replica.desired is DesiredStatus.RUNNING}
    return [node for node in world.nodes if node.id in wanted]


def gaps_of(world):
    (view,) = trio.run(world.verdicts.views, ["shop"])
    return view.protection.gaps


def add_suitable_node(world):
    machine = world.observed.nodes[world.group.owner].architecture
    for architecture in sorted({machine, "x86_64"}):
        node = make_node(f"new{len(world.nodes)}", memory=32 * GIB, labels={"disk": "ssd"})
        world.nodes += (replace(node, architecture=architecture),)
        world.apply(AdmitNode(node=node.id, name=node.name, at_ms=world.at_ms, schema=world.state.schema))


def apply_fix(world, gap):
    """Do what the gap tells a user to do."""
    database, worker = (world.state.services[name].spec for name in ("shop/db", "shop/worker"))
    refusing = [node for node in world.nodes if f"{node.name} is not accepting" in gap.problem]
    if refusing:
        change_node(world, refusing[0].id, accepts_work=True)
    elif gap.kind is GapKind.QUORUM and len(world.nodes) > 2:
        elect(world, world.nodes[:3])
    elif gap.kind is GapKind.UNREADY:
        change_node(world, f"n-{gap.fix.split()[-1]}", unready={})
    elif gap.kind is GapKind.ARCHITECTURE:
        platform = gap.fix.partition("linux/")[2].partition("`")[0]
        world.put(replace(database, placement=replace(database.placement, architecture=platform)))
    else:
        add_suitable_node(world)
        if "raise `failover.standbys`" in gap.fix:
            setting = replace(database.failover, standbys=database.failover.standbys + 1)
            world.put(replace(database, failover=setting), replace(worker, failover=setting))
    wait(world, 1, 15)


def check_loss(before, lost, newest):
    assert len(set(before.voters) - {lost.id}) * 2 > len(before.voters), "the quorum is lost"
    world = copy.copy(before)
    world.state, observed = forecast.copy_inputs(before.state, before.observed)
    world.statuses, world.departed, world.last_facts = observed.statuses, {}, {}
    world.newest = newest

    world.lose(lost.name)
    wait(world, 3, 2, 10, 30)

    assert all(hosts(world, service) for service in ("shop/db", "shop/worker")), "a service stays down"
    assert failover_views(world.situation(), ["shop"])[0].can_confirm, "no write is confirmed"
    assert not any(node.is_witness and node.id in world.group.members for node in world.nodes), "a witness has a copy"
    if lost.id == before.group.owner:
        check_new_owner(world, lost, before.group.synchronous)


def check_new_owner(world, former, standbys):
    database = world.state.services["shop/db"].spec
    (owner,) = hosts(world, database.id)
    assert not owner.unready, "the new owner lacks the image"
    assert database.source.image != "postgres" or owner.architecture == former.architecture, "Postgres is endangered"

    alike = [
        node
        for node in world.nodes
        if node.architecture == former.architecture and node.memory_bytes >= former.memory_bytes
    ]
    has_idle_twin = any(node.id in standbys and not world.fleet().usage(node.id).memory_bytes for node in alike)
    assert owner in alike or not has_idle_twin, "the new owner is unlike the former"


def check_seed(seed, has_witness=False):
    world = random_world(random.Random(seed), has_witness)
    fixed = []
    while gaps := gaps_of(world):
        assert len(fixed) < 8, f"the fixes do not help: {fixed}"
        fixed.append(gaps[0].text)
        apply_fix(world, gaps[0])

    for lost in world.nodes:
        for newest in world.group.standbys if lost.id == world.group.owner else [None]:
            check_loss(world, lost, newest)


@pytest.mark.medium
@pytest.mark.parametrize("seed", range(SEEDS))
def test_project_is_protected_after_the_named_fixes_and_then_survives_every_loss(seed):
    check_seed(seed)


@pytest.mark.medium
@pytest.mark.parametrize("seed", range(SEEDS // 2))
def test_the_same_holds_with_a_witness(seed):
    check_seed(seed, has_witness=True)


def count_members(situation, count_voters=protection._quorum_gaps):
    return count_voters(situation) if len(situation.state.nodes) < 3 else ()


def ignore_constraints(self, record, lacks_replica=Loss.lacks_replica):
    return lacks_replica(self, record) and not self.fits(replace(record.spec, placement=PlacementSpec()))


def take_any_node_for_a_spare(self, _group):
    return len(self.after.places.sites) > 1


FAULTS = {
    "counts members": (protection, "_quorum_gaps", count_members, "the quorum is lost", 2),
    "ignores constraints": (Loss, "lacks_replica", ignore_constraints, "stays down", 26),
    "any node is a spare": (Loss, "_has_standby", take_any_node_for_a_spare, "no write", 0),
    "ignores reports": (protection, "_readiness_gaps", lambda *_: (), "lacks the image", 22),
    "moves Postgres": (protection, "_architecture_gaps", lambda *_: (), "Postgres", 1),
    "any new owner": (controller, "second_choices", lambda *_: set(), "unlike", 36),
}
"""Where each fault is planted, the failure that it causes, and a seed that is known to show it."""


@pytest.mark.parametrize("fault", FAULTS)
def test_planted_fault_is_caught(monkeypatch, fault):
    place, name, faulty, failure, first_seed = FAULTS[fault]
    monkeypatch.setattr(place, name, faulty)

    with pytest.raises(AssertionError, match=failure):
        list(map(check_seed, range(first_seed, first_seed + 200)))
