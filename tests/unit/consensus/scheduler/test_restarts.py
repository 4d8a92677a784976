"""A restart, and a start after a stop, use the same containers: the same IDs on the same nodes."""

import random

import pytest
from msgspec.structs import replace

from consensus.scheduler.reconciliation.restarts import WITHDRAWAL_MS
from consensus.state.commands import CordonNode, DrainNode
from consensus.state.queries.kept_containers import kept_on_node
from node.ingress.route_builder import queue_timeout_s
from orca.model.replicas.allocation import DesiredStatus, Phase
from orca.model.services.views import RolloutState
from orca.model.spec.rollout import UpdateOrder
from orca.model.spec.service import ServiceMode
from tests.support.consensus.desired_state import make_spec
from tests.support.consensus.scheduler.fake_world import make_node
from tests.support.node.scheduling import Admitted

WEB = "default/web"


class ContainerWorld(Admitted):
    """Tracks which containers exist, as the nodes' reconcilers would."""

    def __post_init__(self):
        super().__post_init__()
        self.containers = {}
        self.created = 0

    def obey(self):
        has_changed = super().obey()
        for replica in self.state.allocations.values():
            if replica.desired is DesiredStatus.RUNNING and replica.id not in self.containers:
                self.containers[replica.id] = (replica.node, replica.slot)
                self.created += 1
        return has_changed

    def apply(self, command):
        outcome = super().apply(command)
        for name, (node, _) in list(getattr(self, "containers", {}).items()):
            replica = self.state.allocations.get(name)
            is_wanted = replica is not None and replica.desired is DesiredStatus.RUNNING
            if not is_wanted and name not in kept_on_node(self.state, node):
                del self.containers[name]
        return outcome


def running(spec=None, nodes="abc"):
    world = ContainerWorld(nodes=tuple(map(make_node, nodes)))
    world.put(spec or make_spec(replicas=1))
    world.settle()
    return world


def with_deploy(spec, **settings):
    return replace(spec, deploy=replace(spec.deploy, **settings))


def assert_completed(world):
    world.settle()
    assert world.state.services[WEB].rollout.state is RolloutState.COMPLETED
    assert world.state.services[WEB].kept == ()


SPECS = {
    "one replica": make_spec(replicas=1),
    "five replicas": make_spec(replicas=5),
    "stop-first": with_deploy(make_spec(replicas=2), order=UpdateOrder.STOP_FIRST),
    "no surge": with_deploy(make_spec(replicas=3), max_surge=0, max_unavailable=1),
    "global": make_spec(mode=ServiceMode.GLOBAL),
    "read-only": replace(make_spec(replicas=1), source=replace(make_spec().source, read_only=True)),
}


@pytest.mark.parametrize("spec", SPECS.values(), ids=SPECS)
@pytest.mark.parametrize("is_cordoned", [False, True])
def test_replicas_restart_one_at_a_time_in_their_containers(spec, is_cordoned):
    world = running(spec)
    containers = dict(world.containers)
    for node in world.nodes if is_cordoned else ():
        world.apply(CordonNode(node=node.id, **world._stamp()))

    world.restart_in_place(WEB)
    while world.think() or world.obey() or world.wait():
        assert world.serving(WEB) >= len(containers) - 1

    assert_completed(world)
    assert {replica.template for replica in world.copies()} == {world.state.services[WEB].current.template}
    assert (world.containers, world.created) == (containers, len(containers))


@pytest.mark.parametrize("spec", SPECS.values(), ids=SPECS)
@pytest.mark.parametrize("seed", range(8))
def test_no_series_of_stops_starts_and_restarts_creates_a_container(spec, seed):
    rng = random.Random(seed)
    world = running(spec)
    containers = dict(world.containers)
    for _ in range(60):
        world.at_ms += 1
        steps = (world.think, world.obey, world.mature)
        commands = (world.stop, world.start, world.restart_in_place)
        if rng.random() < 0.2:
            rng.choice(commands)(WEB)
        else:
            rng.choice(steps[:2] if world.state.services[WEB].kept else steps)()

    world.start(WEB)
    assert_completed(world)
    assert (world.containers, world.created) == (containers, len(containers))


@pytest.mark.parametrize("change", ["fresh restart", "deploy", "removal"])
def test_stopped_container_is_removed_where_compose_removes_it(change):
    world = running()
    (container,) = world.containers
    world.stop(WEB)
    world.settle()
    assert container in world.containers

    if change == "fresh restart":
        world.restart(WEB)
    elif change == "deploy":
        world.put(make_spec(replicas=1, image="web:2"))
    else:
        world.put(make_spec("other"), prune=("default",))
    world.settle()
    assert container not in world.containers


def test_stopped_container_on_a_drained_node_gets_a_successor_elsewhere():
    world = running()
    (first,) = world.copies()
    world.stop(WEB)
    world.settle()
    world.apply(DrainNode(node=first.node, **world._stamp()))
    world.start(WEB)
    assert_completed(world)
    ((name, (node, _)),) = world.containers.items()
    assert name != first.id
    assert node != first.node


def test_id_is_not_used_again_while_the_status_of_its_last_run_is_known():
    world = running()
    (first,) = world.copies()
    world.restart_in_place(WEB)
    world.think_all()
    world.report(first.id, Phase.STOPPED)
    world.think_all()
    assert world.copies() == []

    world.at_ms += WITHDRAWAL_MS
    world.think_all()
    (successor,) = world.copies()
    assert successor.node == first.node
    assert successor.id != first.id


def test_restart_that_crashes_leaves_the_other_replicas_running():
    world = running(with_deploy(make_spec(replicas=3), auto_rollback=False))
    containers = dict(world.containers)
    world.is_bad = lambda replica: "+restart-" in replica.template
    world.restart_in_place(WEB)
    world.settle()
    assert world.state.services[WEB].rollout.state is RolloutState.FAILED
    assert (world.serving(WEB), world.containers) == (2, containers)


def test_only_replica_is_not_stopped_while_no_node_could_start_it():
    world = running(nodes="a")
    world.nodes = (make_node("a", accepts_work=False, refusal="has a full disk"),)
    world.restart_in_place(WEB)
    world.think_all()
    assert world.serving(WEB) == 1
    assert world.plan.blocked == {WEB: "a has a full disk"}


def test_requests_wait_for_a_whole_restart():
    world = running()
    usual_s = queue_timeout_s(world.state.services[WEB])
    world.restart_in_place(WEB)
    assert queue_timeout_s(world.state.services[WEB]) >= 30 + world.state.services[WEB].spec.stop_timeout_s
    world.settle()
    assert queue_timeout_s(world.state.services[WEB]) == usual_s
