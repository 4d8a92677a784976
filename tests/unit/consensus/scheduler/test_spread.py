"""Replicas are spread over the hosts, and again after an outage."""

from collections import Counter

import pytest

from consensus.state.commands import AdmitNode
from consensus.state.commands.base import SCHEMA
from orca.model.spec.service import PlacementSpec, PlacementStrategy, Preference
from tests.support.consensus.desired_state import make_spec
from tests.unit.consensus.scheduler.three_nodes import ThreeNodes

ALL = ["n-a", "n-b", "n-c"]


def rebooted(cluster):
    cluster.power_off("n-c")
    cluster.settle()
    cluster.power_on("n-c")
    cluster.think_all()
    return cluster


@pytest.mark.parametrize(("used", "counts"), [(0, [4, 4, 4]), (10, [4, 4, 4]), (70, [1, 6, 5])])
def test_services_without_limits_are_spread_by_count_and_observed_memory(used, counts):
    cluster = ThreeNodes.running()
    cluster.change_facts("n-a", memory_used_percent=used)
    names = [f"s{number}" for number in range(12)]
    cluster.deploy(*map(make_spec, names))
    assert list(Counter(cluster.hosts(*names)).values()) == counts


def test_update_keeps_the_replicas_apart_although_one_host_is_emptier():
    cluster = ThreeNodes.running(make_spec(replicas=3))
    cluster.stable_since.clear()
    for node in ("n-a", "n-b"):
        cluster.change_facts(node, memory_used_percent=80)
    cluster.deploy(make_spec(image="web:2", replicas=3))
    assert cluster.hosts() == ALL


@pytest.mark.parametrize("each", [1, 3])
def test_spread_is_restored_start_first_once_the_host_is_stable(each):
    cluster = rebooted(ThreeNodes.running(make_spec(replicas=3 * each, deploy={"max_unavailable": 1})))
    cluster.run_for(40)
    rebooted(cluster)
    cluster.run_for(44)
    assert "n-c" not in cluster.hosts()
    for _ in range(20):
        cluster.think_all()
        assert cluster.serving("default/web") >= 3 * each
        cluster.run_for(1)
    assert cluster.hosts() == sorted(ALL * each)
    assert not cluster.state.settings.is_moving


def test_zones_are_evened_out_too():
    cluster = ThreeNodes.running()
    for node, zone in zip(ALL, "xxy", strict=True):
        cluster.change_facts(node, labels={"zone": zone})
    cluster.deploy(make_spec(replicas=2, placement=PlacementSpec(spread="zone")))
    rebooted(cluster).change_facts("n-c", labels={"zone": "y"})
    assert cluster.hosts() == ["n-a", "n-b"]
    cluster.settle()
    assert cluster.hosts()[1] == "n-c"


def test_target_that_dies_during_the_move_costs_no_replica():
    cluster = rebooted(ThreeNodes.running(make_spec(replicas=3)))
    cluster.run_for(45)
    cluster.think_all()
    assert "n-c" in cluster.hosts()
    cluster.power_off("n-c")
    cluster.settle()
    assert cluster.serving("default/web") == 3


@pytest.mark.parametrize(
    "placement",
    [
        PlacementSpec(rebalance=False),
        PlacementSpec(strategy=PlacementStrategy.BIN_PACK),
        PlacementSpec(prefer=(Preference(match="name == a"),)),
    ],
)
def test_service_that_does_not_want_the_spread_stays(placement):
    cluster = rebooted(ThreeNodes.running(make_spec(replicas=3, placement=placement)))
    before = cluster.live()
    cluster.run_for(100)
    assert cluster.live() == before


def test_nothing_moves_while_the_nodes_run_different_releases():
    cluster = rebooted(ThreeNodes.running(make_spec(replicas=3)))
    for node in cluster.nodes:
        assert "n-c" not in cluster.hosts()
        cluster.apply(AdmitNode(node=node.id, name=node.name, at_ms=cluster.at_ms, schema=SCHEMA, release="9"))
        cluster.run_for(60)
    assert cluster.hosts() == ALL


def test_replicas_from_before_the_upgrade_stay():
    cluster = rebooted(ThreeNodes.running(make_spec(replicas=3), upgraded=False))
    before = cluster.live()
    cluster.upgrade()
    cluster.run_for(100)
    assert cluster.live() == before
