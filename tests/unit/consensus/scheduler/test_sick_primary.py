"""A Postgres primary leaves a sick node, even while its server confirms small commits."""

import pytest
from msgspec.structs import replace

from orca.model.postgres import PostgresSpec
from simulations.control_plane import facts_of
from simulations.postgres import cluster as simulated_cluster
from simulations.postgres.host import SERVICE
from simulations.scenarios.postgres import Postgres


@pytest.mark.parametrize("standbys", [1, 2])
@pytest.mark.parametrize(
    ("fault", "moves"), [("links", True), ("disk", True), ("every disk", False), ("engine", False)]
)
def test_primary_moves_only_if_another_node_is_better_off(monkeypatch, standbys, fault, moves):
    scenario = Postgres(seed=1)
    cluster = scenario.cluster
    cluster.tick()
    scenario._deploy(PostgresSpec(standbys=standbys))
    scenario._pass(30)
    primary = cluster.state.postgres[SERVICE].primary

    def faulty_facts(node):
        facts = facts_of(node)
        if fault == "links" and node != primary:
            return replace(facts, failed_links=(primary,))
        if fault == "every disk" or (fault == "disk" and node == primary):
            return replace(facts, disk_problem="full")
        if fault == "engine" and node == primary:
            return replace(facts, runtimes=(replace(facts.runtimes[0], is_available=False),))
        return facts

    monkeypatch.setattr(simulated_cluster, "facts_of", faulty_facts)
    assert scenario._pass(41)
    acknowledged = len(cluster.acknowledged)
    assert scenario._pass(4)
    assert len(cluster.acknowledged) > acknowledged
    assert (cluster.state.postgres[SERVICE].primary != primary) is moves
