"""Preemption evicts the fewest, lowest-priority replicas and never cycles."""

from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from consensus.scheduler.moves.preemption import find_preemption
from consensus.scheduler.planner import preview
from consensus.state.commands import Eviction
from orca.model.ids import ServiceId, display_name
from orca.model.replicas.allocation import Allocation, DesiredStatus
from orca.model.services.views import RolloutState
from orca.model.spec.service import PREEMPTION_DISTANCE, Resources, RestartPolicy, RestartSpec, ServiceMode, ServiceSpec
from orca.model.units import MilliCpu
from tests.support.consensus.desired_state import make_spec
from tests.support.consensus.scheduler.fake_world import World, make_node
from tests.support.example_counts import examples


class Crowded(World):
    """A `World` that remembers who had to go for whom."""

    def __post_init__(self) -> None:
        super().__post_init__()
        self.evicted: list[tuple[Allocation, Eviction]] = []

    def think(self) -> bool:
        has_planned = super().think()
        command = None if self.plan is None else self.plan.command
        for one in () if command is None else command.evictions:
            self.evicted.append((self.state.allocations[one.allocation], one))
        return has_planned

    def names(self) -> list[str]:
        return [f"{display_name(one.service)}.{one.slot + 1}" for one, _ in self.evicted]


def sized(name: str, priority: int, cpu: int = 1000, replicas: int = 1, **fields: Any) -> ServiceSpec:
    resources = Resources(cpu_milli=MilliCpu(cpu))
    return make_spec(name, priority=priority, replicas=replicas, resources=resources, **fields)


def crowded(*specs: ServiceSpec, nodes: int = 1, cpu: int = 4000) -> Crowded:
    world = Crowded(nodes=tuple(make_node(name, cpu=cpu) for name in "abc"[:nodes]))
    for spec in specs:
        world.put(spec)
        world.settle()
    return world


def test_preemption_evicts_the_fewest_lowest_priority_replicas_with_a_reason() -> None:
    world = crowded(sized("low", 10, replicas=2), sized("lower", 5), sized("even", 55))
    world.put(sized("high", 60, 2000, preempts=True))
    world.think()
    assert world.plan is not None
    assert world.plan.blocked[ServiceId("default/high")] == "waiting for low.2, lower.1 to free capacity on a"
    world.settle()
    assert world.names() == ["low.2", "lower.1"]
    assert world.serving("default/high") == 1
    assert "cpu left" in world.plan.blocked[ServiceId("default/low")]


def test_evicted_replicas_start_elsewhere_if_there_is_capacity() -> None:
    world = crowded(sized("low", 10, replicas=4))
    world.nodes = (*world.nodes, make_node("b", cpu=1000))
    world.put(sized("high", 60, 2000, preempts=True))
    world.settle()
    assert len(world.evicted) == 2
    assert world.serving("default/high") == 1
    assert world.serving("default/low") == 3


@pytest.mark.parametrize(
    "fields",
    [{}, {"preempts": True, "priority": 50 + PREEMPTION_DISTANCE - 1}, {"preempts": True, "cpu": 9000}],
)
def test_no_preemption_without_opt_in_priority_gap_or_possible_fit(fields: dict[str, Any]) -> None:
    world = crowded(sized("web", 50, replicas=4))
    world.put(sized("high", **{"priority": 90, **fields}))
    world.settle()
    assert not world.evicted
    assert world.serving("default/web") == 4


def test_run_once_job_is_not_preempted() -> None:
    world = crowded(cpu=1000)
    world.put(sized("once", 0, restart=RestartSpec(policy=RestartPolicy.NEVER)))
    world.think_all()
    world.put(sized("high", 90, preempts=True))
    world.think_all()
    assert not world.evicted


def test_surge_replicas_preempt_nothing() -> None:
    world = crowded(sized("high", 90, 2000, preempts=True), sized("low", 10, replicas=2))
    world.put(sized("high", 90, 2000, preempts=True, image="web:2"))
    world.settle()
    assert not world.evicted
    assert world.record("default/high").rollout.state is RolloutState.FAILED
    world.put(sized("high", 90, 2000, preempts=True, image="web:2", deploy={"max_surge": 0, "max_unavailable": 1}))
    world.settle()
    assert not world.evicted
    assert world.record("default/high").rollout.state is RolloutState.COMPLETED


def test_global_service_preempts_on_every_node() -> None:
    world = crowded(sized("low", 10, replicas=8), nodes=2)
    world.put(sized("agent", 90, mode=ServiceMode.GLOBAL, preempts=True))
    world.settle()
    assert sorted(one.node for one, _ in world.evicted) == ["n-a", "n-b"]
    assert world.serving("default/agent") == 2


def test_plan_lists_replicas_that_would_be_preempted() -> None:
    world = crowded(sized("low", 10, replicas=4))
    spec = sized("high", 90, 2000, 3, preempts=True)
    first, second, rest = preview(world.state, world.fleet(), spec, 3, world.statuses)
    assert (first.node_name, first.reason) == ("a", "preempting low.3, low.4")
    assert second.reason.startswith("preempting low.1, low.2")
    assert (rest.node, rest.copies) == (None, 1)
    assert not world.evicted


SPECS = st.builds(
    sized,
    st.sampled_from(["a", "b", "c", "d"]),
    priority=st.sampled_from([0, 5, 20, 45, 50, 90]),
    cpu=st.sampled_from([300, 1000, 1700, 2500]),
    replicas=st.integers(0, 3),
    preempts=st.booleans(),
)


@settings(max_examples=examples(150), deadline=None)
@given(st.lists(SPECS, min_size=2, max_size=7), st.integers(1, 3), st.booleans())
def test_preemption_converges_and_places_every_eligible_replica(
    specs: list[ServiceSpec], nodes: int, waits: bool
) -> None:
    world = Crowded(nodes=tuple(make_node(name, cpu=3000) for name in "abc"[:nodes]))
    for spec in specs:
        world.put(spec)
        if waits:
            world.settle()
        else:
            world.think()
            world.obey()
    world.settle()
    for victim, eviction in world.evicted:
        known = {one.revision: one.spec for one in world.record(victim.service).revisions}
        assert victim.revision in known, "a service has few revisions here"
        assert eviction.service != victim.service
    evictions = len(world.evicted)
    for record in world.state.services.values():
        running = [one for one in world.copies(record.id) if one.desired is DesiredStatus.RUNNING]
        if record.spec.preempts and len(running) < record.replicas and record.rollout.state is not RolloutState.FAILED:
            assert find_preemption(world.state, world.statuses, world.fleet(), record.spec) is None
    world.at_ms += 1_000_000
    world.settle()
    assert len(world.evicted) == evictions, "it goes on for ever"
