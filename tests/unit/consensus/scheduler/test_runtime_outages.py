"""Replicas on a live node whose engine is down."""

import pytest

from node.services.views import service_view
from orca.model.spec.service import DisconnectSpec, MountSpec, PlacementSpec, PortSpec, ServiceMode, SingletonSpec
from tests.support.consensus.desired_state import make_spec
from tests.unit.consensus.scheduler.three_nodes import ThreeNodes


@pytest.mark.parametrize("fields", [{}, {"replicas": 6}, {"ports": (PortSpec(port=80, host_port=8080),)}])
def test_stateless_replicas_move_once_the_engine_has_had_time_to_restart(fields):
    cluster = ThreeNodes.running(make_spec(**fields))
    before = cluster.copies()
    node = before[0].node
    cluster.stop_docker(node)
    cluster.run_for(19)
    assert cluster.copies() == before
    cluster.run_for(6)
    assert len(cluster.live()) == len(before)
    assert node not in cluster.where(), "it would still get traffic"
    cluster.start_docker(node)
    cluster.settle()
    assert len(cluster.copies()) == len(before)


@pytest.mark.parametrize(
    "fields",
    [
        {"mounts": (MountSpec(target="/data", source="data"),)},
        {"mounts": (MountSpec(target="/data", source="data", shared=True),)},
        {"singleton": SingletonSpec()},
        {"ports": ()},
        {"mode": ServiceMode.GLOBAL},
        {"disconnect": DisconnectSpec(replace_after_s=None)},
        {"placement": PlacementSpec(node="a"), "deploy": {"max_unavailable": 1}},
    ],
)
def test_replica_that_must_not_exist_twice_or_cannot_move_is_left_alone(fields):
    cluster = ThreeNodes.running(make_spec(**fields))
    before = cluster.copies()
    cluster.stop_docker(before[0].node)
    cluster.run_for(60)
    assert cluster.copies() == before


def test_unobserved_replica_is_not_shown_as_ready():
    cluster = ThreeNodes.running(make_spec())
    cluster.stop_docker(*cluster.hosts())
    view = service_view(cluster.state, cluster.record(), cluster.statuses, "")
    assert view.ready == 0
    assert view.allocations[0].is_unknown
