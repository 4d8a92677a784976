"""Canary and blue-green rollouts, rollbacks and pauses."""

from collections import Counter
from typing import Any

import pytest

from consensus.scheduler.reconciliation import staged_rollout
from orca.model.replicas.allocation import Allocation, DesiredStatus, Phase
from orca.model.services.views import RolloutState
from orca.model.spec.rollout import DeployStrategy
from orca.model.spec.service import Resources
from orca.model.units import MilliCpu
from tests.support.consensus.desired_state import make_spec
from tests.support.consensus.scheduler.fake_world import World, make_node
from tests.unit.consensus.scheduler.rollouts import NEVER, PROBED, rolled_out

CANARY: dict[str, Any] = {"strategy": DeployStrategy.CANARY, "canary_percent": 20}
BLUE_GREEN: dict[str, Any] = {"strategy": DeployStrategy.BLUE_GREEN}


def of_revision(world: World, revision: int) -> list[Allocation]:
    """The replicas of a revision that are to run."""
    return [one for one in world.copies() if one.revision == revision and one.desired is DesiredStatus.RUNNING]


def weights(world: World) -> dict[int, int]:
    """Percent of the requests by revision, as the replicas are that serve."""
    serving = [one for one in world.copies() if one.desired is DesiredStatus.RUNNING]
    ready = Counter(one.revision for one in serving if one.id in world.statuses and world.statuses[one.id].is_ready)
    return {int(one): percent for one, percent in staged_rollout.traffic_weights(world.record(), ready).items()}


def staged(deploy: dict[str, Any], image: str = "web:2", replicas: int = 3) -> World:
    """`web:1` serves, and `image` stands beside it as far as it gets by itself."""
    world = rolled_out(replicas=replicas)
    world.bad_images.add("web:bad")
    world.put(make_spec(image=image, replicas=replicas, deploy=deploy, **PROBED))
    world.settle()
    return world


def test_canary_takes_its_share_beside_existing_replicas_and_waits() -> None:
    world = staged(CANARY)
    assert (len(of_revision(world, 1)), len(of_revision(world, 2))) == (3, 1)
    record = world.record()
    assert record.rollout.state is RolloutState.AWAITING
    assert record.rollout.message.startswith("1 new replica receives 20 % of requests; run `orca promote web`")
    assert weights(world) == {1: 80, 2: 20}
    world.at_ms += 3_600_000
    world.settle()
    assert world.record().rollout.state is RolloutState.AWAITING, "no deadline runs while it waits"


def test_promoted_canary_replaces_the_old_replicas_one_by_one() -> None:
    world = staged(CANARY)
    assert not world.promote().error
    assert weights(world) == {}
    world.think_all()
    assert len(of_revision(world, 1)) >= 2
    world.settle()
    assert (len(of_revision(world, 1)), len(of_revision(world, 2))) == (0, 3)
    assert world.record().rollout.state is RolloutState.COMPLETED


def test_unhealthy_canary_gets_no_traffic_and_stops_no_old_replica() -> None:
    world = staged(CANARY, image="web:bad")
    record = world.record()
    assert record.rollout.state is RolloutState.FAILED
    assert world.serving_base() == 3
    assert weights(world) == {1: 100, 2: 0}
    assert world.promote().error == "conflict"
    world.roll_back("default/web", 1)
    world.settle()
    assert world.record().rollout.state is RolloutState.COMPLETED
    assert [one.revision for one in world.copies()] == [3, 3, 3], "the replicas that served belong to the way back"


@pytest.mark.parametrize("goes_back", [False, True])
def test_canary_that_turns_unhealthy_fails_and_stops_no_old_replica(goes_back: bool) -> None:
    world = staged({**CANARY, "auto_rollback": goes_back, "deadline_s": 30.0})
    (canary,) = of_revision(world, 2)
    world.report(canary.id, Phase.RUNNING, is_ready=False)
    world.think_all()
    assert world.record().rollout.state is RolloutState.PROGRESSING
    assert world.promote().error == "conflict", "nobody promotes what is not well"
    world.at_ms += 29_999
    world.think_all()
    assert world.record().rollout.state is RolloutState.PROGRESSING
    world.at_ms += 1
    world.think_all()
    record = world.record()
    assert sum(one.revision != 2 for one in world.copies() if world.statuses[one.id].is_ready) == 3
    if goes_back:
        assert record.current.cause == "automatic rollback to 1"
        assert of_revision(world, 2) == []
    else:
        assert record.rollout.state is RolloutState.FAILED
        assert weights(world) == {1: 100, 2: 0}


def test_canary_that_recovers_in_time_restarts_its_timer() -> None:
    world = rolled_out(replicas=3)
    world.put(make_spec(image="web:2", replicas=3, deploy={**CANARY, "auto_promote_s": 600.0}, **PROBED))
    for _ in range(4):
        world.think_all()
        world.obey()
    world.think_all()
    (canary,) = of_revision(world, 2)
    world.at_ms += 500_000
    world.report(canary.id, Phase.RUNNING, is_ready=False)
    world.think_all()
    world.at_ms += 20_000
    world.make_ready(canary.id)
    world.mature()
    world.think_all()
    record = world.record()
    assert record.rollout.state is RolloutState.AWAITING
    assert world.plan is not None
    assert world.plan.wake_at_ms == world.at_ms + 600_000


def test_lost_stable_replica_does_not_fail_the_canary() -> None:
    world = staged(CANARY)
    world.report(of_revision(world, 1)[0].id, Phase.RUNNING, is_ready=False)
    world.think_all()
    assert world.record().rollout.state is RolloutState.AWAITING


def test_unhealthy_canary_is_not_promoted() -> None:
    world = rolled_out(replicas=2)
    assert "it is complete" in world.promote().message
    world.put(make_spec(image="web:2", replicas=2, deploy=CANARY, **PROBED))
    world.think_all()
    assert "it is not healthy yet" in world.promote().message
    assert world.serving_base() == 2


def test_lost_stable_replica_is_replaced_during_a_canary() -> None:
    world = staged(CANARY)
    lost = of_revision(world, 1)[0]
    world.report(lost.id, Phase.FAILED)
    world.settle()
    alive = [one for one in of_revision(world, 1) if one.id != lost.id]
    assert len(alive) == 3, "of the revision that serves, not of the canary"
    assert len(of_revision(world, 2)) == 1


def test_stable_replica_gets_scarce_capacity_before_the_canary() -> None:
    big: dict[str, Any] = {"resources": Resources(cpu_milli=MilliCpu(1000)), "replicas": 2, **PROBED}
    world = World(nodes=(make_node("a", cpu=2000),))
    world.put(make_spec(**big))
    world.settle()
    world.put(make_spec(image="web:2", deploy=CANARY, **big))
    world.think_all()
    assert of_revision(world, 2) == [], "there is no room"
    world.report(of_revision(world, 1)[0].id, Phase.FAILED)
    world.think_all()
    assert of_revision(world, 2) == []
    world.obey()
    assert world.serving_base() == 2


def test_new_canary_replaces_the_previous_one() -> None:
    world = staged(CANARY)
    world.put(make_spec(image="web:3", replicas=3, deploy=CANARY, **PROBED))
    world.settle()
    assert [len(of_revision(world, number)) for number in (1, 2, 3)] == [3, 0, 1]
    assert weights(world) == {1: 80, 3: 20}


def test_partial_rollout_replicas_serve_until_the_stable_revision_is_complete() -> None:
    world = rolled_out(replicas=2)
    world.put(make_spec(image="web:2", replicas=2, deploy={"max_surge": 1}, **PROBED))
    world.think_all()
    world.obey()
    world.think_all()
    assert [len(of_revision(world, number)) for number in (1, 2)] == [1, 2]
    world.obey()
    world.put(make_spec(image="web:3", replicas=2, deploy=CANARY, **PROBED))
    world.think_all()
    assert sum(weights(world).values()) == 100
    assert weights(world)[2] > 0, "it serves, and takes its share of what is not the canary's"
    world.settle()
    assert [len(of_revision(world, number)) for number in (1, 2, 3)] == [2, 0, 1]
    assert weights(world) == {1: 80, 3: 20}


def test_scaling_during_a_canary_scales_the_stable_revision() -> None:
    world = staged(CANARY)
    world.scale("default/web", 5)
    world.settle()
    assert (len(of_revision(world, 1)), len(of_revision(world, 3))) == (5, 1)
    assert world.record().rollout.state is RolloutState.AWAITING


def test_scaling_down_with_a_canary_removes_excess_stable_replicas() -> None:
    world = rolled_out(replicas=4)
    world.put(make_spec(image="web:2", replicas=2, deploy=CANARY, **PROBED))
    world.settle()
    assert (len(of_revision(world, 1)), len(of_revision(world, 2))) == (2, 1)


def test_staging_is_skipped_for_a_revision_without_replicas() -> None:
    world = rolled_out(replicas=0)
    world.put(make_spec(image="web:2", replicas=2, deploy=CANARY, **PROBED))
    world.settle()
    assert world.record().rollout.state is RolloutState.COMPLETED
    assert len(of_revision(world, 2)) == 2


def test_staging_is_skipped_for_a_stopped_service() -> None:
    world = rolled_out(replicas=2)
    world.stop("default/web")
    world.settle()
    world.put(make_spec(image="web:2", replicas=2, deploy=CANARY, **PROBED))
    world.settle()
    assert world.record().rollout.state is RolloutState.COMPLETED
    assert [one.revision for one in world.copies()] == [2, 2]


def test_staging_is_skipped_for_a_job() -> None:
    world = World()
    world.put(make_spec(replicas=3, restart=NEVER))
    world.settle()
    world.put(make_spec(image="web:2", replicas=2, deploy=CANARY, **PROBED))
    world.settle()
    assert world.record().rollout.state is RolloutState.COMPLETED
    assert len(of_revision(world, 2)) == 2


def test_restart_is_not_a_canary() -> None:
    world = staged(CANARY)
    world.promote()
    world.settle()
    world.restart("default/web")
    world.settle()
    assert world.record().rollout.state is RolloutState.COMPLETED


def test_green_starts_fully_without_traffic_then_takes_all_of_it() -> None:
    world = staged(BLUE_GREEN)
    assert (len(of_revision(world, 1)), len(of_revision(world, 2))) == (3, 3)
    assert weights(world) == {1: 100, 2: 0}
    world.promote()
    assert weights(world) == {2: 100}
    world.settle()
    assert (len(of_revision(world, 1)), len(of_revision(world, 2))) == (0, 3)


def test_blue_is_kept_for_instant_rollback() -> None:
    world = staged({**BLUE_GREEN, "keep_old_s": 600.0})
    world.promote()
    world.think_all()
    record = world.record()
    assert record.rollout.state is RolloutState.COMPLETED
    assert len(of_revision(world, 1)) == 3
    assert weights(world) == {2: 100}
    assert world.plan is not None
    assert world.plan.wake_at_ms == record.rollout.promoted_at_ms + 600_000  # type: ignore[operator] # it was
    world.roll_back("default/web", 1)
    assert sorted(one.revision for one in of_revision(world, 3)) == [3, 3, 3], "all that served is there"
    world.think_all()
    assert of_revision(world, 2) == []
    assert world.record().rollout.state is RolloutState.COMPLETED


def test_blue_is_removed_after_its_retention_time() -> None:
    world = staged({**BLUE_GREEN, "keep_old_s": 600.0})
    world.promote()
    world.settle()
    assert (len(of_revision(world, 1)), len(of_revision(world, 2))) == (0, 3)


@pytest.mark.parametrize("way", [CANARY, BLUE_GREEN])
def test_healthy_revision_is_auto_promoted_when_configured(way: dict[str, Any]) -> None:
    world = rolled_out(replicas=2)
    world.put(make_spec(image="web:2", replicas=2, deploy={**way, "auto_promote_s": 30.0}, **PROBED))
    for _ in range(4):
        world.think_all()
        world.obey()
    world.think_all()
    assert world.record().rollout.state is RolloutState.AWAITING
    assert world.plan is not None
    assert world.plan.wake_at_ms == world.at_ms + 30_000
    world.settle()
    assert world.record().rollout.state is RolloutState.COMPLETED
    assert len(of_revision(world, 2)) == 2


def test_failed_revision_rolls_back_automatically_once() -> None:
    world = staged({"auto_rollback": True}, image="web:bad")
    record = world.record()
    assert record.current.revision == 3
    assert record.current.cause == "automatic rollback to 1"
    assert record.rollout.state is RolloutState.COMPLETED
    assert "revision 2 failed: web.1 keeps crashing: exit code 1; rolled back to revision 1" in record.rollout.message
    assert [one.revision for one in world.copies()] == [3, 3, 3]
    assert world.serving("default/web") == 3


def test_failed_rollback_target_is_not_rolled_back_again() -> None:
    world = staged({"auto_rollback": True}, image="web:2")
    world.bad_images |= {"web:3", "web:2"}
    for one in list(world.statuses):
        del world.statuses[one]
    world.put(make_spec(image="web:3", replicas=3, deploy={"auto_rollback": True}, **PROBED))
    world.settle()
    record = world.record()
    assert record.current.cause == "automatic rollback to 2"
    assert record.current.is_rollback
    assert record.current.revision == 4


def test_failed_first_revision_has_no_rollback_target() -> None:
    world = World()
    world.bad_images.add("web:bad")
    world.put(make_spec(image="web:bad", deploy={"auto_rollback": True}, **PROBED))
    world.settle()
    assert (world.record().current.revision, world.record().rollout.state) == (1, RolloutState.FAILED)


def test_paused_rollout_starts_and_stops_nothing_and_its_deadline_waits() -> None:
    world = rolled_out(replicas=3)
    world.put(make_spec(image="web:2", replicas=3, **PROBED))
    world.think_all()
    world.obey()
    assert not world.pause().error
    world.settle()
    before = {one.id for one in world.copies()}
    world.at_ms += 3_600_000
    world.settle()
    assert {one.id for one in world.copies()} == before
    assert world.record().rollout.state is RolloutState.PROGRESSING
    world.resume()
    world.settle()
    assert world.record().rollout.state is RolloutState.COMPLETED
    assert not world.record().rollout.is_paused


def test_failed_replicas_are_replaced_while_a_rollout_is_paused() -> None:
    world = rolled_out(replicas=3)
    world.put(make_spec(image="web:2", replicas=3, **PROBED))
    world.think_all()
    world.pause()
    world.settle()
    lost = of_revision(world, 1)[0]
    world.report(lost.id, Phase.FAILED)
    world.settle()
    running = [one for one in world.copies() if world.phase(one) is Phase.RUNNING]
    assert len(running) >= 3


def test_pause_ends_with_the_next_deploy() -> None:
    world = staged(CANARY)
    world.pause()
    world.put(make_spec(image="web:3", replicas=3, **PROBED))
    world.settle()
    assert world.record().rollout.state is RolloutState.COMPLETED


def test_finished_rollout_cannot_be_paused() -> None:
    world = rolled_out()
    refused = world.pause()
    assert (refused.error, "revision 1 is complete" in refused.message) == ("conflict", True)


def test_canary_steps_run_in_order_with_replicas_matching_their_share() -> None:
    world = staged(CANARY | {"canary_steps": (5, 50, 75)}, replicas=4)
    for step, allocations, percent in ((1, 1, 5), (2, 2, 50), (3, 3, 75)):
        assert (len(of_revision(world, 1)), len(of_revision(world, 2))) == (4, allocations)
        assert weights(world) == {1: 100 - percent, 2: percent}
        assert f"{percent} % of requests (step {step} of 3)" in world.record().rollout.message
        assert not world.promote().error
        world.settle()
    assert (len(of_revision(world, 1)), len(of_revision(world, 2))) == (0, 4)
    assert world.record().rollout.state is RolloutState.COMPLETED


def test_each_canary_step_pauses_and_a_failed_step_stops_no_old_replica() -> None:
    world = staged(CANARY | {"canary_steps": (25, 50), "auto_promote_s": 60.0, "deadline_s": 5.0}, replicas=4)
    assert world.record().rollout.state is RolloutState.COMPLETED, "time alone takes it through"
    world.put(make_spec(image="web:3", replicas=4, deploy=CANARY | {"canary_steps": (25, 50)}, **PROBED))
    world.settle()
    world.bad_images.add("web:3")
    world.promote()
    world.settle()
    assert world.record().rollout.state is RolloutState.FAILED
    assert world.serving_base() == 4
