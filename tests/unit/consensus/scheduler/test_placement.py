"""Replica placement, and the reasons for rejecting a node."""

from typing import Any

import pytest

from consensus.state.commands.base import SCHEMA
from consensus.state.records.nodes import NodeRecord
from orca.model.ids import NodeId, ServiceId
from orca.model.nodes.facts import RuntimeState
from orca.model.services.views import RolloutState
from orca.model.spec.gpu import GpuRequest
from orca.model.spec.service import PlacementSpec, PortSpec, Resources, RuntimeKind, ServiceSpec
from orca.model.units import Bytes, MilliCpu, WallMs
from tests.support.consensus.desired_state import make_spec
from tests.support.consensus.scheduler.fake_world import World, gpus, make_node
from tests.unit.consensus.scheduler.rollouts import rolled_out, wanted


def test_unplaceable_replica_is_blocked_with_every_reason() -> None:
    world = World(nodes=(make_node("a", cpu=100), make_node("b", accepts_work=False, refusal="is drained")))
    world.put(make_spec(resources=Resources(cpu_milli=MilliCpu(200)), deploy={"deadline_s": 10}))
    world.think_all()
    reason = "no eligible node: a has 0.1 cpu, a replica needs 0.2; b is drained"
    assert world.plan is not None
    assert world.plan.blocked == {"default/web": reason}
    world.settle()
    assert world.record().rollout.message == reason
    world.nodes = (make_node("a", cpu=300),)
    world.settle()
    assert world.record().rollout.state is RolloutState.COMPLETED, "room was found later"


@pytest.mark.parametrize(
    ("fields", "reason"),
    [
        ({"placement": PlacementSpec(node="b")}, "does not match placement.node b"),
        ({"placement": PlacementSpec(labels={"disk": "ssd"})}, "label disk is hdd, but placement.labels requires ssd"),
        ({"placement": PlacementSpec(spread="zone")}, "has no label zone to spread over"),
        (
            {"resources": Resources(memory_bytes=Bytes(2**34))},
            "has 8.0 GiB memory, a replica needs 16 GiB",
        ),
    ],
)
def test_every_rejection_has_its_reason(fields: dict[str, Any], reason: str) -> None:
    world = World(nodes=(make_node("a", labels={"disk": "hdd"}),))
    world.put(make_spec(**fields))
    world.think_all()
    assert world.plan is not None
    assert world.plan.blocked[ServiceId("default/web")] == f"no eligible node: a {reason}"


def waited_ms(world: World, spec: ServiceSpec) -> int:
    """For how long a rollout that no node can take is waited for."""
    world.put(spec)
    world.settle()
    rollout = world.record().rollout
    assert rollout.state is RolloutState.FAILED
    assert rollout.message.startswith("no eligible node: a ")
    assert rollout.ended_at_ms is not None
    return rollout.ended_at_ms - rollout.started_at_ms


TOO_LARGE = Resources(memory_bytes=Bytes(2**34))
NO_ENGINE = (RuntimeState(kind=RuntimeKind.DOCKER, is_available=False, reason="nobody listens"),)
ONLY_WASM = (RuntimeState(kind=RuntimeKind.WASM, is_available=True),)


def test_unsatisfiable_placement_fails_without_waiting() -> None:
    assert waited_ms(World(nodes=(make_node("a"),)), make_spec(resources=TOO_LARGE)) == 3_000
    assert waited_ms(World(nodes=(make_node("a", runtimes=ONLY_WASM),)), make_spec()) == 3_000
    assert waited_ms(World(nodes=(make_node("a"),)), make_spec(placement=PlacementSpec(node="b"))) == 3_000


def test_unavailable_engine_gets_a_restart_grace_period() -> None:
    assert waited_ms(World(nodes=(make_node("a", runtimes=NO_ENGINE),)), make_spec()) == 15_000
    nodes = (make_node("a", runtimes=NO_ENGINE), make_node("b", memory=2**20))
    spec = make_spec(resources=Resources(memory_bytes=Bytes(2**30)))
    assert waited_ms(World(nodes=nodes), spec) == 15_000, "b will never take it, but a may"


def test_placement_waits_for_capacity_until_the_deadline() -> None:
    world = World(nodes=(make_node("a", cpu=1000), make_node("b", accepts_work=False, refusal="is drained")))
    world.put(make_spec("big", resources=Resources(cpu_milli=MilliCpu(900))))
    world.settle()
    spec = make_spec(resources=Resources(cpu_milli=MilliCpu(200)), deploy={"deadline_s": 40})
    assert waited_ms(world, spec) == 40_000


def test_placement_waits_for_an_unavailable_node_that_could_fit() -> None:
    world = World(nodes=(make_node("a"),))
    world.state.nodes[NodeId("n-b")] = NodeRecord(id=NodeId("n-b"), name="b", admitted_at_ms=WallMs(0), schema=SCHEMA)
    assert waited_ms(world, make_spec(resources=TOO_LARGE, deploy={"deadline_s": 40})) == 40_000


def test_started_rollout_survives_a_temporary_engine_outage() -> None:
    world = World(nodes=(make_node("a"),))
    world.put(make_spec(replicas=2, deploy={"deadline_s": 40, "max_surge": 1}))
    world.settle()
    world.put(make_spec(replicas=2, image="web:2", deploy={"deadline_s": 40, "max_surge": 1}))
    world.think_all()
    world.at_ms += 20_000
    world.nodes = (make_node("a", runtimes=NO_ENGINE),)
    world.think_all()
    assert world.record().rollout.state is RolloutState.PROGRESSING


def test_node_with_unavailable_engine_keeps_its_replicas_and_gets_no_new_ones() -> None:
    world = rolled_out()
    away = tuple(RuntimeState(kind=kind, is_available=False, reason="it hangs") for kind in RuntimeKind)
    world.nodes = (make_node("a", runtimes=away),)
    world.scale("default/web", 2)
    world.think_all()
    assert len(wanted(world)) == 1
    assert world.plan is not None
    assert "no working docker runtime: it hangs" in world.plan.blocked[ServiceId("default/web")]


def test_host_port_is_exclusive_until_its_holder_exits() -> None:
    world = World(nodes=(make_node("a"),))
    port = (PortSpec(port=80, host_port=80),)
    world.put(make_spec("web", ports=port))
    world.settle()
    world.put(make_spec("api", ports=port))
    world.think_all()
    assert world.plan is not None
    assert "host port 80/tcp is taken by default/web" in world.plan.blocked[ServiceId("default/api")]
    world.remove("default/web")
    world.settle()
    assert len(wanted(world, "default/api")) == 1


def test_node_with_unknown_capacity_breaks_nothing() -> None:
    world = World(nodes=(make_node("a", cpu=0, memory=0),))
    world.put(make_spec())
    world.think_all()
    assert len(wanted(world)) == 1


def test_gpus_are_exclusive_and_replicas_wait_for_free_ones() -> None:
    world = World(nodes=(make_node("a", gpus=gpus("a", "A100", "T4")), make_node("b")))
    world.put(make_spec("any", resources=Resources(gpu=GpuRequest())))
    world.settle()
    assert [one.gpus for one in world.state.allocations.values()] == [("GPU-a-1",)], "the smallest that fits"
    big = Resources(gpu=GpuRequest(model="a100", memory_bytes=Bytes(40 * 2**30)))
    world.put(make_spec("big", resources=big, replicas=2))
    world.settle()
    assert world.plan is not None
    assert world.plan.blocked[ServiceId("default/big")] == (
        "no eligible node: a has 0 of 1 matching GPUs left, a replica needs 1 GPU (a100, 40 GiB); "
        "b has no GPU, a replica needs 1 GPU (a100, 40 GiB)"
    )
    world.put(make_spec("any", replicas=0, resources=Resources(gpu=GpuRequest())))
    world.put(make_spec("huge", resources=Resources(gpu=GpuRequest(count=2))))
    world.settle()
    assert "a has 1 of 2 matching GPUs left, a replica needs 2 GPUs" in world.plan.blocked[ServiceId("default/huge")]


def test_zones_are_filled_evenly() -> None:
    zones = {"a": "x", "b": "x", "c": "y"}
    world = World(nodes=tuple(make_node(name, labels={"zone": zone}) for name, zone in zones.items()))
    world.put(make_spec(replicas=4, placement=PlacementSpec(spread="zone")))
    world.think_all()
    assert sorted(one.node for one in world.copies()) == ["n-a", "n-b", "n-c", "n-c"]
