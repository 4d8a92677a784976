"""Pre-deploy and post-deploy jobs: ordering, once per revision, and failure handling."""

from typing import Any

import pytest

from consensus.scheduler.context import build_context
from consensus.scheduler.placement_explanation import explain_allocation
from consensus.state.snapshot import decode_snapshot, encode_snapshot
from orca.model.deploys.requests import ChangeAction
from orca.model.ids import ServiceId, ServiceName
from orca.model.replicas.allocation import DesiredStatus, Phase
from orca.model.services.views import RolloutState
from orca.model.spec.job_derivation import DEPLOY_JOB
from orca.model.spec.rollout import DeployStrategy, JobSpec
from orca.model.spec.service import RestartPolicy, RestartSpec, ScheduleSpec, ServiceMode
from orca.model.units import WallMs
from tests.support.consensus.desired_state import make_spec
from tests.support.consensus.scheduler.fake_world import World
from tests.unit.consensus.scheduler.rollouts import rolled_out, wanted

MIGRATE: dict[str, Any] = {"before": JobSpec(command=("migrate",))}
WARM: dict[str, Any] = {"after": JobSpec(command=("warm",))}
BEFORE, AFTER = "default/web-before", "default/web-after"


def end(world: World, job: str, phase: Phase = Phase.COMPLETED, **fields: Any) -> None:
    """The replica of `job` that is to run ends."""
    world.think_all()
    (allocation,) = (
        one for one in world.copies(job) if one.desired is DesiredStatus.RUNNING and not world.is_over(one)
    )
    world.report(allocation.id, phase, **fields)
    world.think_all()


def why(world: World) -> str:
    """Why the first replica is where it is."""
    situation = build_context(world.state, world.observed, WallMs(world.at_ms))
    return explain_allocation(situation, world.fleet(), world.copies()[0])


def images(world: World) -> set[str]:
    """What the desired replicas run."""
    allocations = (one for one in world.copies() if one.desired is DesiredStatus.RUNNING)
    return {getattr(world.state.spec_of(one).source, "image", "") for one in allocations}


def test_rollout_waits_for_the_pre_deploy_job_and_keeps_the_old_revision() -> None:
    world = rolled_out(replicas=2)
    outcome = world.put(make_spec(image="web:2", replicas=2, deploy=MIGRATE))
    assert [(one.service, one.action) for one in outcome.changes] == [
        ("default/web", ChangeAction.UPDATE),
        (BEFORE, ChangeAction.CREATE),
    ]
    world.think_all()
    assert images(world) == {"web:1"}
    job = world.record(BEFORE).spec
    assert (job.source.command, job.labels) == (("migrate",), {DEPLOY_JOB: "web"})  # type: ignore[union-attr]
    assert world.plan is not None
    assert world.plan.blocked[ServiceId("default/web")] == "waiting for web-before to be completed"
    lost = world.copies()[0]
    world.report(lost.id, Phase.FAILED)
    world.think_all()
    assert images(world) == {"web:1"}, "what is lost is made again as it was"
    assert len(wanted(world)) == 2
    assert "serves until web-before completes" in why(world)
    end(world, BEFORE)
    world.settle()
    assert images(world) == {"web:2"}
    assert world.record().rollout.state is RolloutState.COMPLETED


def test_failed_job_fails_the_rollout_and_leaves_running_replicas_alone() -> None:
    world = rolled_out(replicas=2)
    before = [one.id for one in world.copies()]
    world.put(make_spec(image="web:2", replicas=2, deploy=MIGRATE | WARM))
    end(world, BEFORE, Phase.FAILED, reason="exit code 3")
    world.settle()
    rollout = world.record().rollout
    assert rollout.state is RolloutState.FAILED
    assert rollout.message == "pre-deploy job web-before failed: web-before.1 failed: exit code 3"
    assert [one.id for one in world.copies()] == before
    assert why(world) == "runs an older revision and keeps serving because revision 2 failed"
    assert world.record(AFTER).is_stopped
    assert not world.copies(AFTER)
    world.put(make_spec(image="web:2", replicas=2, deploy=MIGRATE))
    world.settle()
    assert images(world) == {"web:2"}, "a deploy tries again"
    assert world.record(BEFORE).current.revision == 2


def test_post_deploy_job_runs_once_the_rollout_is_complete() -> None:
    world = rolled_out()
    world.put(make_spec(image="web:2", deploy=WARM))
    world.think_all()
    assert not world.copies(AFTER)
    world.settle()
    assert world.record(AFTER).rollout.state is RolloutState.COMPLETED
    assert len(world.copies(AFTER)) == 1


def test_job_after_a_canary_waits_for_its_promotion() -> None:
    world = rolled_out(replicas=2)
    world.put(make_spec(image="web:2", replicas=2, deploy={"strategy": DeployStrategy.CANARY} | MIGRATE | WARM))
    world.settle()
    assert world.record().rollout.state is RolloutState.AWAITING
    assert not world.copies(AFTER)
    assert not world.promote().error
    world.settle()
    assert world.record(AFTER).rollout.state is RolloutState.COMPLETED


@pytest.mark.parametrize("fields", [{"mode": ServiceMode.GLOBAL}, {"restart": RestartSpec(policy=RestartPolicy.NEVER)}])
def test_global_services_and_jobs_wait_too(fields: dict[str, Any]) -> None:
    world = World()
    world.put(make_spec(deploy=MIGRATE, **fields))
    world.think_all()
    assert not world.copies()
    end(world, BEFORE)
    assert world.copies()


def test_jobs_run_only_for_changes_that_need_new_replicas() -> None:
    world = World()
    world.put(make_spec(deploy=MIGRATE))
    world.settle()
    assert world.record(BEFORE).current.revision == 1
    world.put(make_spec(deploy=MIGRATE, replicas=2))
    world.scale("default/web", 3)
    world.restart("default/web")
    world.settle()
    world.put(make_spec(image="web:2"))
    world.settle()
    world.roll_back("default/web", 1)
    world.settle()
    assert world.record(BEFORE).current.revision == 1
    assert images(world) == {"web:1"}


def test_running_job_blocks_new_revisions_but_rollback_cancels_it() -> None:
    world = rolled_out()
    world.put(make_spec(image="web:2", deploy=MIGRATE))
    world.think_all()
    refused = world.put(make_spec(image="web:3", deploy=MIGRATE))
    assert refused.error == "conflict"
    assert "`orca stop web-before`" in refused.message
    assert not world.put(make_spec(image="web:2", deploy=MIGRATE, replicas=2)).error
    assert world.record().rollout.waits_for == BEFORE
    assert not world.roll_back("default/web", 1).error
    assert world.record(BEFORE).is_stopped
    world.settle()
    assert images(world) == {"web:1"}
    assert world.record().rollout.state is RolloutState.COMPLETED


@pytest.mark.parametrize(("how", "said"), [("stop", "was stopped"), ("remove", "was removed")])
def test_job_stopped_by_a_user_counts_as_failed(how: str, said: str) -> None:
    world = rolled_out()
    world.put(make_spec(image="web:2", deploy=MIGRATE))
    world.think_all()
    getattr(world, how)(BEFORE)
    world.settle()
    assert world.record().rollout.message.endswith(said)
    assert images(world) == {"web:1"}
    world.scale("default/web", 2)
    world.settle()
    assert images(world) == {"web:2"}, "to scale is to try again, the job too"


def test_job_that_hangs_fails_the_rollout_in_time_and_is_left_alone() -> None:
    world = rolled_out()
    world.put(make_spec(image="web:2", deploy=MIGRATE | {"before_timeout_s": 600.0, "auto_rollback": True}))
    world.think_all()
    (allocation,) = world.copies(BEFORE)
    world.report(allocation.id, Phase.RUNNING)
    world.think_all()
    assert world.plan is not None
    world.at_ms += 600_000
    world.think_all()
    assert "did not finish within 10m" in world.record().rollout.message
    assert world.record().rollout.is_way_back
    assert world.copies(BEFORE)[0].desired is DesiredStatus.RUNNING
    world.report(allocation.id, Phase.COMPLETED)
    world.settle()
    assert images(world) == {"web:1"}, "too late is not in time"


def test_service_that_is_stopped_meanwhile_starts_nothing_before_its_job() -> None:
    world = rolled_out()
    world.put(make_spec(image="web:2", deploy=MIGRATE))
    world.think_all()
    world.stop("default/web")
    world.start("default/web")
    world.think_all()
    assert "web:2" not in images(world)
    end(world, BEFORE)
    world.settle()
    assert images(world) == {"web:2"}


def test_job_may_be_a_run_of_another_service() -> None:
    world = rolled_out()
    backup = make_spec("backup", image="backup:7", schedule=ScheduleSpec(cron="0 3 * * *"))
    spec = make_spec(image="web:2", deploy={"before": JobSpec(service=ServiceName("backup"))})
    assert "which does not exist" in world.put(spec).message
    assert not world.put(spec, backup).error
    job = world.record(BEFORE).spec
    assert (job.source, job.schedule, job.replicas) == (backup.source, None, 1)


def test_removing_a_service_removes_its_jobs_but_prune_keeps_them() -> None:
    world = rolled_out()
    world.put(make_spec(image="web:2", deploy=MIGRATE), prune=("default",))
    world.settle()
    assert not world.put(make_spec(image="web:3"), prune=("default",)).error
    assert BEFORE in world.state.services
    assert decode_snapshot(encode_snapshot(world.state)).services == world.state.services
    world.remove("default/web")
    assert not world.state.services
    world.put(make_spec("web-before"))
    assert "another service" in world.put(make_spec(deploy=MIGRATE)).message


@pytest.mark.parametrize("job_fails", [False, True])
def test_automatic_rollback_does_not_start_a_service_that_was_stopped_during_its_job(job_fails) -> None:
    world = rolled_out(replicas=1)
    world.put(make_spec(image="web:2", replicas=1, deploy={**MIGRATE, "auto_rollback": True, "before_timeout_s": 3.0}))
    world.think_all()
    world.stop("default/web")
    if job_fails:
        end(world, BEFORE, Phase.FAILED, exit_code=1)
    world.at_ms += 4_000
    world.think_all()
    assert (world.record().is_stopped, images(world)) == (True, set())
