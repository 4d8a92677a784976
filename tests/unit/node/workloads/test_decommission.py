"""What a removed node believes, and which of its data it sets aside."""

import pytest
from msgspec.structs import replace

from node.cluster.pki.local_key_store import KeyStore
from node.cluster.pki.local_node_removal import Removal
from node.workloads.decommission import owned_volumes
from orca.errors import RemovedError
from orca.model.access.roles_and_ca_states import NodeRole
from orca.model.spec.service import ServiceMode
from tests.support.consensus.desired_state import make_spec
from tests.support.node.store_fixtures import directory, environment  # noqa: F401
from tests.unit.node.app_data.volumes.cluster import KINDS, Cluster, bind, stateful


@pytest.mark.parametrize("kind", KINDS)
def test_only_the_node_with_the_data_sets_it_aside_even_after_it_has_applied_its_removal(kind):
    cluster = Cluster.running(stateful(kind, replicas=1))
    (owner,) = {one.node for one in cluster.state.allocations.values()}
    before = {node: owned_volumes(cluster.state, node) for node in cluster.state.nodes}
    assert {node: len(found) for node, found in before.items() if found} == {owner: 1}
    cluster.remove_node(owner)
    assert owned_volumes(cluster.state, owner) == before[owner]


@pytest.mark.parametrize(
    ("mount", "mode"),
    [
        (bind("/srv/media", read_only=True), ServiceMode.REPLICATED),
        (bind("/mnt/nfs", shared=True), ServiceMode.REPLICATED),
        (bind("/srv/logs"), ServiceMode.GLOBAL),
    ],
)
def test_paths_that_belong_to_the_host_stay_in_place(mount, mode):
    cluster = Cluster.running(replace(make_spec(), mounts=(mount,), mode=mode))
    assert cluster.state.allocations
    assert not any(owned_volumes(cluster.state, node) for node in cluster.state.nodes)


async def test_removal_is_final_only_when_a_member_reports_it_and_then_survives_a_restart(environment):  # noqa: F811
    state = Cluster.running(stateful("named")).state
    state.nodes["n-a"] = replace(state.nodes["n-a"], role=NodeRole.WORKER)

    def start():
        return Removal(KeyStore(environment), lambda: state, lambda _: None)

    removal = start()
    removal.mark_removed("n-a", RemovedError("removed by ann"))
    assert (removal.record, removal.eviction) == (None, "")
    removal.mark_removed("n-b", RemovedError("removed by ann"))
    await removal.save(removal.record)
    assert start().eviction == removal.eviction == "removed by ann"
    with pytest.raises(RemovedError):
        start().check()
