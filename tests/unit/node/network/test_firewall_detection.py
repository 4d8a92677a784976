"""Which program manages a host's firewall, and how a port is opened there."""

import pytest

from node.network.firewall.detection import active_firewalls
from node.network.iptables.port_access import HostFilter, InputChain
from orca.model.network.firewall import opening_advice

UFW = "-P INPUT DROP\n-A INPUT -j ufw-before-input\n-A ufw-before-input -i lo -j ACCEPT"
REJECT = "-A INPUT -j REJECT --reject-with icmp-host-prohibited"


@pytest.mark.parametrize(
    ("listing", "table", "expected"),
    [
        ("", "", "the host itself filters nothing"),
        (UFW, "", "`ufw allow from 10.0.0.2 to any port 6882 proto udp`;"),
        (REJECT, "", "`iptables -I INPUT -p udp --dport 6882 -s 10.0.0.2 -j ACCEPT`, and make that permanent"),
        (f"-A INPUT -j ufw-before-input\n{REJECT}", "", "`iptables -I INPUT"),  # ufw was disabled
        (f"{REJECT}\n{UFW}", "", "`iptables -I INPUT"),  # no packet gets as far as ufw
        ("", "inet filter", "`nft insert rule inet filter input udp dport 6882 ip saddr 10.0.0.2 accept`"),
        ("", "inet firewalld", "source address=10.0.0.2 port port=6882 protocol=udp accept' && firewall-cmd --perm"),
    ],
)
def test_advice_names_the_firewall_whose_rules_block(listing, table, expected):
    native = (InputChain(table, "input", drops=True, rules={}),) if table else ()
    host = HostFilter(name="n1", listing=listing, interfaces=("eth0",), native_chains=native)

    assert expected in opening_advice(active_firewalls(host, 4), "10.0.0.1", ["6882/udp"], "10.0.0.2")


def test_advice_is_for_the_ip_version_of_the_address():
    host = HostFilter(name="n1", listing=REJECT, interfaces=("eth0",))
    firewalls = [*active_firewalls(host, 4), *active_firewalls(host, 6)]

    assert opening_advice(firewalls, "[fd00::1]", ["6881/tcp"]).startswith("`ip6tables -I INPUT -p tcp --dport 6881 -j")
