"""Plan a restore, and follow it through the state machine and the scheduler."""

import pytest
from msgspec.structs import replace

from consensus.state.commands import RemoveService, RestartService, ScaleService, StartService, StopService
from consensus.state.commands.backups import SetBackupRepository
from consensus.state.commands.restores import CancelRestore, ForgetReplacedData
from consensus.state.commands.services_and_plans import RemoveServices
from consensus.state.handlers.restores.phases import abandon_restores
from consensus.state.records.backup_repository import RepositorySettings
from consensus.state.snapshot import decode_snapshot, encode_snapshot
from node.app_data.history.snapshot_restore import pool_work
from node.app_data.restores.events import RestoreEvents
from node.app_data.restores.repository_driver import next_work
from orca.cli.data.restores.output import failure_of
from orca.errors import ConflictError, InvalidRequestError, NotAvailableError, NotFoundError
from orca.model.replicas.allocation import Phase
from orca.model.restores.views import UNDO_MS, RestorePhase, SourceKind
from orca.model.spec.rollout import DeploySpec, JobSpec
from orca.model.spec.service import RestartPolicy, RestartSpec
from tests.support.consensus.scheduler.failover_world import app
from tests.support.node.restores import KEPT, RestoreWorld

HOUR = 3_600_000
OLD, NEW = {"web": "1", "db": None}, {"web": "2", "db": None}


def web(version, **fields):
    return replace(app(env={"VERSION": version}, routes=()), **fields)


def deploy(world, *specs):
    world.at_ms += 60_000
    world.snapshots.append(world.at_ms - 1)
    assert not world.put(*specs).error
    world.run()


def released(db=None):
    world = RestoreWorld.running(web("1"), db or app("db", "db"))
    deploy(world, web("2"))
    assert world.running_code() == NEW
    return world


def with_repository(world, **stored):
    world.order(SetBackupRepository, runner="n-a", settings=RepositorySettings(url="/r"))
    world.stored = {f"shop/{volume}": at_ms for volume, at_ms in stored.items()}
    return world


def mixed():
    """The volume `db` is outside the pool."""
    world = released(app("db", "db", failover=None))
    return with_repository(world, db=world.snapshots[0])


async def test_nothing_runs_until_the_data_is_replaced_and_then_the_earlier_code_does():
    world = released()
    await world.begin(before_release=0)
    for phase in (RestorePhase.KEEPING, RestorePhase.REPLACING):
        assert (world.restore.phase, world.running_code()) == (phase, {})
        assert decode_snapshot(encode_snapshot(world.state)).restores == world.state.restores
        world.report_work()
    assert (world.restore.phase, world.running_code()) == (RestorePhase.DONE, OLD)


async def test_undo_brings_back_the_kept_data_and_the_later_code_and_can_be_undone():
    world = released()
    await world.complete(before_release=0)
    assert {source.snapshot for source in (await world.plan_restore(is_undo=True)).sources} == {KEPT}
    await world.complete(is_undo=True)
    assert world.running_code() == NEW
    await world.complete(is_undo=True)
    assert world.running_code() == OLD


async def test_repeating_the_command_returns_to_the_same_data_and_code():
    world = released()
    first = await world.plan_restore(before_release=0)
    await world.complete(before_release=0)
    await world.complete(before_release=0)
    assert (world.restore.sources, world.running_code()) == (first.sources, OLD)


async def test_the_first_snapshot_of_restored_data_belongs_to_the_restored_code():
    world = released()
    await world.begin(before_release=0)
    world.report_work()
    world.snapshots.append(world.at_ms - 1)
    world.report_work()
    await world.complete(at_ms=world.at_ms)
    assert world.running_code() == OLD


async def test_undo_does_not_skip_a_restore_that_had_nothing_to_keep():
    world = released()
    await world.complete(before_release=0)
    await world.begin(before_release=0)
    world.report_work(kept=())
    world.report_work()
    with pytest.raises(NotFoundError, match="replaced only empty or lost volumes"):
        await world.begin(is_undo=True)


async def test_keep_release_restores_only_the_data():
    world = released()
    await world.complete(before_release=0, keeps_release=True)
    assert world.running_code() == NEW


async def test_the_code_is_that_of_the_data_and_not_of_the_requested_time():
    world = released()
    plan = await world.plan_restore(at_ms=world.at_ms)
    assert (plan.release, plan.present_release, [one.revision for one in plan.services]) == (1, 2, [1])


async def test_a_service_that_is_newer_than_the_data_stays_stopped_until_the_undo():
    world = released()
    deploy(world, app("mailer", "", env={"VERSION": "3"}))
    await world.complete(before_release=0)
    assert world.running_code() == NEW
    await world.complete(is_undo=True)
    assert world.running_code() == NEW | {"mailer": "3"}


async def test_a_second_restore_to_a_later_time_starts_what_the_first_has_stopped():
    world = released()
    deploy(world, app("mailer", "", env={"VERSION": "3"}))
    world.snapshots.append(later := world.at_ms - 1)
    await world.complete(before_release=2)
    await world.complete(at_ms=later)
    assert world.running_code() == NEW | {"mailer": "3"}


async def test_a_project_that_was_removed_and_deployed_again_returns_to_the_code_of_its_earlier_data():
    world = released()
    world.order(RemoveServices, project="shop")
    world.run()
    deploy(world, web("2"), app("db", "db"))
    await world.complete(at_ms=world.snapshots[0])
    assert world.running_code() == OLD


async def test_a_service_that_its_user_had_stopped_stays_so_but_returns_to_the_earlier_code():
    world = released()
    world.order(StopService, service="shop/web")
    await world.complete(before_release=0)
    assert world.running_code() == {"db": None}
    world.order(StartService, service="shop/web")
    world.run()
    assert world.running_code() == OLD


async def test_scaling_since_then_is_kept():
    world = RestoreWorld.running(web("1"), app("api", ""))
    world.at_ms += 60_000
    world.order(ScaleService, service="shop/api", replicas=3)
    await world.complete(at_ms=world.snapshots[0])
    assert len(world.copies("shop/api")) == 3


@pytest.mark.parametrize("fails", [False, True])
async def test_a_migration_that_is_interrupted_does_not_run_again_and_its_release_does_not_start(fails):
    world = RestoreWorld.running(web("1"), app("db", "db"))
    deploy(world, web("2", deploy=DeploySpec(before=JobSpec(command=("migrate",)))))
    assert world.running_code() == OLD | {"web-before": "2"}
    await world.begin(at_ms=world.at_ms, keeps_release=True)
    world.report_work()
    world.report_work(failure="no room" if fails else "")
    if fails:
        world.report_work()
    assert world.running_code() == OLD


async def test_a_job_that_has_finished_does_not_run_again():
    world = RestoreWorld.running(web("1"), replace(app("seed", ""), restart=RestartSpec(policy=RestartPolicy.NEVER)))
    (job,) = world.copies("shop/seed")
    world.report(job.id, Phase.COMPLETED)
    world.think_all()
    assert world.state.services["shop/seed"].results
    await world.complete(at_ms=world.at_ms)
    assert {one.id for one in world.state.allocations_of("shop/seed")} <= {job.id}
    assert not world.state.services["shop/seed"].is_stopped


async def test_a_failure_to_keep_the_data_changes_nothing():
    world = released()
    await world.begin(before_release=0)
    events = RestoreEvents()
    assert events.step(world.state, 0, is_leader=True) == []
    world.report_work(failure="no room")
    assert (world.restore.phase, world.restore.replaced, world.running_code()) == (RestorePhase.FAILED, (), NEW)
    assert [event.message for event in events.step(world.state, 1, is_leader=True)] == [
        "the restore of project shop has failed: no room"
    ]


async def test_no_volume_is_replaced_until_all_are_kept_and_the_pool_goes_first():
    world = mixed()
    await world.begin(before_release=0)
    world.report_work(pool_work(world.state, world.group).sources)
    assert (pool_work(world.state, world.group), next_work(world.state).phase) == (None, RestorePhase.KEEPING)
    world.report_work()
    assert (pool_work(world.state, world.group).phase, next_work(world.state)) == (RestorePhase.REPLACING, None)
    world.report_work(pool_work(world.state, world.group).sources)
    assert next_work(world.state).source.volume == "shop/db"


@pytest.mark.parametrize("is_cancelled", [False, True])
async def test_a_restore_that_ends_halfway_puts_every_volume_back_before_anything_starts(is_cancelled):
    world = mixed()
    await world.begin(before_release=0)
    world.report_work()
    world.report_work(pool_work(world.state, world.group).sources)
    if is_cancelled:
        world.order(CancelRestore, project="shop")
    else:
        world.report_work(failure="the repository is damaged")
    assert (world.restore.phase, world.running_code()) == (RestorePhase.REVERTING, {})
    assert [source.snapshot for source in pool_work(world.state, world.group).sources] == [KEPT]
    assert world.report_work(phase=RestorePhase.REPLACING).error == "conflict"
    world.report_work()
    assert (world.restore.phase, world.running_code()) == (RestorePhase.FAILED, NEW)


async def stuck():
    world = released()
    await world.begin(before_release=0)
    for failure in ("", "a disk has failed", "still failed"):
        world.report_work(failure=failure)
    assert (world.restore.is_stuck, world.running_code()) == (True, {})
    return world


async def test_a_stuck_restore_is_reported_until_it_ends():
    world, events = await stuck(), RestoreEvents()
    kinds = [[draft.kind.value for draft in events.step(world.state, now, is_leader=True)] for now in (0, 180, 400)]
    assert kinds == [[], ["restore.stalled"], []]
    world.report_work()
    kinds = [draft.kind.value for draft in events.step(world.state, 401, is_leader=True)]
    assert (kinds, world.running_code()) == (["restore.failed", "restore.resumed"], NEW)


async def test_giving_up_a_stuck_restore_starts_nothing_and_undo_brings_all_back():
    world = await stuck()
    world.order(CancelRestore, project="shop")
    assert world.restore.phase is RestorePhase.REVERTING
    with pytest.raises(ConflictError, match="still trying to put that data back"):
        await world.begin(is_undo=True)
    world.order(CancelRestore, project="shop", gives_up=True)
    world.run()
    assert (world.restore.phase, world.running_code()) == (RestorePhase.FAILED, {})
    await world.complete(is_undo=True)
    assert world.running_code() == NEW


async def test_a_stuck_restore_can_be_replaced_by_another_and_its_kept_data_stays():
    world = await stuck()
    kept = world.restore.kept
    await world.complete(before_release=0)
    assert (world.restore.replaced[0].sources, world.running_code()) == (kept, OLD)


@pytest.mark.parametrize("reports", [0, 1])
async def test_a_failure_after_a_stuck_restore_starts_nothing_on_the_mixture(reports):
    world = await stuck()
    kept = world.restore.kept
    await world.begin(before_release=0)
    for _ in range(reports):
        world.report_work()
    world.report_work(failure="still failed")
    assert (world.restore.phase, world.running_code()) == (RestorePhase.FAILED, {})
    assert "nothing was changed" not in failure_of("shop", (await world.operations.show("shop")).restore).hint
    await world.complete(is_undo=True)
    assert (world.restore.sources, world.running_code()) == (kept, NEW)


async def test_a_revert_names_the_volume_that_had_nothing_to_put_back():
    world = mixed()
    await world.begin(before_release=0)
    world.report_work(pool_work(world.state, world.group).sources)
    world.report_work(kept=())
    world.report_work(failure="no room")
    world.report_work()
    assert world.restore.failure.endswith("may have the restored data now: shop/db")


async def test_work_of_a_former_owner_does_not_count():
    world = released()
    await world.begin(before_release=0)
    epoch = world.group.epoch
    world.lose(world.state.nodes[world.group.owner].name)
    world.run(10)
    assert world.report_work(epoch=epoch).error == "conflict"
    assert not world.report_work(epoch=world.group.epoch).error


@pytest.mark.parametrize(
    ("command", "fields"),
    [
        (StartService, {"service": "shop/web"}),
        (RestartService, {"service": "shop/web", "template": "t+1"}),
        (RemoveService, {"service": "shop/web"}),
        (RemoveServices, {"project": "shop"}),
    ],
)
async def test_a_project_cannot_be_changed_during_its_restore(command, fields):
    world = released()
    await world.begin(before_release=0)
    assert "is being restored" in world.apply(command(**world._stamp(), **fields)).message
    assert "is being restored" in world.put(web("3")).message
    with pytest.raises(ConflictError, match="is being restored already"):
        await world.plan_restore(before_release=0)


async def test_a_restore_is_rejected_if_its_plan_no_longer_holds():
    world = released()
    plan = await world.plan_restore(before_release=0)
    deploy(world, web("3"))
    with pytest.raises(ConflictError, match="no longer do what its plan showed"):
        await world.begin(before_release=0, plan=plan.digest)
    await world.begin(before_release=0, plan=(await world.plan_restore(before_release=0)).digest)


@pytest.mark.parametrize(("later_ms", "kind"), [(10_000, SourceKind.SNAPSHOT), (20_000, SourceKind.BACKUP)])
async def test_the_repository_is_chosen_only_for_much_later_data(later_ms, kind):
    world = released()
    with_repository(world, db=world.snapshots[-1] + later_ms).at_ms += HOUR
    plan = await world.plan_restore(at_ms=world.at_ms)
    assert {source.volume: source.kind for source in plan.sources} == {
        "shop/data": SourceKind.SNAPSHOT,
        "shop/db": kind,
    }


async def test_a_plan_warns_if_its_volumes_are_from_different_instants():
    (warning,) = (await mixed().plan_restore(before_release=0)).warnings
    assert "instants 59s apart, so rows and files may not match" in warning
    assert (await released().plan_restore(before_release=0)).warnings == ()


async def test_snapshots_are_restored_with_a_warning_while_the_repository_is_unreachable():
    world = with_repository(released())
    world.stored, world.at_ms = NotAvailableError("no route to host"), world.at_ms + HOUR
    assert "no route to host" in (await world.plan_restore(at_ms=world.at_ms)).warnings[0]


async def test_an_owner_that_does_not_respond_does_not_make_an_older_backup_the_choice():
    world = with_repository(released(), db=1, data=1)
    world.snapshots = NotAvailableError("it is down")
    with pytest.raises(NotAvailableError, match="cannot search the snapshots of shop: it is down"):
        await world.plan_restore(at_ms=world.at_ms)
    assert len((await world.plan_restore(at_ms=world.at_ms, source="repository", keeps_release=True)).sources) == 2


async def test_a_volume_without_earlier_data_is_left_out_only_on_request():
    world = released(app("db", "db", failover=None))
    with pytest.raises(NotFoundError, match="no snapshot or backup of shop/db is from") as raised:
        await world.plan_restore(before_release=0)
    assert raised.value.hint.endswith("add --skip shop/db")
    assert (await world.plan_restore(before_release=0, skip=("db",))).skipped == ("shop/db",)


async def test_data_that_an_earlier_restore_replaced_is_a_source_for_its_time():
    world = mixed()
    await world.complete(before_release=0)
    world.stored = {}
    assert [source.part for source in (await world.plan_restore(at_ms=world.at_ms)).sources] == ["", "p"]


@pytest.mark.parametrize(
    ("fields", "error", "words"),
    [
        ({}, InvalidRequestError, "exactly one"),
        ({"at_ms": 2**52}, InvalidRequestError, "yet to come"),
        ({"at_ms": 1}, NotFoundError, "no snapshot or backup of shop/data, shop/db"),
        ({"before_release": 7}, NotFoundError, "deploy 7 is not on record; these are: 1, 2"),
        ({"before_release": 0, "skip": ("bd",)}, NotFoundError, "no volume 'shop/bd'; it has: shop/data, shop/db"),
        ({"before_release": 0, "skip": ("db", "data")}, InvalidRequestError, "no volume to restore"),
        ({"is_undo": True}, NotFoundError, "no restore of the last 7 days"),
    ],
)
async def test_bad_requests(fields, error, words):
    world = released()
    with pytest.raises(error, match=words):
        await world.begin(**fields)
    assert (world.state.restores, world.running_code()) == ({}, NEW)


async def test_replaced_data_is_needed_for_a_week_or_until_it_is_given_up():
    world = released()
    await world.complete(before_release=0)
    began_at_ms = world.restore.began_at_ms
    assert [len(world.restore.needed(began_at_ms + age_ms)) for age_ms in (UNDO_MS - 1, UNDO_MS)] == [2, 0]
    world.order(ForgetReplacedData, project="shop")
    assert world.restore.needed(began_at_ms) == []


@pytest.mark.parametrize(("reports", "running"), [(0, NEW), (1, {})])
async def test_a_cluster_backup_from_during_a_restore_never_starts_on_a_part_of_it(reports, running):
    world = released()
    await world.begin(before_release=0)
    for _ in range(reports):
        world.report_work()
    abandon_restores(world.state, world.at_ms)
    world.run()
    assert (world.restore.phase, world.running_code()) == (RestorePhase.FAILED, running)
