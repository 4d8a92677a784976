"""The time that an old replica takes to stop does not count against a rollout's deadline."""

import pytest

from orca.model.replicas.allocation import Phase
from orca.model.services.views import RolloutState
from orca.model.spec.service import PlacementSpec, PortSpec
from tests.support.consensus.desired_state import make_spec
from tests.unit.consensus.scheduler.three_nodes import ThreeNodes

ALONE = {"ports": (PortSpec(port=80, host_port=8080),), "placement": PlacementSpec(node="a")}


def state_after(cluster, seconds):
    for _ in range(seconds):
        cluster.at_ms += 1000
        cluster.think_all()
    return cluster.record().rollout.state


def stopping(name):
    cluster = ThreeNodes.running(make_spec(name, stop_timeout_s=300, **ALONE))
    (old,) = cluster.live(name)
    cluster.put(make_spec(image="web:2", **ALONE), prune=("default",))
    cluster.think_all()
    cluster.report(old.id, Phase.STOPPING)
    return cluster, old


@pytest.mark.parametrize("name", ["web", "renamed"])
@pytest.mark.parametrize("seconds", [110, 119, 130, 290])
def test_new_replica_gets_the_whole_deadline(name, seconds):
    cluster, old = stopping(name)
    assert state_after(cluster, seconds) is RolloutState.PROGRESSING
    cluster.report(old.id, Phase.STOPPED)
    assert state_after(cluster, 120) is RolloutState.PROGRESSING
    assert state_after(cluster, 2) is RolloutState.FAILED


def test_replica_that_never_stops_fails_the_rollout():
    cluster, _ = stopping("web")
    assert state_after(cluster, 800) is RolloutState.FAILED
