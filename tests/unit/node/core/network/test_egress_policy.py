"""The egress policy as a function of an address. No socket is opened."""

from ipaddress import IPv4Network, ip_address

import pytest

from node.core.network.egress_policy import EgressPolicy, Route
from orca.config import decode_config
from orca.errors import InvalidConfigError
from orca.model.network.allowed_hosts import parse_rule

NODE, PUBLIC, CONTAINER = "192.88.99.1", "192.88.99.2", "192.88.99.200"
POLICY = EgressPolicy(
    nodes={ip_address(NODE), ip_address("10.0.0.1")},
    ranges=[IPv4Network("192.88.99.128/25")],
    ingress_ports={80, 443},
    control_ports={6880},
    allowed=[parse_rule(one) for one in ("git.lan", "*.corp.lan:443", "10.0.0.0/24", "127.0.0.1:5000")],
)
PRIVATE = [
    *("127.0.0.1", "127.9.9.9", "0.0.0.0", "0.1.2.3", "10.1.0.1", "172.17.0.2", "192.168.1.1", "100.100.100.200"),
    *("169.254.169.254", "168.63.129.16", "192.0.0.192", "198.18.0.1", "224.0.0.1", "255.255.255.255"),
]


def objection(address, port=8080, name="", route=Route.OUTSIDE):
    return POLICY.objection(ip_address(address), port, name, route)


@pytest.mark.parametrize("spelling", ["{}", "::ffff:{}", "64:ff9b::{}", "64:ff9b:1::{}", "::{}", "::ffff:0:{}"])
@pytest.mark.parametrize("address", [*PRIVATE, NODE, CONTAINER])
def test_internal_address_is_denied_in_every_spelling(address, spelling):
    assert objection(spelling.format(address), name="example.com")


@pytest.mark.parametrize(
    "address", ["::", "::1", "fe80::1%eth0", "fd00:ec2::254", "fec0::1", "ff02::1", "2002:7f00:1::", "2001:0:a00:1::"]
)
def test_internal_ipv6_address_is_denied(address):
    assert objection(address)


@pytest.mark.parametrize("address", [PUBLIC, f"::ffff:{PUBLIC}", f"64:ff9b::{PUBLIC}", "2c0f::1"])
def test_public_address_is_allowed_unless_the_host_or_a_container_has_it(address):
    assert not objection(address)
    assert not objection(address, 6880)
    assert objection(address, route=Route.LOCAL) == "the address belongs to a node"
    assert objection(address, 443, route=Route.CONTAINER) == "the address belongs to a container network"


def test_ingress_is_allowed_only_at_a_public_address():
    assert not objection(NODE, 443)
    assert not objection(PUBLIC, 80, route=Route.LOCAL)
    assert objection("127.0.0.1", 80, route=Route.LOCAL)


@pytest.mark.parametrize(
    ("address", "port", "name", "is_allowed"),
    [
        ("192.168.0.9", 3000, "GIT.lan.", True),
        ("192.168.0.9", 3000, "notgit.lan", False),
        ("192.168.0.9", 443, "a.corp.lan", True),
        ("192.168.0.9", 80, "a.corp.lan", False),
        ("::ffff:10.0.0.7", 22, "", True),
        ("127.0.0.1", 5000, "localhost", True),
        ("127.0.0.1", 5001, "localhost", False),
        ("10.0.0.1", 6880, "", False),
        ("127.0.0.1", 6880, "git.lan", False),
    ],
)
def test_exceptions_cover_their_host_and_port_but_never_the_daemon(address, port, name, is_allowed):
    assert (not objection(address, port, name)) is is_allowed


@pytest.mark.parametrize("entry", ["*", "*:443", "https://git.lan", "127.0.0.1", "git.lan:0", ""])
def test_invalid_exception_is_a_configuration_error(entry):
    with pytest.raises(InvalidConfigError, match=r"network\.egress_allow has the invalid entry"):
        decode_config(f'network.egress_allow = ["{entry}"]'.encode(), filename="cluster.toml")
