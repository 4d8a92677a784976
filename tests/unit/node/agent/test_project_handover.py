"""A project that fails over leaves a node that is drained, shuts down or leaves the cluster."""

from types import SimpleNamespace

import pytest
import trio

from consensus.state.commands import DrainNode, StopService
from consensus.state.commands.failover import SwitchProject
from consensus.state.queries.volumes.locations import volumes_on
from node.agent.handover.driver import Handover
from node.agent.handover.policy import HandoverStep, project_step
from orca.cli.servers.reboot_plan import project_risk
from tests.support.consensus.scheduler.failover_world import ALONE, FailoverWorld, app

OTHERS = {"n-b", "n-c"}


def left(world):
    return [(one.reason, one.is_stuck) for one in world.node_admin.describe("a").volumes_left]


def risk(world, nodes=("n-a",)):
    return project_risk(SimpleNamespace(nodes=(), failover=(world.view(),)), nodes)


@pytest.mark.parametrize("is_stopped", [False, True])
def test_drain_reports_the_switchover_until_it_is_done(is_stopped):
    world = FailoverWorld.running()
    if is_stopped:
        world.order(StopService, service="shop/web")
        world.run()
    assert left(world) == []
    world.order(DrainNode, node="n-a")
    assert left(world) == [("shop switches over to a standby", False)]
    while world.group.owner == "n-a":
        assert [is_stuck for _, is_stuck in left(world)] == [False]
        assert world.plan_once()
    assert left(world) == []


def test_drain_reports_a_switchover_that_is_impossible():
    world = FailoverWorld.running(nodes="ab", b={"problem": "no btrfs"})
    world.order(DrainNode, node="n-a")
    assert left(world) == [("shop cannot switch over: no other node can have a standby (b: no btrfs)", True)]
    assert "only if its project switches over" in world.node_admin.describe("a").left[0].reason


def test_only_unprotected_volumes_are_at_stake_when_their_node_is_removed():
    assert volumes_on(FailoverWorld.running().state, "n-a") == {}
    assert list(volumes_on(FailoverWorld.running(app(failover=ALONE), nodes="a").state, "n-a")) == ["shop/data"]


def test_shutdown_asks_a_staying_standby_and_waits_for_it():
    world = FailoverWorld.running()
    assert project_step(world.situation(), "shop", "n-a", {"n-c"}) == HandoverStep(successors=("n-c",))
    assert project_step(world.situation(), "shop", "n-a", set()).is_finished
    assert project_step(world.situation(), "shop", "n-b", {"n-a", "n-c"}).is_finished
    world.order(SwitchProject, project="shop", node="n-c")
    while world.group.owner == "n-a":
        assert project_step(world.situation(), "shop", "n-a", OTHERS) == HandoverStep()
        assert world.plan_once()
    assert project_step(world.situation(), "shop", "n-a", OTHERS).is_finished


async def test_shutdown_ends_once_the_project_has_another_owner(autojump_clock):
    world = FailoverWorld.running()

    async def nothing(**_):
        await trio.lowlevel.checkpoint()

    async def schedule():
        while True:
            await trio.sleep(0.2)
            world.plan_once()

    replica = SimpleNamespace(state=world.state, situation=world.situation, is_leader=False, read_barrier=nothing)
    context = SimpleNamespace(identity=SimpleNamespace(node="n-a"), observed=world.observed)
    cluster = SimpleNamespace(replica=replica, proposer=world.proposer)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(schedule)
        with trio.fail_after(3):
            await Handover(context, cluster, SimpleNamespace(hand_over=nothing)).run()
        nursery.cancel_scope.cancel()
    assert (world.group.owner, world.group.takeover.is_planned) == ("n-b", True)


def test_next_reboot_waits_until_every_standby_has_caught_up():
    world = FailoverWorld.running()
    assert risk(world) == ""
    world.faults["a"] = {"behind_since_ms": {"n-b": world.at_ms}}
    world.report_pools()
    assert (risk(world), risk(world, ["n-z"])) == ("the standby of shop on b has not caught up", "")
    assert risk(FailoverWorld.running(app(failover=ALONE), nodes="a")) == ""
    assert risk(FailoverWorld.running(app(volume=""))) == ""
