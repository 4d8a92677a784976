"""The view of a project that fails over says where it stands, why, and what is safe to do."""

import pytest

from consensus.failover.ownership import RETRY_MS, STEP_DOWN_MS
from consensus.scheduler.failover.status import failover_views, uses_failover
from consensus.scheduler.failover.volumes import gathering_moves
from consensus.state.commands.failover import SwitchProject
from orca.messages.takeover_window import describe_window
from orca.model.failover.reports import ChangeReport, CopyFault
from orca.model.failover.settings import FailoverSpec
from orca.model.failover.views import FailoverState, TakeoverView
from orca.model.postgres import Priority
from orca.model.spec.mount_options import MountOptions
from orca.model.spec.service import MountSpec, PlacementSpec
from tests.support.consensus.scheduler.failover_world import ALONE, FailoverWorld, app


def test_protected_project_names_its_owner_standbys_and_volumes():
    world = FailoverWorld.running()
    view = world.view()
    assert (view.state, view.owner_name, view.volumes) == (FailoverState.PROTECTED, "a", ("shop/data",))
    assert [(one.node_name, one.is_following, one.is_synchronous) for one in view.standbys] == [
        ("b", True, True),
        ("c", True, True),
    ]
    assert (view.can_fail_over, view.can_confirm, view.concerns, view.change) == (True, True, (), "")
    assert failover_views(world.situation(), ["other"]) == ()


def test_project_with_nothing_to_pool_has_no_problem():
    view = FailoverWorld.running(app(volume="")).view()
    assert (view.state, view.concerns) == (FailoverState.UNNEEDED, ())
    assert not uses_failover(FailoverWorld.running(app(failover=None)).state)


def test_project_is_not_called_protected_until_it_is():
    world = FailoverWorld.running(app(failover=None))
    world.put(app())
    states = [world.view().state]
    while world.plan_once():
        states.append(world.view().state)
        assert (states[-1] is FailoverState.PROTECTED) == (world.group.is_protected and bool(world.group.volumes))
    assert (states[0], states[-1]) == (FailoverState.PREPARING, FailoverState.PROTECTED)
    assert set(states) == {FailoverState.PREPARING, FailoverState.PROTECTED}


def test_turning_it_off_ends_with_no_view_once_the_history_has_expired():
    world = FailoverWorld.running()
    world.put(app(failover=None))
    world.plan_once()
    assert (world.view().state, world.view().change) == (FailoverState.ENDING, "copying shop/data out of the pool on a")
    world.run()
    assert (world.view().state, world.view().concerns) == (FailoverState.UNNEEDED, ())
    world.at_ms = world.view().history_until_ms
    world.run()
    assert failover_views(world.situation()) == ()


@pytest.mark.parametrize(
    ("spec", "options", "reason"),
    [
        (app(failover=ALONE), {"nodes": "a"}, "no other node is available; add one with `orca nodes add`"),
        (app(), {"nodes": "ab", "b": {"problem": "btrfs-progs is missing"}}, "(b: btrfs-progs is missing)"),
        (app(placement=PlacementSpec(node="a")), {}, "no other node can have a standby (b: "),
    ],
)
def test_project_without_a_suitable_standby_node_says_why(spec, options, reason):
    view = FailoverWorld.running(spec, **options).view()
    assert (view.state, view.can_confirm, view.can_fail_over) == (FailoverState.UNPROTECTED, True, False)
    assert reason in view.problem


def test_volume_that_cannot_fail_over_is_listed_with_the_reason():
    mount = MountSpec(target="/nfs", source="nfs", options=MountOptions(driver="nfs"))
    view = FailoverWorld.running(app(mounts=(mount,))).view()
    assert view.state is FailoverState.UNPROTECTED
    assert view.concerns == ("volume shop/nfs cannot fail over: it has a driver or driver options",)


def test_project_with_one_such_volume_is_only_partly_protected():
    mount = MountSpec(target="/nfs", source="nfs", options=MountOptions(driver="nfs"))
    assert FailoverWorld.running(app(), app("other", mounts=(mount,))).view().state is FailoverState.PARTIAL


def test_owner_without_a_pool_says_why():
    view = FailoverWorld.running(
        app(failover=ALONE), nodes="a", a={"problem": "btrfs-progs is missing", "copies": {}}
    ).view()
    assert (view.state, view.problem) == (FailoverState.UNPROTECTED, "it has no pool (a: btrfs-progs is missing)")


def world_with_a_called_off_switchover():
    world = FailoverWorld.running()
    world.faults["a"] = {"has_stepped_down": False}
    world.order(SwitchProject, project="shop", node="n-c")
    world.run(0)
    world.at_ms += STEP_DOWN_MS
    world.run(0)
    assert "the switchover was called off" in world.view().concerns[0]
    return world


def test_switchover_that_was_called_off_is_a_concern_only_during_the_pause():
    world = world_with_a_called_off_switchover()
    world.at_ms += RETRY_MS
    assert world.view().concerns == ()


def test_switchover_that_was_called_off_does_not_delay_a_new_volume():
    world = world_with_a_called_off_switchover()
    world.put(app(), app("other", volume="uploads"))
    world.run(10)
    assert world.view().volumes == ("shop/data", "shop/uploads")


def test_switchover_that_was_called_off_does_not_delay_turning_failover_off():
    world = world_with_a_called_off_switchover()
    world.put(app(failover=None))
    world.run(10)
    assert world.view().volumes == ()


def test_failed_change_is_shown():
    world = FailoverWorld.running(app(failover=None))
    world.put(app())
    world.plan_once()
    world.faults["a"] = {"change": ChangeReport(change=world.group.change.id, failure="no space")}
    world.run(0)
    view = world.view()
    assert (view.state, view.failure) == (FailoverState.UNPROTECTED, "cannot move the volumes into the pool: no space")


def test_lag_and_fault_of_a_standby_are_shown():
    world = FailoverWorld.running()
    world.faults = {
        "a": {"behind_since_ms": {"n-b": world.at_ms}},
        "c": {"fault": CopyFault.DAMAGED, "problem": "db differs"},
    }
    since_ms = world.at_ms
    world.run()
    view = world.view()
    assert [(one.behind_since_ms, one.fault) for one in view.standbys] == [(since_ms, ""), (None, "damaged")]
    assert view.concerns == ("the standby on c: its copy is damaged (db differs)",)
    world.at_ms += 60_000
    assert "the standby on b: it is more than a minute behind" in world.view().concerns


@pytest.mark.parametrize("prefer", Priority)
def test_loss_of_every_standby_stops_confirmations_unless_availability_is_preferred(prefer):
    world = FailoverWorld.running(app(failover=FailoverSpec(prefer=prefer)), nodes="ab")
    world.lose("b")
    world.run(10)
    view, is_strict = world.view(), prefer is Priority.DURABILITY
    assert view.state is (FailoverState.DOWN if is_strict else FailoverState.UNPROTECTED)
    assert view.can_confirm is not is_strict
    assert "the standby on b: it is unreachable" in view.problem


def test_damage_stays_a_concern_after_the_copy_was_replaced():
    world = FailoverWorld.running()
    world.faults["b"] = {"was_damaged": True}
    world.report_pools()
    assert world.view().concerns == ("the copy on b was damaged and has been replaced; check that node's disk",)
    assert world.view().can_fail_over


def test_full_pool_is_described_once():
    world = FailoverWorld.running()
    world.faults["b"] = {"fault": CopyFault.FULL, "problem": "its pool is full and cannot grow"}
    world.report_pools()
    assert world.view().concerns == ("the standby on b: its pool is full and cannot grow",)


def test_takeover_is_shown_with_its_window():
    world = FailoverWorld.running()
    failed_at_ms = world.at_ms
    world.lose("a")
    assert (world.view().state, world.view().can_confirm) == (FailoverState.SWITCHING, False)
    world.run(10)
    view = world.view()
    assert (view.state, view.owner_name, view.takeover.source) == (FailoverState.PROTECTED, "b", "a")
    assert (view.takeover.data_at_ms, view.takeover.failed_at_ms) == (failed_at_ms - 3000, failed_at_ms)


def test_forced_switchover_is_advised_only_when_no_standby_can_take_over():
    world = FailoverWorld.running()
    world.lose("a")
    assert "--accept-loss" not in world.view().problem
    world.lose("c")
    world.run(10)
    view = world.view()
    assert view.state is FailoverState.DOWN
    assert "no standby but that on c" in view.problem
    assert view.problem.endswith(
        "gone for good, give up the latest writes: `orca switchover shop/ --to b --accept-loss`"
    )


def test_switchover_is_never_shown_as_an_outage():
    world = FailoverWorld.running()
    world.order(SwitchProject, project="shop", node="n-c")
    assert world.view().change == "about to switch over from a to c"
    while world.plan_once():
        assert world.view().state is not FailoverState.DOWN
    assert (world.view().owner_name, describe_window(world.view().takeover)) == ("c", "nothing was lost")


def test_window_is_rounded_outward():
    takeover = TakeoverView(at_ms=20_000, source="a", data_at_ms=1_900, failed_at_ms=4_100)
    assert "of the 3s from 1970-01-01T00:00:01Z to 1970-01-01T00:00:05Z" in describe_window(takeover)


def test_history_that_changed_its_owner_while_failover_was_off_follows_the_data_back():
    world = FailoverWorld.running()
    world.put(app(failover=None))
    world.run()
    world.order(SwitchProject, project="shop", node="n-c")
    world.run()
    assert (world.group.owner, world.group.volumes) == ("n-c", ())

    world.put(app())
    assert list(gathering_moves(world.state)) == []
    world.run()
    assert (world.view().owner_name, world.view().state) == ("a", FailoverState.PROTECTED)
