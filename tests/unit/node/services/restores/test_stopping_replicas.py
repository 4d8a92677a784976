"""A restore replaces no data while a replica of its project is still stopping, even one without a volume."""

from types import SimpleNamespace

import pytest
import trio
from msgspec.structs import replace

from node.app_data.history.stopping_replicas import SLACK_S, wait_for_stopping_replicas
from orca.model.replicas.allocation import Phase
from tests.support.consensus.scheduler.failover_world import app
from tests.support.node.restores import RestoreWorld

WORKER = app("worker", volume="", stop_timeout_s=30.0)
ENDS_AFTER_S = 7.0


def end_replicas(observed):
    for allocation, status in observed.statuses.items():
        observed.statuses[allocation] = replace(status, phase=Phase.STOPPED)


def lose_nodes(observed):
    observed.nodes.clear()


@pytest.mark.parametrize(
    ("project", "event", "expected_s"),
    [
        ("shop", end_replicas, ENDS_AFTER_S),
        ("shop", lose_nodes, ENDS_AFTER_S),
        ("shop", None, WORKER.drain_timeout_s + WORKER.stop_timeout_s + SLACK_S),
        ("blog", None, 0.0),
    ],
    ids=["ended", "node_lost", "never_ends", "other_project"],
)
async def test_wait_lasts_while_a_replica_may_run_but_not_for_ever(autojump_clock, project, event, expected_s):
    world = RestoreWorld.running(WORKER)
    observed = SimpleNamespace(nodes=dict(world.observed.nodes), statuses=dict(world.observed.statuses))

    async def cause_event():
        await trio.sleep(ENDS_AFTER_S)
        event(observed)

    async with trio.open_nursery() as nursery:
        if event is not None:
            nursery.start_soon(cause_event)
        await wait_for_stopping_replicas(lambda: world.state, observed, project)
        assert trio.current_time() == pytest.approx(expected_s, abs=0.2)
