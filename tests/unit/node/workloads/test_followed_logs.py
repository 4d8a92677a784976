"""The logs and the usage of replicas that end or disappear at an awkward moment."""

from contextlib import asynccontextmanager
from types import SimpleNamespace

import pytest
import trio

from consensus.state.cluster import ClusterState
from node.runtime.interface import LogLine, LogStream
from node.workloads.local_logs_exec import LocalAllocations
from node.workloads.reconciler.events_and_effects import Action, ActionEnded
from node.workloads.replica_selector import ReplicaSelector
from orca.model.replicas.allocation import Phase
from orca.model.spec.service import RestartPolicy
from tests.unit.node.workloads.reconciler.model_world import KIND, NODE, World, make_assignment


def status_after_instant_exit(assignment, exit_code):
    """Return what the real reconciler reports when the process has ended by the time that its launch returns."""
    allocation = assignment.allocation.id
    world = World()
    world.come_up()
    world.answer_list()
    world.assign(assignment)
    world.end_action(allocation)
    world.affect(world.in_flight.pop(allocation))
    world.exit(allocation, exit_code)
    world.step(ActionEnded(allocation=allocation, action=Action.LAUNCH, has_ended=True))
    world.answer_list()
    return world.statuses[allocation]


async def never_changes(_count):
    await trio.sleep_forever()


@asynccontextmanager
async def one_line(allocation, **_options):
    async def lines():
        yield LogLine(at_ms=1, stream=LogStream.STDOUT, text="report sent")

    yield lines()


@pytest.mark.parametrize(
    ("policy", "exit_code", "phase"),
    [
        (RestartPolicy.NEVER, 0, Phase.COMPLETED),
        (RestartPolicy.NEVER, 3, Phase.FAILED),
        (RestartPolicy.ALWAYS, 3, Phase.STARTING),
    ],
)
async def test_output_of_a_process_that_ended_at_once_is_followed(policy, exit_code, phase, autojump_clock):
    assignment = make_assignment("a", policy)
    allocation = assignment.allocation
    status = status_after_instant_exit(assignment, exit_code)
    assert status.phase is phase

    state = SimpleNamespace(allocations={allocation.id: allocation}, spec_of=lambda _allocation: assignment.spec)
    observed = SimpleNamespace(statuses={allocation.id: status}, changes=0, wait_change=never_changes)
    local = LocalAllocations(
        NODE, None, SimpleNamespace(state=state), observed, {KIND: SimpleNamespace(logs=one_line)}, None
    )

    async with local.logs(ReplicaSelector(allocation=allocation.id), follow=True, tail=None, since_ms=None) as records:
        with trio.fail_after(60):
            record = await anext(records)

    assert record.text == "report sent"


async def test_replica_that_was_removed_with_its_spec_is_not_measured():
    assignment = make_assignment("a", RestartPolicy.ALWAYS)
    allocation = assignment.allocation
    observed = SimpleNamespace(statuses={allocation.id: SimpleNamespace(started_at_ms=1)})
    local = LocalAllocations(NODE, None, SimpleNamespace(state=ClusterState()), observed, {}, None)

    assert await local.measure([allocation]) == ()
