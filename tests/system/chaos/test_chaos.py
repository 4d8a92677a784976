"""A fresh seed of the random test. Each episode is a test, so that each has its own time limit.

A failure prints the seed and the command that replays it.
"""

import os
import secrets

import pytest

from tests.system.chaos.run import Run, chaos_cluster

pytestmark = [pytest.mark.steps, pytest.mark.alone]  # beside another cluster, WordPress is rightly called slow
EPISODES = int(os.environ.get("ORCA_CHAOS_EPISODES", "5"))
"""The four that every seed begins with, and one of any other kind."""


@pytest.fixture(scope="module")
def cluster():
    with chaos_cluster() as running:
        yield running


@pytest.fixture(scope="module")
def run(cluster):
    with Run(cluster, secrets.randbelow(10**6)) as running:
        yield running


def test_workload_starts_and_responds_on_every_host(cluster, run):
    run.start()


@pytest.mark.parametrize("episode", range(1, EPISODES + 1))
def test_episode_violates_no_check_and_converges(cluster, run, episode):
    run.play_episode()
