"""The nodes on one host are lost together, in `status`, `plan` and `doctor --if-lost`."""

import pytest

from orca.model.spec.service import PlacementSpec
from tests.support.consensus.scheduler.failover_world import app
from tests.support.consensus.scheduler.layouts import cluster, deploy, doctor, service, status, staying_down
from tests.unit.node.services.test_failover_predictions import plan


@pytest.mark.parametrize(
    ("hosts", "voters", "witness", "needed"),
    [
        ("aw b", "abw", "w", "aw"),
        ("ad b c", "abd", "", "ad"),
        ("ade b c", "abcde", "", "ade"),
        ("ad b c", "abc", "", ""),
        ("ad be c", "abcde", "", ""),
        ("a b w", "abw", "w", ""),
    ],
)
def test_voters_are_counted_by_host(hosts, voters, witness, needed):
    world = cluster(hosts, voters, witness)
    planned = plan(world, app()).protection
    deploy(world, app())

    losses = doctor(world)
    assert "".join(name for name, loss in losses.items() if not loss.keeps_quorum) == needed
    for protection in (planned, status(world)):
        assert protection.label == ("not protected" if needed else "protected")
    if needed:
        (gap,) = status(world).gaps
        assert f"{' and '.join(needed)} vote from the same host" in gap.fix
        assert losses["a"].impacts[0].fix == gap.fix


def test_service_whose_nodes_all_share_a_host_stays_down_with_it():
    worker = app("worker", volume="", replicas=2, placement=PlacementSpec(constraints=("name in (c, d)",)))
    world = deploy(cluster("a b cd"), app(), worker)
    assert "worker would stay down without c and d" in status(world).gaps[0].problem

    loss = doctor(world)["c"]
    assert staying_down(loss) == {"shop/worker"}
    assert loss.summary.startswith("its host also runs d; ")


def test_report_on_a_witness_includes_the_data_of_the_server_on_its_host():
    world = deploy(cluster("aw b c", witness="w"), service("shop/db", placement=PlacementSpec(node="a")))
    loss = doctor(world)["w"]
    assert [impact.subject for impact in loss.impacts if impact.loses_data] == ["volume shop/data"]


def test_node_that_leaves_takes_no_other_one_with_it():
    world = deploy(cluster("aw b", "abw", "w"), app())
    assert not doctor(world)["w"].stopped_writes


def test_node_that_is_down_does_not_stand_for_its_replacement_at_the_same_address():
    world = deploy(cluster("ad b c"), app())
    world.lose("d")
    assert not staying_down(doctor(world)["d"])
    assert "no service goes down" in doctor(world)["d"].summary
