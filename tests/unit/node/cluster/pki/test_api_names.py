"""The names that a node's certificate may carry."""

from consensus.state.cluster import ClusterState, NodeRecord
from node.cluster.pki.api_names import permitted_names, valid_names
from node.cluster.pki.cluster_ca import CSR_BYTES_MAX, make_request
from node.cluster.pki.local_key_store import make_keys
from orca.model.nodes.facts import NodeAddresses


def test_names_are_canonical_and_wildcards_and_junk_are_dropped():
    given = ["Ops.Example.", "ops.example", "0:0::1", "0.0.0.0", "*.example", "é", "a b", "", "a\n", "orca://c/n-2"]
    assert valid_names(given) == ("ops.example", "::1")


def test_any_number_of_names_fits_a_request():
    for names in ([f"{'a' * 60}.{number}.example" for number in range(999)], [f"::{one}" for one in range(1, 999)]):
        assert len(make_request("c-1", "n-1", make_keys("n-1").tls_key, valid_names(names))) <= CSR_BYTES_MAX


def test_name_and_address_of_another_node_are_dropped_unless_they_share_the_host():
    other = NodeRecord(id="n-2", name="Two", admitted_at_ms=0, addresses=NodeAddresses(mesh="[fd00::2]:6881"))
    state, names = ClusterState(nodes={"n-2": other}), ["one", "two", "fd00:0::2", "localhost"]
    assert permitted_names(names, state, "n-1", "10.0.0.1:6881") == ("one", "localhost")
    assert permitted_names(names, state, "n-1", "[fd00::2]:6883") == ("one", "fd00::2", "localhost")
