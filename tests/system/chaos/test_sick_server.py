"""Each fault of a server that keeps running, on the owner of WordPress and the primary of a replicated Postgres."""

import pytest

from tests.support.lengths import first_only
from tests.system.chaos.run import Run, chaos_cluster
from tests.system.chaos.schedule import SICKNESSES, Episode, Step
from tests.system.chaos.workload import PRESS

pytestmark = [pytest.mark.steps, pytest.mark.alone]  # beside another cluster, WordPress is rightly called slow


@pytest.fixture(scope="module")
def run():
    with chaos_cluster() as cluster, Run(cluster, seed=0, echo=print) as running:
        yield running


def test_workload_starts_and_responds_on_every_host(run):
    run.start()


def test_dump_on_slow_disks_moves_nothing_and_fails_no_write(run):
    run.dump()


def test_writes_resume_when_gossip_fails_on_an_owner_that_also_leads(run):
    run.move_owner_to_leader()
    run.move_primary_to_owner()
    run.play_episode(Episode((Step("late_gossip", PRESS, "dropped"), Step("resumes", PRESS)), hold_s=0))


@pytest.mark.parametrize(("kind", "variant"), first_only(SICKNESSES, len(dict(SICKNESSES))))
def test_writes_resume_without_a_command_and_none_is_lost(run, kind, variant):
    run.move_primary_to_owner()
    run.play_episode(Episode((Step(kind, PRESS, variant), Step("resumes", PRESS)), hold_s=0))
