"""The phases of an update, with the real policy, state machine and scheduler."""

import pytest
from msgspec.structs import replace

from consensus.state.commands import AcquireLock
from consensus.state.commands.failover import SwitchProject
from consensus.state.commands.following import SkipImages
from consensus.state.commands.restores import CancelRestore
from consensus.state.commands.volume_transfers import RemoveVolume
from consensus.state.handlers.updates.phases import abandon_updates
from consensus.state.queries.backups import needed_sources
from consensus.state.queries.restores.undone_releases import UndoneReleases
from consensus.state.snapshot import decode_snapshot, encode_snapshot
from node.app_data.history.snapshot_restore import pool_work
from node.services.updates.policy import REHEARSAL_S_MAX, Action, Step, downtime_problem, may_retry
from node.services.updates.progress import queued_view
from orca.errors import ConflictError, InvalidRequestError, NotAvailableError
from orca.model.failover.reports import SnapshotId
from orca.model.replicas.allocation import Phase
from orca.model.restores.views import RestorePhase
from orca.model.spec.rollout import DeployStrategy
from orca.model.spec.service import DependencySpec, MountKind, MountSpec
from orca.model.updates.progress import UpdatePhase
from tests.support.consensus.scheduler.failover_world import app
from tests.support.node.restores import KEPT
from tests.support.node.update_world import UpdateWorld, version

BEFORE_THE_GATE = [UpdatePhase.CONTROL, UpdatePhase.REHEARSING, UpdatePhase.PREPARING]
BEHIND_THE_GATE = [UpdatePhase.SHUTTING, UpdatePhase.KEEPING, UpdatePhase.APPLYING]


@pytest.fixture
def world():
    world = UpdateWorld.running(version(1))
    world.begin_update(version(2))
    return world


def has_no_preview(world):
    return all(preview.expires_at_ms <= world.at_ms for preview in world.state.project_copies.values())


def test_production_changes_only_behind_the_gate_and_after_its_data_is_kept(world):
    replicas = world.state.allocations_of("shop/web")
    world.go_to(UpdatePhase.SHUTTING)
    assert world.state.allocations_of("shop/web") == replicas
    assert decode_snapshot(encode_snapshot(world.state)).updates == world.state.updates

    world.go_to(UpdatePhase.APPLYING)
    assert (world.update.is_shut, world.running_code()) == (True, {"web": "2"})
    assert {source.snapshot for source in needed_sources(world.state, world.at_ms)} == {KEPT}

    world.go_to(UpdatePhase.DONE)
    assert not world.update.is_shut
    assert has_no_preview(world)


@pytest.mark.parametrize("phase", [*BEFORE_THE_GATE, *BEHIND_THE_GATE])
def test_failure_in_any_phase_ends_open_with_the_earlier_release(world, phase):
    world.go_to(phase)
    world.report_phase(failure="no luck")
    world.go_to(UpdatePhase.UNDONE if phase is UpdatePhase.APPLYING else UpdatePhase.ABANDONED)
    assert world.running_code() == {"web": "1"}
    assert has_no_preview(world)


@pytest.mark.parametrize("steps", [1, 2], ids=["stopping", "snapshot"])
def test_services_start_again_if_their_data_is_not_kept_in_time(world, steps):
    world.go_to(UpdatePhase.KEEPING)
    for _ in range(steps):
        world.take_step()
    assert world.running_code() == {}

    world.at_ms += 300_000
    world.go_to(UpdatePhase.ABANDONED)
    assert world.running_code() == {"web": "1"}


def test_undo_puts_the_data_back_before_it_returns_added_and_removed_services():
    world = UpdateWorld.running(version(1), version(1, "old", volume=""))
    world.begin_update(version(2), version(2, "new", volume="more"), prune_projects=("shop",))
    world.go_to(UpdatePhase.APPLYING)
    assert world.running_code() == {"web": "2", "new": "2"}

    world.report_phase(failure="status 500")
    world.run()
    assert (world.restore.phase, world.running_code()) == (RestorePhase.REVERTING, {})
    assert [source.snapshot for source in world.restore.pending] == [KEPT]

    world.go_to(UpdatePhase.UNDONE)
    assert world.running_code() == {"web": "1", "old": "1"}
    assert "shop/new" not in world.state.services


def test_undo_overwrites_nothing_until_the_data_of_the_failed_release_is_kept(world):
    world.go_to(UpdatePhase.APPLYING)
    world.report_phase(failure="status 500")
    world.report_work(failure="no snapshot could be taken")
    assert pool_work(world.state, world.group).keeps_failed_update

    left = tuple(replace(source, snapshot=SnapshotId(7, 7)) for source in world.restore.pending)
    world.report_work(kept=left)
    world.report_work(kept=left)  # the owner repeats a report whose outcome it has not seen
    work = pool_work(world.state, world.group)
    assert not work.keeps_failed_update
    assert [source.snapshot for source in work.sources] == [KEPT]

    world.go_to(UpdatePhase.UNDONE)
    assert world.restore.left_by_update == left


def test_deploy_warns_before_it_brings_back_an_undone_release(world):
    world.go_to(UpdatePhase.APPLYING)
    failed = world.state.services["shop/web"].current
    world.report_phase(failure="it has erased a table")
    world.go_to(UpdatePhase.UNDONE)
    assert UndoneReleases(world.state, "shop").release_of(failed.spec, failed.template) == 2


def test_late_failure_of_a_former_leader_undoes_nothing_once_clients_are_in(world):
    world.go_to(UpdatePhase.DONE)
    assert world.report_phase(phase=UpdatePhase.APPLYING, failure="too late").error == "conflict"
    assert (world.restore.phase, world.running_code()) == (RestorePhase.DONE, {"web": "2"})


@pytest.mark.parametrize("is_undoing", [False, True])
def test_recovered_state_puts_no_data_back_because_the_gate_may_have_opened(world, is_undoing):
    world.go_to(UpdatePhase.APPLYING)
    if is_undoing:
        world.report_phase(failure="status 500")
    abandon_updates(world.state, world.state.revision, world.at_ms)
    assert (world.update.phase, world.restore.pending) == (UpdatePhase.FAILED, ())


def test_undo_that_is_given_up_leaves_the_services_stopped(world):
    world.go_to(UpdatePhase.APPLYING)
    world.report_phase(failure="status 500")
    world.order(CancelRestore, project="shop", gives_up=True)
    world.run()
    assert (world.update.phase, world.running_code()) == (UpdatePhase.FAILED, {})


def test_takeover_undoes_a_migration_that_it_may_have_cut_short(world):
    world.go_to(UpdatePhase.APPLYING)
    world.departed[world.group.owner] = world.at_ms
    world.nodes = tuple(node for node in world.nodes if node.id != world.group.owner)
    world.run(20)
    assert (world.update.phase, world.update.is_release_at_fault) == (UpdatePhase.UNDOING, False)


def update_with_lost_frontend(phase):
    """Return a world that has lost a node with a frontend, but not the owner, since the update entered `phase`."""
    specs = {number: (version(number, "db"), version(number, volume="", replicas=3)) for number in (1, 2)}
    world = UpdateWorld.running(*specs[1])
    world.begin_update(*specs[2])
    world.go_to(phase)

    nodes = {replica.node for replica in world.state.allocations_of("shop/web")}
    lost = min(nodes - {world.group.owner})
    world.lose(world.state.nodes[lost].name)
    world.run(20)
    return world


def test_gate_opens_without_a_lost_replica_that_was_replaced():
    world = update_with_lost_frontend(UpdatePhase.APPLYING)
    assert world.step().action is Action.CHECK_PRODUCTION


def test_update_ends_at_once_if_a_replica_that_must_stop_is_lost():
    step = update_with_lost_frontend(UpdatePhase.KEEPING).step()
    assert (step.action, step.is_release_at_fault) == (Action.FAIL, False)
    assert "its node is lost" in step.reason


def test_service_whose_only_replica_is_lost_is_not_healthy(world):
    world.go_to(UpdatePhase.APPLYING)
    world.lose(world.state.nodes[world.group.owner].name)
    world.at_ms += 30_000
    assert world.step().action is Action.WAIT


def test_switchover_waits_for_the_gate_to_open(world):
    world.go_to(UpdatePhase.APPLYING)
    successor = world.group.standbys[0]
    world.order(SwitchProject, project="shop", node=successor)
    world.run()
    assert world.group.owner != successor

    world.go_to(UpdatePhase.DONE)
    assert world.group.owner == successor


@pytest.mark.parametrize("number", [1, 3], ids=["unchanged", "changed"])
@pytest.mark.parametrize("phase", BEFORE_THE_GATE)
def test_deploy_wins_until_the_gate_shuts(world, phase, number):
    world.go_to(phase)
    assert not world.put(version(number)).error
    assert world.update.phase is UpdatePhase.ABANDONED
    assert has_no_preview(world)


@pytest.mark.parametrize("phase", BEHIND_THE_GATE)
def test_deploy_is_rejected_behind_the_gate(world, phase):
    world.go_to(phase)
    assert "is being updated" in world.put(version(3)).message


def test_gate_does_not_shut_during_a_lock(world):
    world.go_to(UpdatePhase.PREPARING)
    world.order(AcquireLock, projects=("shop",))
    assert (world.step().action, "locked" in world.step().reason) == (Action.WAIT, True)


def test_update_of_a_token_that_is_gone_is_abandoned():
    world = UpdateWorld.running(version(1))
    world.begin_update(version(2), actor="token:revoked")
    assert (world.update.phase, world.update.failure) == (
        UpdatePhase.ABANDONED,
        "token:revoked may no longer deploy shop",
    )


def test_services_stop_before_those_that_they_depend_on():
    depends_on = (DependencySpec(service="db"),)
    world = UpdateWorld.running(version(1, depends_on=depends_on), version(1, "db", volume="rows"))
    world.begin_update(version(2, depends_on=depends_on))
    world.go_to(UpdatePhase.SHUTTING)
    assert [step.stops for step in world.go_to(UpdatePhase.DONE) if step.stops] == [("shop/web",), ("shop/db",)]
    assert world.running_code() == {"web": "2", "db": "1"}


@pytest.fixture
def world_with_worker():
    worker = version(1, "worker", depends_on=(DependencySpec(service="web"),))
    world = UpdateWorld.running(version(1, volume="rows"), worker)
    world.begin_update(version(2, volume="rows"), worker)
    return world


@pytest.mark.parametrize(
    ("failing", "outcome"),
    [
        (None, UpdatePhase.DONE),
        (UpdatePhase.KEEPING, UpdatePhase.ABANDONED),
        (UpdatePhase.APPLYING, UpdatePhase.UNDONE),
    ],
)
def test_unchanged_service_keeps_its_replica(world_with_worker, failing, outcome):
    world = world_with_worker
    replicas = world.state.allocations_of("shop/worker")
    if failing is not None:
        world.go_to(failing)
        world.take_step()
        world.report_phase(failure="no luck")
    world.go_to(outcome)
    assert world.state.allocations_of("shop/worker") == replicas
    assert "worker" in world.running_code()


def test_unchanged_service_waits_for_its_dependency_and_does_not_run_during_an_undo(world_with_worker):
    world = world_with_worker
    world.go_to(UpdatePhase.APPLYING)
    (web,) = [one for one in world.state.allocations_of("shop/web") if one.revision == 2]
    world.report(web.id, Phase.STARTING)
    assert world.step().action is Action.WAIT

    world.report(web.id, Phase.RUNNING, is_ready=True)
    assert world.take_step().resumes == ("shop/worker",)
    world.report_phase(failure="status 500")
    world.run()
    assert (world.restore.phase, world.running_code()) == (RestorePhase.REVERTING, {})


def test_control_is_restarted_before_its_baseline_is_taken(world):
    actions = [step.action for step in world.go_to(UpdatePhase.REHEARSING) if step.action is not Action.WAIT]
    assert actions[-4:] == [Action.STOP_SERVICES, Action.WATCH_FILES, Action.RESUME_SERVICES, Action.RECORD_BASELINE]


@pytest.mark.parametrize("phase", [*BEFORE_THE_GATE, *BEHIND_THE_GATE])
def test_user_can_cancel_an_update_until_the_gate_shuts(world, phase):
    world.go_to(phase)
    world.apply(SkipImages(request_id="skip", at_ms=world.at_ms, actor="ann", project="shop"))
    assert world.update.phase is (UpdatePhase.ABANDONED if phase in BEFORE_THE_GATE else phase)


def test_rehearsal_outlasts_the_rollouts_deadline_but_not_an_hour(world):
    world.go_to(UpdatePhase.REHEARSING)
    world.never_ready = {f"{world.update.preview}/web"}
    world.take_step()
    world.at_ms += 600_000
    world.run()
    assert world.step().action is Action.WAIT

    world.at_ms += int(REHEARSAL_S_MAX * 1000)
    world.go_to(UpdatePhase.ABANDONED)
    assert "web is not healthy" in world.update.failure


@pytest.mark.parametrize("jump_ms", [100_000, -86_400_000])
def test_gate_has_a_deadline_even_if_the_clock_is_set_back(world, jump_ms):
    world.go_to(UpdatePhase.APPLYING)
    world.at_ms += jump_ms
    assert world.step().action is Action.FAIL


def test_crash_repeats_the_checks_and_a_crash_loop_fails_them(world):
    world.go_to(UpdatePhase.APPLYING)
    first_check = world.step()
    ((replica, _),) = first_check.replicas

    world.report(replica, Phase.RUNNING, is_ready=True, restarts=1)
    assert world.step() == first_check._replace(replicas=((replica, 1),))
    world.report(replica, Phase.BACKOFF, restarts=5)
    assert (world.step().action, world.step().is_release_at_fault) == (Action.FAIL, True)


def test_slow_release_needs_a_longer_downtime(world):
    assert downtime_problem(world.update, 150) == ""
    assert "allow 10m" in downtime_problem(world.update, 240)


def test_second_update_waits_for_its_turn_and_then_gets_its_whole_time(world):
    world.put(replace(version(1, volume="", failover=None), project="blog"))
    world.run()
    world.begin_update(replace(version(2, volume="", failover=None), project="blog"))
    waiting = world.state.updates["blog"]
    assert "after the update of shop" in queued_view(world.state, waiting, lambda _: True).text
    assert "shop" not in queued_view(world.state, waiting, lambda project: project == "blog").text

    world.go_to(UpdatePhase.DONE)
    assert world.state.updates["blog"].phase_at_ms == world.update.phase_at_ms


@pytest.mark.parametrize(("failure", "outcome", "code"), [("", "done", "2"), ("status 500", "undone", "1")])
def test_project_without_data_is_rolled_out_and_back_without_a_gate(failure, outcome, code):
    fields = {"volume": "", "failover": None, "deploy": {"strategy": DeployStrategy.CANARY}}
    world = UpdateWorld.running(version(1, **fields))
    world.begin_update(version(2, **fields))
    world.go_to(UpdatePhase.APPLYING)
    if failure:
        world.report_phase(failure=failure)
    world.go_to(UpdatePhase(outcome))
    assert (world.update.shut_at_ms, world.running_code()) == (None, {"web": code})


async def test_user_can_undo_only_the_latest_update(world):
    world.go_to(UpdatePhase.DONE)
    world.begin_update(version(3))
    world.go_to(UpdatePhase.DONE)
    assert len(world.restore.replaced) == 1

    await world.complete(is_undo=True)
    assert world.running_code() == {"web": "2"}


def test_unchanged_release_needs_no_update():
    assert UpdateWorld.running(version(1)).begin_command(version(1)) is None


@pytest.mark.parametrize(
    ("fields", "reason"),
    [
        ({"failover": None}, "has no snapshots"),
        ({"mounts": (MountSpec(target="/nfs", source="nfs", shared=True),)}, "shared storage"),
        ({"mounts": (MountSpec(target="/old", source="/srv/old", kind=MountKind.BIND),)}, "not in the pool"),
        ({"env": {"DATABASE_URL": "postgresql+psycopg://u:p@rds.example.com/shop"}}, "DATABASE_URL of web"),
        ({"env": {"WORDPRESS_DB_HOST": "10.0.0.5:3306"}}, "WORDPRESS_DB_HOST of web"),
        ({"env": {"PGHOST": "elsewhere"}}, "PGHOST of web"),
        ({"routes": ()}, "no way in"),
    ],
)
def test_release_that_cannot_be_copied_or_gated_is_refused(fields, reason):
    with pytest.raises(ConflictError, match=reason):
        UpdateWorld.running(version(1)).begin_command(app(**fields))


def test_databases_of_the_project_are_no_obstacle():
    env = {"DB_HOST": "web:5432", "PGHOST": "/run/postgresql", "URL": "redis://:p@ss@web/0", "MYSQL_ROOT_HOST": "any"}
    assert UpdateWorld.running(version(1)).begin_command(app(env=env)).has_data


@pytest.mark.parametrize(
    ("action", "error", "failing_s", "is_retried"),
    [
        (Action.FETCH_IMAGES, NotAvailableError, 30, True),
        (Action.FETCH_IMAGES, NotAvailableError, 90, False),
        (Action.START_PREVIEW, InvalidRequestError, 0, False),
        (Action.CONFIRM_SHUT, NotAvailableError, 0, False),
    ],
)
def test_step_is_retried_briefly_unless_that_is_futile_or_holds_up_clients(action, error, failing_s, is_retried):
    assert may_retry(Step(action), error("no luck"), failing_s) is is_retried


def test_volume_that_an_undo_would_need_cannot_be_removed():
    world = UpdateWorld.running(version(1), version(1, "old", volume="more"))
    world.begin_update(version(2), prune_projects=("shop",))
    world.go_to(UpdatePhase.APPLYING)
    assert world.apply(RemoveVolume(**world._stamp(), volume="shop/more", removal="r1")).error == "conflict"

    world.report_phase(failure="status 500")
    world.go_to(UpdatePhase.UNDONE)
    assert (world.running_code(), world.group.volume_ids) == ({"web": "1", "old": "1"}, {"shop/data", "shop/more"})


def test_update_with_the_request_id_of_the_last_one_is_rejected(world):
    """It would take the earlier checkpoint for its own, and its undo would lose every write since."""
    world.go_to(UpdatePhase.DONE)
    del world.state.requests[world.update.id]
    outcome = world.apply(world.begin_command(version(3), request_id=world.update.id))
    assert (outcome.error, world.update.phase) == ("conflict", UpdatePhase.DONE)


async def test_update_keeps_the_data_that_an_earlier_restore_has_replaced():
    world = UpdateWorld.running(version(1))
    await world.complete(at_ms=world.at_ms)
    (replaced,) = world.restore.replaced
    world.begin_update(version(2))
    world.go_to(UpdatePhase.DONE)
    assert replaced in world.restore.replaced
