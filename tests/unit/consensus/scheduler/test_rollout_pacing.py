"""Rolling updates that go on during a replica's first second, and that announce their next replica."""

from collections import Counter

import pytest

from consensus.scheduler.planner import Planner
from orca.model.replicas.allocation import DesiredStatus, Phase
from orca.model.services.views import RolloutState
from orca.model.spec.rollout import UpdateOrder
from orca.model.spec.service import HttpCheck, MountKind, MountSpec, ProbeSpec
from tests.support.consensus.desired_state import make_spec
from tests.support.consensus.scheduler.fake_world import World, make_node

PROBED = {"readiness": ProbeSpec(check=HttpCheck(path="/"))}


class Update:
    """An update from revision 1 to 2, in which another leader makes each step."""

    def __init__(self, replicas, **fields):
        self.world = world = World(nodes=tuple(map(make_node, "abc")))
        world.put(make_spec(replicas=replicas, **fields))
        world.settle()
        world.put(make_spec(replicas=replicas, image="web:2", **fields))
        self.plan()

    @property
    def rollout(self):
        return self.world.state.services["default/web"].rollout

    def running(self, revision):
        return [one for one in self.world.copies() if (one.revision, one.desired) == (revision, DesiredStatus.RUNNING)]

    def plan(self):
        self.world.planner = Planner()
        self.world.think_all()
        for one in self.world.copies():
            if one.desired is DesiredStatus.STOPPED:
                self.world.report(one.id, Phase.STOPPED)
        self.world.think_all()

    def start_all(self):
        started = []
        while waiting := [one.id for one in self.running(2) if one.id not in self.world.statuses]:
            self.world.report(waiting[0], Phase.RUNNING, is_ready=True, is_on_probation=True)
            started.append(waiting[0])
            self.plan()
        return started

    def confirm(self, names):
        self.world.at_ms += 1000
        for one in names:
            self.world.report(one, Phase.RUNNING, is_ready=True, is_on_probation=False)
        self.plan()

    def crash(self, names, restarts=1):
        for one in names:
            if one in self.world.state.allocations:
                self.world.report(one, Phase.BACKOFF, restarts=restarts, reason="exit code 1")
                self.plan()


def test_only_the_first_replica_is_awaited_but_all_must_last_before_completion():
    update = Update(3)
    first = update.start_all()
    assert (len(first), len(update.running(1))) == (1, 3)
    update.confirm(first)
    later = update.start_all()
    assert (len(later), update.running(1), update.rollout.state) == (2, [], RolloutState.PROGRESSING)
    update.confirm(later)
    assert update.rollout.state is RolloutState.COMPLETED


@pytest.mark.parametrize(("replicas", "fields", "left"), [(1, {}, 1), (3, {}, 3), (1, PROBED, 1), (3, PROBED, 1)])
def test_last_old_replica_stays_while_no_node_has_confirmed_a_first_second(replicas, fields, left):
    update = Update(replicas, **fields)
    started = update.start_all()
    update.confirm([])
    assert (len(update.running(1)), update.rollout.state) == (left, RolloutState.PROGRESSING)
    update.crash(started, restarts=5)
    assert (len(update.running(1)), update.rollout.state) == (replicas, RolloutState.FAILED)


@pytest.mark.parametrize("replicas", [2, 3, 10])
@pytest.mark.parametrize("fails_at_once", [False, True])
def test_old_replicas_come_back_when_only_later_new_ones_crash(replicas, fails_at_once):
    update = Update(replicas)
    update.confirm(update.start_all())
    later = update.start_all()
    assert len(update.running(1)) == {2: 0, 3: 0, 10: 4}[replicas]
    update.crash(later, restarts=5 if fails_at_once else 1)
    restored = update.running(1)
    assert (len(restored), len(update.running(2))) == (replicas - 1, 2)
    for phase in (Phase.STARTING, Phase.RUNNING):
        for one in (*restored, update.running(2)[1]):
            update.world.report(one.id, phase, is_ready=phase is Phase.RUNNING)
        update.confirm([])
        assert update.running(1) == restored
    update.crash(later, restarts=5)
    assert (update.rollout.state, update.rollout.upcoming) == (RolloutState.FAILED, ())
    assert update.world.serving("default/web") == replicas


def test_replica_without_a_status_is_not_stopped_to_make_room():
    update = Update(10)
    (first,) = update.start_all()
    update.confirm([first])
    later = update.start_all()
    del update.world.statuses[first]
    update.crash(later)
    assert update.running(2)[0].id == first


def test_update_goes_on_when_the_crashed_replica_recovers():
    update = Update(3)
    update.confirm(update.start_all())
    update.crash(update.start_all())
    update.world.make_ready(update.running(2)[1].id)
    update.confirm([update.running(2)[1].id])
    update.world.settle()
    assert (len(update.running(2)), update.running(1), update.rollout.state) == (3, [], RolloutState.COMPLETED)


STOP_FIRST = {"deploy": {"order": UpdateOrder.STOP_FIRST, "max_surge": 0, "max_unavailable": 1}}
WITH_DATA = {
    "mounts": (MountSpec(kind=MountKind.VOLUME, source="data", target="/data"),),
    "deploy": {"allows_overlap": True},
}


@pytest.mark.parametrize("fields", [STOP_FIRST, WITH_DATA, {"deploy": {"min_healthy_time_s": 1}}])
def test_every_replica_is_awaited_on_request_or_if_a_stop_cannot_be_undone(fields):
    update = Update(3, **fields)
    for _ in range(3):
        (one,) = update.start_all()
        update.confirm([one])
    assert update.rollout.state is RolloutState.COMPLETED


@pytest.mark.parametrize("fields", [STOP_FIRST, WITH_DATA])
def test_nothing_is_announced_for_a_tied_service(fields):
    assert not Update(3, **fields).rollout.upcoming


def test_announced_replica_is_placed_as_announced_unless_its_node_is_gone():
    update = Update(4, deploy={"min_healthy_time_s": 1})
    (second,) = update.rollout.upcoming
    assert second.id not in update.world.state.allocations
    update.confirm(update.start_all())
    assert update.world.state.allocations[second.id].node == second.node
    (third,) = update.rollout.upcoming
    update.world.nodes = tuple(one for one in update.world.nodes if one.id != third.node)
    update.world.departed[third.node] = update.world.at_ms
    update.world.settle()
    assert third.id not in update.world.state.allocations
    assert (len(update.running(2)), update.rollout.upcoming) == (4, ())


@pytest.mark.parametrize("surge", [1, 2])
@pytest.mark.parametrize("replicas", [2, 3, 4, 6, 10])
def test_announced_replicas_end_up_evenly_spread(replicas, surge):
    update = Update(replicas, deploy={"max_surge": surge})
    update.world.settle()
    counts = Counter(one.node for one in update.running(2))
    assert max(counts.values()) - min(counts[one.id] for one in update.world.nodes) <= 1


@pytest.mark.parametrize(
    ("fields", "at_once"),
    [({"ports": ()}, 1), ({}, 2), ({"ports": (), "deploy": {"allows_overlap": True}}, 2)],
    ids=["worker", "server", "start_first"],
)
def test_only_worker_stops_before_its_successor_starts(fields, at_once):
    world = World()
    world.put(make_spec(**fields))
    world.settle()
    world.put(make_spec(image="web:2", **fields))
    world.think_all()
    assert len(world.copies()) == at_once
