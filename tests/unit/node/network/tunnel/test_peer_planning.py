"""Which nodes get a tunnel, and what doctor says about the others."""

from ipaddress import IPv4Network

import pytest

from consensus.state.records.nodes import NodeRecord, TunnelEndpoint
from node.network.tunnel.peer_planning import is_remote, plan_peers
from orca.model.ids import NodeId
from orca.model.nodes.facts import NodeAddresses, Transport
from orca.model.units import WallMs

OWN = TunnelEndpoint(transport=Transport.VXLAN, host="192.0.2.1", port=6882)
PEER = NodeId("n-2")
SUBNET = "10.48.16.0/20"


def node(host="192.0.2.2", transport=Transport.VXLAN):
    return NodeRecord(
        id=PEER,
        name="two",
        admitted_at_ms=WallMs(0),
        addresses=NodeAddresses(mesh=f"[{host}]:6881" if ":" in host else f"{host}:6881"),
        subnets=(SUBNET,),
        tunnel=transport and TunnelEndpoint(transport=transport, host=host, port=6882),
    )


@pytest.mark.parametrize(
    ("own", "other", "expected"),
    [
        ("192.0.2.1", "192.0.2.2", True),
        ("2001:db8::1", "2001:db8::2", True),
        ("2001:db8::1", "2001:db8:0::1", False),
        ("192.0.2.1", "192.0.2.1", False),
        ("127.0.0.1", "127.0.0.2", False),
        ("127.0.0.1", "192.0.2.2", False),
        ("192.0.2.1", "", False),
    ],
)
def test_only_a_node_on_another_host_is_remote(own, other, expected):
    assert is_remote(own, node(other)) is expected


@pytest.mark.parametrize("other", [node(transport=Transport.WIREGUARD), node(transport=None), node("2001:db8::2")])
def test_subnet_of_a_node_without_a_matching_tunnel_is_unreachable(other):
    plan = plan_peers(OWN, [other], [])
    assert (plan.peers, plan.guarded, list(plan.obstacles)) == ((), (SUBNET,), [PEER])


@pytest.mark.parametrize(
    ("other", "routes", "named"),
    [(node(), [IPv4Network("10.0.0.0/8")], "10.0.0.0/8"), (node("10.48.17.5"), [], "10.48.17.5")],
)
def test_subnet_that_is_in_use_is_left_alone_but_containers_still_cannot_reach_the_port(other, routes, named):
    plan = plan_peers(OWN, [other], routes)
    assert (plan.peers, plan.guarded, plan.endpoints) == ((), (), (other.tunnel,))
    assert named in plan.obstacles[PEER].reason
