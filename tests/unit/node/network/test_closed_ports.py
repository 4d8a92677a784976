"""Which firewalls close port 7002, and which only restrict it."""

import pytest
from msgspec.structs import replace

from node.network.firewall.closed_ports import HostPorts
from node.network.firewall.nftables import translate_rules
from node.network.iptables.port_access import InputChain
from tests.unit.node.network.test_port_access import MANUAL, PORT, host

PEERS_ONLY = "-P INPUT DROP\n-A INPUT -i lo -j ACCEPT\n-A INPUT -s 10.0.0.0/24 -j ACCEPT"
ACCEPT = {"accept": None}
DPORT = {"payload": {"protocol": "tcp", "field": "dport"}}


def blocked(rules, *restrictions):
    return HostPorts(rules, restrictions, 4).blocked(PORT)


@pytest.mark.parametrize(
    ("rules", "is_closed"),
    [
        ("", False),
        (PEERS_ONLY, True),
        (f"{PEERS_ONLY}\n-A INPUT -p tcp --dport 7002 -j ACCEPT", False),
        (f"{PEERS_ONLY}\n-A INPUT -p udp --dport 7002 -j ACCEPT", True),
        (f"{PEERS_ONLY}\n-A INPUT -s 192.0.2.0/24 -p tcp --dport 7002 -j ACCEPT", False),
        (f"{PEERS_ONLY}\n-A INPUT -i wg0 -j zone\n-A zone -p tcp --dport 7002 -j ACCEPT", False),
        (
            f"{PEERS_ONLY}\n-A INPUT -p tcp --dport 7002 -j bans\n-A bans -s 192.0.2.1/32 -j DROP\n-A bans -j RETURN",
            True,
        ),
        (f"-A INPUT {MANUAL}", False),
        (f"{PEERS_ONLY}\n-A INPUT {MANUAL}", True),
        ("-A INPUT -i eth0 -p tcp --dport 7002 -j DROP", True),
        ("-A INPUT -j REJECT\n-A INPUT -p tcp --dport 7002 -j ACCEPT", True),
        ("-A INPUT -j flood\n-A flood -m limit --limit 9/sec -j RETURN\n-A flood -j DROP", False),
    ],
)
def test_port_is_closed_unless_strangers_or_its_own_clients_get_in(rules, is_closed):
    assert bool(blocked(host("n1", rules))) == is_closed


def test_fix_opens_a_restricted_port_only_to_its_clients():
    ufw = host("n2", PEERS_ONLY, "-A ufw-before-input -j RETURN")
    assert "`ufw allow 7002/tcp`" in blocked(ufw).fix
    assert "`ufw allow 7002/tcp`" not in blocked(ufw, host("n1", f"-A DOCKER-USER {MANUAL}")).fix


def test_port_is_not_closed_if_all_of_its_former_clients_get_in():
    office_only = host("n2", "-A INPUT ! -s 192.0.2.0/24 -j DROP")
    assert blocked(office_only, host("n1", f"-A DOCKER-USER {MANUAL}")) is None


def match(left, right):
    return {"match": {"op": "==", "left": left, "right": right}}


@pytest.mark.parametrize(
    ("statements", "is_closed"),
    [
        ([match(DPORT, 22), ACCEPT], True),
        ([match(DPORT, {"set": [22, {"range": [7000, 7010]}]}), {"counter": {}}, ACCEPT], False),
        ([match(DPORT, "@open"), ACCEPT], False),
        ([match({"ct": {"key": "state"}}, ["established", "related"]), ACCEPT], True),
        ([match({"meta": {"key": "iifname"}}, "eth*"), ACCEPT], False),
        ([{"vmap": {"key": DPORT, "data": {"set": [[22, {"drop": None}], [7002, ACCEPT]]}}}], False),
    ],
)
def test_native_rules_count_too(statements, is_closed):
    rules = translate_rules([{"rule": {"chain": "input", "expr": statements}}], {"@open": [7002]})
    chain = InputChain("inet filter", "input", drops=True, rules=rules)
    assert bool(blocked(replace(host("n1"), native_chains=(chain,)))) == is_closed
