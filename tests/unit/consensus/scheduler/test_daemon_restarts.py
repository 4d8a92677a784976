"""A node whose daemon restarts keeps its containers."""

from typing import Any

import msgspec
import pytest

from consensus.scheduler.placement.relocation_policy import RESTART_GRACE_MS
from orca.model.ids import NodeId
from orca.model.nodes.facts import RuntimeState
from orca.model.replicas.allocation import Phase
from orca.model.spec.gpu import GpuRequest
from orca.model.spec.service import Resources, RuntimeKind, ServiceMode, SingletonSpec
from orca.model.units import WallMs
from tests.support.consensus.desired_state import make_spec
from tests.support.consensus.scheduler.fake_world import gpus, make_node
from tests.support.node.scheduling import Admitted
from tests.unit.consensus.scheduler.rollouts import PROBED
from tests.unit.consensus.scheduler.test_relocation_policy import ABC, running, settled


def respond_for(world: Admitted, node: NodeId, duration_ms: int) -> None:
    """The daemon is down, but its host responds, and nothing may be planned meanwhile."""
    for _ in range(duration_ms // 500):
        world.host_responses[node] = WallMs(world.at_ms)
        world.hosts_up.add(node)
        assert not world.think()
        world.at_ms += 500


@pytest.mark.parametrize("probes", [PROBED, {"readiness": None}], ids=["probed", "unprobed"])
def test_containers_stay_while_their_host_responds_and_are_adopted(probes: dict[str, Any]) -> None:
    world = settled(**probes)
    before = running(world)
    world.lose("b")
    respond_for(world, NodeId("n-b"), RESTART_GRACE_MS - 500)
    world.nodes, world.departed, world.host_responses = ABC, {}, {}
    del world.statuses[before[1].id]
    assert not world.think()
    world.settle()
    assert running(world) == before


def test_containers_are_replaced_when_the_daemon_stays_down() -> None:
    world = settled()
    world.lose("b")
    respond_for(world, NodeId("n-b"), RESTART_GRACE_MS)
    assert world.think()
    assert len(world.placed()) == 1


def test_containers_are_replaced_soon_after_a_host_that_shuts_down_goes_silent() -> None:
    world = settled()
    world.lose("b")
    respond_for(world, NodeId("n-b"), 5_000)
    world.at_ms += 2_500
    assert world.think()
    assert len(world.placed()) == 1


def test_lone_worker_is_replaced_only_once_its_host_is_silent() -> None:
    world = settled(replicas=1, ports=(), readiness=None)
    (old,) = running(world)
    world.lose(old.node.removeprefix("n-"))
    respond_for(world, old.node, RESTART_GRACE_MS)
    world.at_ms += 3_600_000
    assert not world.think()

    world.hosts_up.clear()
    assert world.think()
    assert len(world.placed()) == 1


def test_deploy_of_a_lone_worker_waits_while_its_daemon_is_down() -> None:
    world = settled(replicas=1, ports=(), readiness=None)
    (old,) = running(world)
    world.lose(old.node.removeprefix("n-"))
    respond_for(world, old.node, RESTART_GRACE_MS)
    world.put(make_spec(image="web:2", ports=()))
    world.at_ms += RESTART_GRACE_MS
    world.think_all()
    assert [replica.id for replica in world.copies()] == [old.id]


def test_worker_that_may_overlap_is_replaced_when_the_daemon_stays_down() -> None:
    world = settled(replicas=1, ports=(), readiness=None, deploy={"allows_overlap": True})
    (old,) = running(world)
    world.lose(old.node.removeprefix("n-"))
    respond_for(world, old.node, RESTART_GRACE_MS)
    assert world.think()
    assert len(world.placed()) == 1


def test_singleton_gets_no_grace_period() -> None:
    world = settled(replicas=1, singleton=SingletonSpec())
    (old,) = running(world)
    world.lose(old.node.removeprefix("n-"))
    respond_for(world, old.node, 3_000)
    assert world.think()
    assert len(world.placed()) == 1


@pytest.mark.parametrize("phase", [None, Phase.PENDING])
def test_container_that_is_not_adopted_yet_wins_over_a_replacement_that_is_not_ready(phase: Phase | None) -> None:
    world = settled()
    before = running(world)
    world.lose("b")
    world.at_ms += 3_000
    world.think()
    world.report(world.placed()[0].id, Phase.STARTING)
    world.nodes, world.departed = ABC, {}
    del world.statuses[before[1].id]
    if phase is not None:
        world.report(before[1].id, phase)
    world.think_all()
    assert running(world) == before


@pytest.mark.parametrize(
    "partial_facts",
    [{"runtimes": (RuntimeState(kind=RuntimeKind.WASM, is_available=True),)}, {"runtimes": ()}, {"gpus": ()}],
    ids=["docker", "any runtime", "gpu"],
)
def test_global_replica_stays_until_its_node_finishes_adoption(partial_facts: dict[str, Any]) -> None:
    node = make_node("a", gpus=gpus("a", "T4"))
    world = Admitted(nodes=(node,))
    world.put(make_spec(mode=ServiceMode.GLOBAL, resources=Resources(gpu=GpuRequest(count=1)), **PROBED))
    world.settle()
    (before,) = running(world)
    world.lose("a")
    world.at_ms += 2 * RESTART_GRACE_MS
    world.think_all()
    world.nodes, world.departed = (msgspec.structs.replace(node, **partial_facts),), {}
    world.statuses.clear()
    world.think_all()
    world.nodes = (node,)
    world.settle()
    assert running(world) == [before]
