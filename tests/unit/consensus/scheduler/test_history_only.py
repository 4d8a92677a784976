"""A project with `history` alone uses the pool, but has no standby, holds no response and claims no protection."""

import pytest
from msgspec.structs import replace

from consensus.scheduler.failover.obstacles import failover_advice
from consensus.scheduler.failover.switchover import switchovers_left
from consensus.state.commands import DrainNode
from consensus.state.commands.failover import SwitchProject
from consensus.state.commands.restores import ForgetReplacedData
from consensus.state.queries.replicated_data.lookup import replicated_data, transfer_conflict
from node.app_data.failover.events import FailoverEvents
from node.app_data.failover.switchover import choose_owner
from node.app_data.pool.member_record import MemberRecord
from node.services.deploy_warnings import protection_warnings
from orca.cli.output.failover import summary_line
from orca.errors import ConflictError
from orca.model.failover.reports import CopyFault
from orca.model.failover.settings import FailoverSpec, HistorySpec
from orca.model.failover.views import FailoverState
from orca.model.postgres import SwitchoverRequest
from orca.model.replicas.allocation import DesiredStatus
from tests.support.consensus.scheduler.failover_world import FailoverWorld, app
from tests.support.node.restores import RestoreWorld

HISTORY = FailoverSpec(standbys=0)


def running(nodes="abc", **pools):
    return FailoverWorld.running(app(failover=HISTORY), app("api", volume="", failover=HISTORY), nodes=nodes, **pools)


def node(world, name):
    return next(one.id for one in world.nodes if one.name == name)


def replicas(world, service=""):
    wanted = (one for one in world.state.allocations.values() if one.desired is DesiredStatus.RUNNING)
    return {one.id: one.node for one in wanted if one.service.endswith(service)}


@pytest.mark.parametrize("nodes", ["a", "abc"])
def test_it_has_no_standby_no_hold_and_no_alert(nodes):
    world = running(nodes)
    view, events = world.view(), FailoverEvents()
    assert (world.group.standbys, world.group.hold) == ((), None)
    assert (view.state, view.concerns, view.can_fail_over) == (FailoverState.HISTORY, (), False)
    assert summary_line(view, 0) == "shop: history on a, without failover"
    assert [events.step(world.state, [view], now, is_leader=True) for now in (0, 600)] == [[], []]
    assert replicated_data(world.state, ["shop/data"], world.group.owner) == []
    assert "failover: true" in failover_advice(world.state, "shop/data")


def test_it_runs_on_plain_volumes_where_no_pool_is_possible():
    world = running("a", a={"problem": "btrfs-progs is missing"})
    assert (world.state.failover, len(replicas(world))) == ({}, 2)
    assert world.view().concerns == (
        "volume shop/data has no history: its node has no pool (a: btrfs-progs is missing)",
    )


def test_changing_to_failover_and_back_stops_nothing():
    world = running()
    before = replicas(world)
    for setting, state, standbys in [(FailoverSpec(), "protected", 2), (HISTORY, "history", 0)] * 2:
        world.put(app(failover=setting), app("api", volume="", failover=setting))
        while world.plan_once():
            assert world.view().can_confirm
        assert (world.view().state.value, len(world.group.standbys), replicas(world)) == (state, standbys, before)
    assert world.group.is_asynchronous


def test_drain_moves_it_through_a_temporary_standby():
    world = running()
    world.order(DrainNode, node=node(world, "a"))
    world.run()
    assert world.group.members == (node(world, "b"),) == tuple(replicas(world, "web").values())
    assert (world.group.takeover.is_planned, world.group.is_asynchronous) == (True, True)


def test_drain_of_the_only_node_says_why_it_is_stuck():
    world = running("a")
    world.order(DrainNode, node=node(world, "a"))
    world.run()
    (left,) = switchovers_left(world.situation(), node(world, "a"))
    assert (left.is_stuck, "no other node" in left.reason) == (True, True)
    with pytest.raises(ConflictError, match="no other node"):
        choose_owner(world.situation(), "shop", SwitchoverRequest())


def test_switchover_moves_it_and_restarts_no_stateless_service():
    world = running()
    stateless = replicas(world, "api")
    assert "orca switchover shop/ --to NODE" in transfer_conflict(world.state, ["shop/data"])
    target = choose_owner(world.situation(), "shop", SwitchoverRequest(to="c"))
    world.order(SwitchProject, project="shop", node=target)
    world.run()
    assert (world.group.members, replicas(world, "api")) == ((node(world, "c"),), stateless)


def test_move_to_a_full_node_is_called_off():
    world = running()
    world.faults["c"] = {"fault": CopyFault.FULL}
    world.faults["a"] = {"following": ()}
    world.order(SwitchProject, project="shop", node=node(world, "c"))
    world.run()
    assert (world.group.members, "called off" in world.view().failure) == ((node(world, "a"),), True)


def test_temporary_standby_never_takes_over_by_itself():
    """No response has waited for it, so it may lack acknowledged writes."""
    world = running()
    world.faults["a"] = {"has_stepped_down": False}
    world.order(DrainNode, node=node(world, "a"))
    world.run()
    owner = world.group.owner
    assert world.group.guarantors
    world.lose("a")
    world.run(120)
    assert world.group.owner == owner


def test_owner_that_is_alone_serves_after_a_reboot_without_an_election():
    group = running().group
    record = MemberRecord(node=group.owner, group=group, has_live=True)
    assert (record.may_serve("another mount"), record.may_send("another mount")) == (True, False)
    for changed in (replace(group, members=(*group.members, "b")), replace(group, settings=FailoverSpec())):
        assert not replace(record, group=changed).may_serve("another mount")


def test_plan_says_what_failover_does_not_cover_when_it_is_turned_on():
    (warning,) = protection_warnings(FailoverWorld.running(app(failover=HISTORY)).state, [app()])
    assert "Orca keeps what an app has written to its volumes" in warning


@pytest.mark.parametrize("less", [HistorySpec(keep_s=0), HistorySpec(keep_s=60), HistorySpec(keep_s=7200)])
def test_smaller_limits_apply_only_once_the_present_snapshots_have_expired(less):
    generous = HistorySpec(keep_s=7200, bytes_max=2**33)
    world = FailoverWorld.running(app(failover=FailoverSpec(history=generous)))
    world.put(app(failover=FailoverSpec(standbys=1, history=less)))
    world.run()
    assert world.group.settings == FailoverSpec(standbys=1, history=generous)

    world.at_ms += 7_000_000
    world.run(0)
    assert world.group.settings.history == generous
    world.at_ms += 200_000
    world.run(0)
    assert (world.group.settings.history, world.group.less_history_at_ms) == (less, None)


def test_slip_that_is_corrected_leaves_no_deadline_behind():
    world = FailoverWorld.running()
    for setting in (FailoverSpec(history=HistorySpec(keep_s=60)), FailoverSpec(history=HistorySpec(keep_s=1e6))):
        world.put(app(failover=setting))
        world.run()
    assert (world.group.settings, world.group.less_history_at_ms) == (setting, None)


async def test_it_does_not_move_away_from_the_data_that_a_restore_has_replaced():
    world = RestoreWorld.running(app(failover=HISTORY))
    await world.complete(at_ms=world.at_ms)
    world.order(DrainNode, node=node(world, "a"))
    world.run()
    (left,) = switchovers_left(world.situation(), node(world, "a"))
    assert (world.group.standbys, left.is_stuck, "orca restore shop --forget" in left.reason) == ((), True, True)
    world.order(ForgetReplacedData, project="shop")
    world.run()
    assert world.group.members == (node(world, "b"),)
