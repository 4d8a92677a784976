"""Which filter rules make a port more open once the ingress serves it. Port 7002 leads to the container's 7000."""

import pytest

from node.network.iptables.port_access import HostFilter, Opening, PortAccess
from orca.model.spec.ingress import RelayedPort

PORT = RelayedPort(listen=7002, port=7000)
MANUAL = "! -s 192.0.2.0/24 -i eth0 -p tcp -m conntrack --ctorigdstport 7002 --ctdir ORIGINAL -j DROP"
IPSET = "-p tcp -m set ! --match-set office src -j DROP"


def host(name, *lines, interfaces=("eth0",)):
    return HostFilter(name=name, listing="\n".join(lines), interfaces=interfaces, container_networks=("10.48.0.0/12",))


def opening(*hosts):
    return PortAccess(hosts, 4).opening(PORT)


@pytest.mark.parametrize(
    "rules",
    [
        MANUAL,
        IPSET,
        "! -s 192.0.2.0/24 -i eth+ -j REJECT --reject-with icmp-port-unreachable",
        '-p tcp -m multiport --dports 80,6990:7000 -m comment --comment "-j ACCEPT" -j DROP',
        "-d 10.48.0.7/32 -o br-1 -m geoip --src-cc XX -j DROP",
        "-m conntrack --ctstate RELATED,ESTABLISHED -j RETURN\n-A DOCKER-USER -j LOG\n-A DOCKER-USER -j DROP",
        "-j bans\n-A bans -s 198.51.100.7/32 -j DROP\n-A bans -j RETURN",
        "-d 10.0.0.0/8 -p tcp -m tcp --tcp-flags FIN,SYN,RST,ACK SYN -g deny\n-A deny -j DROP",
    ],
)
def test_restriction_on_one_node_counts_for_all(rules):
    found = opening(host("n1", f"-A DOCKER-USER {rules}"), host("n2"))
    assert (found.restricted_on, found.open_on) == ("n1", ("n1", "n2"))


@pytest.mark.parametrize(
    "rules",
    [
        "-j RETURN",
        MANUAL.replace("7002", "5432"),
        MANUAL.replace("tcp", "udp"),
        "-p tcp -m tcp --dport 7002 -j DROP",
        "-d 169.254.169.254/32 -j DROP",
        "-i docker0 -j DROP",
        "-o eth0 -j DROP",
        "-s 10.48.0.0/12 -j DROP",
        "-m conntrack --ctstate INVALID -j DROP",
        "-p tcp -m tcp --dport 7000 -j ACCEPT\n-A DOCKER-USER -j DROP",
    ],
)
def test_rules_about_other_traffic_stop_no_deploy(rules):
    assert opening(host("n1", f"-A DOCKER-USER {rules}"), host("n2")) is None


@pytest.mark.parametrize(
    ("rules", "is_enough"),
    [
        ("-A INPUT ! -s 192.0.2.0/24 -i ens3 -p tcp -m tcp --dport 7002 -j DROP", True),
        ("-P INPUT DROP\n-A INPUT -j user\n-A user -s 192.0.2.0/25 -j ACCEPT", True),
        ("-P INPUT DROP\n-A INPUT -p tcp -m tcp --dport 7002 -j ACCEPT", False),
        ("-A INPUT ! -s 192.0.2.0/23 -j DROP", False),
        ("-A INPUT -p tcp -m tcp --dport 7000 -j DROP", False),
        ("-A INPUT -m set --match-set friends src -j ACCEPT\n-A INPUT -j DROP", False),
        (f"-A INPUT {MANUAL}", False),  # that host has no eth0
    ],
)
def test_input_must_keep_the_same_clients_out(rules, is_enough):
    first = host("n1", f"-A DOCKER-USER {MANUAL}", f"-A INPUT {MANUAL}")
    found = opening(first, host("n2", rules, interfaces=("ens3",)))
    assert found == (None if is_enough else Opening("192.0.3.0", "n1", ("n2",)))


def test_rule_that_only_the_kernel_can_evaluate_is_matched_by_its_copy():
    assert opening(host("n1", f"-A DOCKER-USER {IPSET}", f"-A INPUT {IPSET}")) is None


def test_ipv6_rules_are_compared_too():
    restricted = HostFilter(name="n1", listing="-A DOCKER-USER -s 2001:db8::/32 -j DROP", interfaces=("eth0",))
    assert PortAccess([restricted], 6).opening(PORT).client == "2001:db8::"
