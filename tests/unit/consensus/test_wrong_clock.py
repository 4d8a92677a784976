"""Nothing is deleted or stays stuck because a node has followed a wrong clock."""

from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from consensus.scheduler.context import build_context
from consensus.scheduler.failover.controller import plan_failover
from consensus.state.commands import CreateApiToken
from node.app_data.backups.job_catalog import file_jobs
from node.app_data.backups.schedule import is_due
from node.workloads.log_archive.retention import expired
from orca.model.access.roles_and_ca_states import ApiRole
from orca.model.services.views import RolloutState
from tests.support.consensus.desired_state import make_spec
from tests.support.host_clock import DAY, HOUR, YEAR
from tests.unit.consensus.scheduler.test_deploy_jobs import MIGRATE
from tests.unit.consensus.scheduler.test_staged_rollout import CANARY, PROBED, rolled_out
from tests.unit.consensus.state.test_acme_orders import N1, N2, Ordering
from tests.unit.consensus.state.test_backups import Saving
from tests.unit.consensus.state.test_notifications import Told
from tests.unit.consensus.test_replica import Bench
from tests.unit.node.services.restores.test_after_removal import taken_down


def token(name, at_ms):
    fields = {"secret_hash": bytes(32), "role": ApiRole.ADMIN, "actor": "ann"}
    return CreateApiToken(request_id=name, token=name, name=name, at_ms=at_ms, expires_at_ms=at_ms + DAY, **fields)


@pytest.mark.parametrize(("jump_ms", "kept"), [(YEAR, {"old", "new"}), (0, {"new"})])
def test_new_token_prunes_only_what_has_expired_beyond_doubt(jump_ms, kept):
    bench = Bench()
    bench.step(bench.replica.propose(token("old", 1)))
    bench.replica.clock_jump_ms = lambda: jump_ms
    bench.step(bench.replica.propose(token("new", YEAR)))
    assert bench.replica.state.api_tokens.keys() == kept


@pytest.mark.parametrize("jump_ms", [YEAR, -HOUR])
async def test_removed_project_keeps_its_history_during_a_doubted_jump(jump_ms):
    world = await taken_down()
    world.run()
    situation = build_context(world.state, replace(world.observed, clock_jump_ms=jump_ms), world.at_ms + jump_ms)
    assert plan_failover(situation, world.ids).command is None


async def test_removed_services_outlast_a_doubted_jump():
    world = await taken_down()
    former = world.state.former_services["shop"]
    assert not world.put(make_spec(), at_ms=world.at_ms + YEAR, doubted_ms=YEAR).error
    assert world.state.former_services["shop"] == former


async def test_deletion_from_the_future_expires_in_the_usual_time():
    world = await taken_down()
    deletion = replace(world.group.deletion, recorded_at_ms=YEAR, until_ms=YEAR + DAY)
    world.state.failover["shop"] = world.group.revised(deletion=deletion)
    world.run()
    assert world.group.deletion.until_ms == pytest.approx(world.at_ms + DAY, abs=HOUR)


@pytest.mark.parametrize("make", [Ordering, Told])
@pytest.mark.parametrize(("schema", "error"), [(5, "conflict"), (6, "")])
def test_claim_from_the_future_is_taken_over(make, schema, error):
    cluster = make()
    cluster.state.schema = schema
    cluster.at_ms += DAY
    cluster.claim(N1)
    cluster.at_ms -= DAY
    assert cluster.claim(N2) == error


def test_backup_schedule_from_the_future_begins_now():
    cluster = Saving()
    cluster.state.backups = replace(cluster.backups, since_ms=cluster.at_ms + HOUR)
    (job,) = file_jobs(cluster.state)
    assert is_due(job, cluster.at_ms)
    assert not is_due(replace(job, awaits_rollout=True), cluster.at_ms)
    assert not cluster.claim()


@pytest.mark.parametrize("deploy", [{}, MIGRATE | {"before_timeout_s": 600.0}])
def test_rollout_from_the_future_fails_in_the_usual_time(deploy):
    world = rolled_out(replicas=1)
    world.put(make_spec(image="web:2", deploy=deploy | {"auto_rollback": False}, **PROBED), at_ms=YEAR)
    world.think_all()
    assert world.record().rollout.state is RolloutState.PROGRESSING
    world.at_ms += HOUR
    world.think_all()
    assert world.record().rollout.state is RolloutState.FAILED


def test_canary_from_the_future_restarts_its_timer():
    world = rolled_out(replicas=3)
    world.at_ms += DAY
    world.put(make_spec(image="web:2", replicas=3, deploy={**CANARY, "auto_promote_s": 600.0}, **PROBED))
    for _ in range(5):
        world.think_all()
        world.obey()
    world.at_ms -= DAY
    world.think_all()
    assert world.record().rollout.ended_at_ms == world.at_ms


def test_log_segment_from_the_future_expires_with_the_next():
    log = [SimpleNamespace(last_ms=at_ms, is_closed=False) for at_ms in (1, YEAR, 2, YEAR, DAY)]
    assert expired([log], HOUR, DAY) == log[:3]


async def test_restore_warns_of_a_time_that_occurred_twice():
    world = await taken_down()
    history = world.operations.sources.history
    ask_owner = history.call

    async def ambiguous(node, query):
        reply = await ask_owner(node, query)
        return replace(reply, found=replace(reply.found, is_ambiguous=True))

    history.call = ambiguous
    assert "clock was set back" in str(await world.plan_restore(at_ms=world.deleted_at_ms))
