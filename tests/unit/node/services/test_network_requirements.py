"""A replicated database is kept off nodes whose containers have no cluster addresses."""

import pytest

from consensus.scheduler.placement.feasible import check_availability
from consensus.scheduler.placement.node_snapshot import snapshot_node
from consensus.state.cluster import ClusterState
from node.services.network_requirements import check_cluster_addresses
from orca.errors import ConflictError
from orca.model.postgres import PostgresSpec
from tests.support.consensus.desired_state import make_spec
from tests.support.consensus.scheduler.fake_world import make_node

PROBLEM = "this host's route to 10.0.0.0/8 covers network.range"
DATABASE = make_spec("db", postgres=PostgresSpec())


def nodes(lacking):
    return [make_node(f"n{number}", subnet_problem=PROBLEM if number < lacking else "") for number in range(3)]


@pytest.mark.parametrize("lacking", [2, 3])
def test_deploy_fails_with_the_cause_if_no_two_nodes_can_run_members(lacking):
    with pytest.raises(ConflictError, match=r"network\.range"):
        check_cluster_addresses(ClusterState(), [make_spec(), DATABASE], nodes(lacking))


@pytest.mark.parametrize(("spec", "lacking"), [(DATABASE, 1), (make_spec(), 3)])
def test_deploy_that_can_work_is_accepted(spec, lacking):
    assert check_cluster_addresses(ClusterState(), [spec], nodes(lacking)) is None


def test_node_without_a_subnet_runs_other_services_but_no_member():
    site = snapshot_node(nodes(1)[0], None)
    assert check_availability(make_spec(), site) is None
    assert PROBLEM in str(check_availability(DATABASE, site))
