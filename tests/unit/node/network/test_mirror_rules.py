"""The copy of iptables' INPUT keeps its order and its matches. `test_used_server.py` tries it on real firewalls."""

from node.network.firewall.mirror_rules import iptables_mirror
from orca.model.spec.service import PortSpec, Protocol

PORTS = [PortSpec(port=53, host_port=5353, protocol=Protocol.UDP, host_ip="192.0.2.1")]


def test_host_that_admits_everyone_gets_no_rules():
    listing = "-P INPUT ACCEPT\n-N ORCA-IN\n-A INPUT -j ORCA-IN\n-A ORCA-IN -j DROP\n-A FORWARD -j DROP"
    assert iptables_mirror(listing, PORTS, "E") == {}


def test_only_the_chains_that_input_leads_to_are_copied_and_a_comment_is_not_taken_for_a_target():
    listing = r"""-P INPUT DROP
-N unused
-N users
-N bans
-A INPUT -m comment --comment "say \" -j unused" -j users
-A INPUT -p udp
-A users -m set --match-set banned src -g bans
-A users -j bans
-A bans -j REJECT --reject-with icmp-port-unreachable
-A unused -j ACCEPT"""
    assert iptables_mirror(listing, PORTS, "E") == {
        "E": ["! -i lo -d 192.0.2.1 -p udp --dport 5353 -m conntrack --ctstate NEW -j E-P"],
        "E-P": ["-j E-0", "-j DROP"],
        "E-0": [r'-m comment --comment "say \" -j unused" -j E-1', "-p udp"],
        "E-1": ["-m set --match-set banned src -g E-2", "-j E-2"],
        "E-2": ["-j DROP"],
    }
