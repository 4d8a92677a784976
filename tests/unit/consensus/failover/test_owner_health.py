"""When a project leaves an owner that is alive, and when it stays."""

import pytest
from msgspec.structs import replace

from consensus.scheduler.failover.owner_health import FAILED_TRIAL_MS
from node.app_data.failover.events import FailoverEvents
from node.app_data.pool_members.start_guard import StartGuard
from orca.model.events import EventKind
from orca.model.failover.reports import CopyFault
from orca.model.replicas.allocation import Phase
from orca.model.spec.service import RuntimeKind
from tests.support.consensus.scheduler.failover_world import ALONE, SETTING, FailoverWorld, app

STUCK = {"is_stuck": True, "following": (), "is_confirmed": False}


class FailingWorld(FailoverWorld):
    """The replicas on the nodes in `failing` have the `failure` in their status."""

    failing = ()
    failure = None

    def report_pools(self):
        super().report_pools()
        for allocation, status in list(self.statuses.items()):
            if status.node in self.failing and status.phase is Phase.RUNNING:
                self.statuses[allocation] = replace(status, phase=Phase.BACKOFF, is_ready=False, **self.failure)
            elif status.phase is Phase.RUNNING and status.started_at_ms is None:
                self.statuses[allocation] = replace(status, started_at_ms=self.at_ms)


def running(failover=SETTING):
    world = FailingWorld.running(app(failover=failover))
    world.run(30)
    return world, world.group.owner, world.view().owner_name


@pytest.mark.parametrize("failover", [SETTING, ALONE])
def test_owner_whose_writes_reach_no_standby_is_replaced_after_twenty_seconds(failover):
    world, owner, name = running(failover)
    (replica,) = world.state.allocations.values()
    guard = StartGuard(owner)
    world.faults = {name: STUCK}
    world.run(19)
    assert world.group.owner == owner
    assert not guard.is_replaced(world.state, replica.service, replica.id)

    world.run(2)
    assert world.group.owner != owner
    assert guard.is_replaced(world.state, replica.service, replica.id)
    assert not guard.is_replaced(world.state, "plain/db", "other")


def test_stuck_owner_stays_unless_two_other_nodes_are_healthy():
    world, owner, name = running()
    world.faults = {name: STUCK, world.view().standbys[0].node_name: {"fault": CopyFault.FULL}}
    world.run(60)
    assert world.group.owner == owner


@pytest.mark.parametrize(("failure", "moves"), [({"has_failed_to_start": True}, True), ({"exit_code": 1}, False)])
def test_project_moves_for_a_failed_start_but_not_for_its_own_crash(failure, moves):
    world, owner, _ = running()
    world.failing, world.failure = (owner,), failure
    world.run(25)
    assert (world.group.owner != owner) is moves


def test_revision_that_has_never_started_moves_nothing():
    world, owner, _ = running()
    world.put(app(env={"NEW": "1"}))
    world.plan_once()
    world.failing, world.failure = (owner,), {"has_failed_to_start": True}
    world.run(60)
    assert world.group.owner == owner


def test_project_that_is_no_better_after_a_move_stays_with_one_alert():
    world, owner, name = running()
    world.faults = dict.fromkeys("abc", STUCK)
    world.run(21)
    epoch = world.group.epoch
    assert world.group.owner != owner

    events = FailoverEvents()
    recorded = []
    for now in range(0, 120, 10):
        world.run(10)
        recorded += events.step(world.state, [world.view()], now, is_leader=True)
    assert world.group.epoch == epoch
    assert [event.kind for event in recorded] == [EventKind.FAILOVER_DOWN]
    assert f"the move from {name} has not helped" in recorded[0].message


SLOW = {"is_slow": True}


def stall(world, seconds):
    """Let the present owner be slow for that long, and return whether the project has moved."""
    owner = world.group.owner
    world.faults = {world.view().owner_name: {"is_stuck": True, **SLOW}}
    world.run(seconds)
    world.faults = {}
    return world.group.owner != owner


def test_move_that_has_helped_for_a_minute_does_not_delay_the_next():
    world, _, _ = running()
    assert stall(world, 21)
    assert not stall(world, 5)
    world.run(60)
    assert stall(world, 21)


def test_stall_that_comes_back_after_a_move_delays_the_next_for_half_an_hour():
    world, _, _ = running()
    assert stall(world, 21)
    for _ in range(3):
        world.run(15)
        assert (world.view().can_confirm, world.view().warnings) == (True, ())
        assert not stall(world, 40)

    world.at_ms += FAILED_TRIAL_MS
    world.run(1)
    assert stall(world, 21)


def test_stall_is_remembered_while_gossip_loses_the_owner_for_a_moment():
    world, owner, name = running()
    world.faults = {name: STUCK}
    nodes = world.nodes
    for _ in range(3):
        world.run(5)
        world.nodes, world.departed = tuple(one for one in nodes if one.id != owner), {owner: world.at_ms}
        world.run(2)
        world.nodes, world.departed = nodes, {}
    world.run(1)
    assert world.group.owner != owner


def test_slow_owner_stays_if_the_standbys_are_slow_too():
    world, owner, name = running()
    world.faults = dict.fromkeys("abc", SLOW) | {name: {"is_stuck": True, **SLOW}}
    world.run(60)
    assert world.group.owner == owner


def test_only_standby_is_replaced_if_it_is_slow():
    world, owner, name = running(replace(SETTING, standbys=1))
    (slow,) = world.view().standbys
    world.faults = {name: STUCK, slow.node_name: SLOW}
    world.run(30)
    assert (world.group.owner, len(world.group.standbys)) == (owner, 2)

    (added,) = set(world.group.standbys) - {slow.node}
    world.faults[name] = {"following": (added,), "is_confirmed": True}
    world.run(5)
    assert world.group.standbys == (added,)


def test_project_with_one_standby_does_not_wait_for_the_slow_owner_that_it_has_left():
    world, owner, _ = running(replace(SETTING, standbys=1))
    world.faults = dict.fromkeys("abc", STUCK)
    world.run(21)
    assert (world.group.owner != owner, len(world.group.standbys)) == (True, 2)


def test_stuck_owner_does_not_go_on_alone_while_its_standby_is_wrongly_blamed_for_a_moment():
    world, owner, name = running(replace(ALONE, standbys=1))
    (standby,) = world.group.standbys
    world.faults = {name: STUCK}
    world.run(12)
    world.runtime_outages = {(standby, RuntimeKind.DOCKER): world.at_ms - 12_000}
    world.run(3)
    assert not world.group.is_asynchronous

    world.runtime_outages = {}
    world.stable_since = {standby: world.at_ms}
    world.run(21)
    assert world.group.owner != owner


def test_waits_that_began_on_a_clock_that_was_ahead_still_end():
    world, owner, name = running()
    tomorrow = world.at_ms + 86_400_000
    world.state.failover["shop"] = replace(world.group, since_ms=tomorrow, stalled_since_ms=tomorrow)
    world.faults = {name: STUCK}
    world.run(21)
    assert world.group.owner != owner
