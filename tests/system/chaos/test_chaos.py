"""One fixed seed of the random test. Each episode is a test, so that each has its own time limit."""

import os

import pytest

from tests.system.chaos.run import Run, chaos_cluster

pytestmark = [pytest.mark.steps, pytest.mark.alone]  # beside another cluster, WordPress is rightly called slow
SEED = 1116
EPISODES = int(os.environ.get("ORCA_CHAOS_EPISODES", "6"))


@pytest.fixture(scope="module")
def cluster():
    with chaos_cluster() as running:
        yield running


@pytest.fixture(scope="module")
def run(cluster):
    with Run(cluster, SEED) as running:
        yield running


def test_workload_starts_and_responds_on_every_host(cluster, run):
    run.start()


@pytest.mark.parametrize("episode", range(1, EPISODES + 1))
def test_episode_violates_no_check_and_converges(cluster, run, episode):
    run.play_episode()
