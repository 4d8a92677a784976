"""Publishing tunnel endpoints."""

import pytest

from consensus.state.commands import SetTunnel
from consensus.state.records.nodes import TunnelEndpoint
from orca.model.ids import NodeId
from orca.model.nodes.facts import Transport
from orca.model.units import WallMs
from tests.support.consensus.desired_state import Cluster
from tests.support.consensus.state.command_builders import admit

KEY = "A" * 43 + "="


def endpoint(**changes):
    fields = {"transport": Transport.WIREGUARD, "host": "192.0.2.1", "port": 6882, "public_key": KEY}
    return TunnelEndpoint(**fields | changes)


def publish(cluster, node, tunnel):
    return cluster.apply(SetTunnel(node=NodeId(node), tunnel=tunnel, at_ms=WallMs(0))).error


@pytest.fixture
def cluster():
    made = Cluster()
    for node in ("n-1", "n-2"):
        admit(made, node)
    return made


def test_endpoint_survives_a_restart_until_it_is_withdrawn(cluster):
    assert not publish(cluster, "n-1", endpoint())
    assert admit(cluster, "n-1").tunnel == endpoint()
    assert not publish(cluster, "n-1", None)
    assert cluster.state.nodes["n-1"].tunnel is None


@pytest.mark.parametrize(
    "changes",
    [
        {"host": "example.com"},
        {"host": "fe80::1%eth0"},
        {"port": 0},
        {"public_key": ""},
        {"transport": Transport.VXLAN},
    ],
)
def test_malformed_endpoint_is_rejected(cluster, changes):
    assert publish(cluster, "n-1", endpoint(**changes)) == "invalid_request"


def test_key_belongs_to_one_member(cluster):
    assert not publish(cluster, "n-1", endpoint())
    assert publish(cluster, "n-2", endpoint(host="192.0.2.2")) == "conflict"
    assert publish(cluster, "n-3", endpoint()) == "not_found"
