"""Docker's rules are restored after a reload of the firewall, with the restrictions of its ports and nothing else."""

import pytest
import trio

from node.core.state.observed_state_watch import WatchedObservedTable
from node.network import engine_firewall
from node.network.engine_firewall import EngineFirewall
from node.network.iptables import listings
from node.network.iptables.engine_rules import on_interfaces, read_engine_rules, restore_input, was_flushed
from node.runtime.network_attachment_types import PublishedPort
from orca.errors import RuntimeUnavailableError

BRIDGE = "br-0123456789ab"
INTERFACES = {"lo", "eth0", "docker0", BRIDGE}
WEB = PublishedPort(protocol="tcp", host_port=8080, address="10.48.1.2", port=80)
LISTING = f"""\
# Warning: iptables-legacy tables present
*filter
:FORWARD DROP [0:0]
:DOCKER - [0:0]
:DOCKER-USER - [0:0]
-A INPUT -i docker0 -j ACCEPT
-A FORWARD -j DOCKER-USER
-A FORWARD -i {BRIDGE} ! -o {BRIDGE} -j ACCEPT
-A FORWARD -i eth0 -j ACCEPT
-A FORWARD -j ORCA-FWD-C6120000
-A DOCKER -d 10.48.1.2/32 ! -i {BRIDGE} -o {BRIDGE} -p tcp -m tcp --dport 80 -j ACCEPT
-A DOCKER-USER -s 192.0.2.1/32 -j DROP
COMMIT
*nat
:DOCKER - [0:0]
-A PREROUTING -m addrtype --dst-type LOCAL -j DOCKER
-A POSTROUTING -s 10.48.1.0/24 ! -o {BRIDGE} -j MASQUERADE
-A POSTROUTING -s 172.17.0.0/16 ! -o docker0 -j MASQUERADE
-A POSTROUTING -o eth0 -j MASQUERADE
-A DOCKER ! -i {BRIDGE} -p tcp -m tcp --dport 8080 -j DNAT --to-destination 10.48.1.2:80
COMMIT
"""
SAVED, NOTHING = read_engine_rules(LISTING), read_engine_rules("")


def test_only_the_engines_rules_are_restored_and_in_their_order():
    assert restore_input(SAVED, NOTHING, [WEB]).splitlines() == [
        "*filter",
        "-N DOCKER",
        "-N DOCKER-USER",
        "-A DOCKER-USER -s 192.0.2.1/32 -j DROP",
        "-I FORWARD 1 -j DOCKER-USER",
        f"-I FORWARD 2 -i {BRIDGE} ! -o {BRIDGE} -j ACCEPT",
        f"-A DOCKER -d 10.48.1.2/32 ! -i {BRIDGE} -o {BRIDGE} -p tcp -m tcp --dport 80 -j ACCEPT",
        "COMMIT",
        "*nat",
        "-N DOCKER",
        "-A PREROUTING -m addrtype --dst-type LOCAL -j DOCKER",
        f"-A POSTROUTING -s 10.48.1.0/24 ! -o {BRIDGE} -j MASQUERADE",
        "-A POSTROUTING -s 172.17.0.0/16 ! -o docker0 -j MASQUERADE",
        f"-A DOCKER ! -i {BRIDGE} -p tcp -m tcp --dport 8080 -j DNAT --to-destination 10.48.1.2:80",
        "COMMIT",
    ]


BANS = """\
*filter
:DOCKER-USER - [0:0]
:bans - [0:0]
:unrelated - [0:0]
-A FORWARD -j DOCKER-USER
-A DOCKER-USER -j bans
-A bans -s 192.0.2.9/32 -j DROP
-A unrelated -j ACCEPT
COMMIT
"""
JUMP, BAN = "-A DOCKER-USER -j bans", "-A bans -s 192.0.2.9/32 -j DROP"


@pytest.mark.parametrize(
    ("reloaded", "restored"),
    [
        ("", ["-N DOCKER-USER", "-N bans", JUMP, BAN]),
        (":DOCKER-USER - [0:0]\n:bans - [0:0]", [JUMP, BAN]),
        (":bans - [0:0]\n-A bans -j DROP", ["-N DOCKER-USER", JUMP]),
        (":DOCKER-USER - [0:0]\n-A DOCKER-USER -j DROP", []),
    ],
)
def test_restrictions_return_with_their_chains_unless_the_reload_has_replaced_them(reloaded, restored):
    commands = restore_input(read_engine_rules(BANS), read_engine_rules(f"*filter\n{reloaded}"), [])
    assert commands.splitlines() == ["*filter", *restored, "-I FORWARD 1 -j DOCKER-USER", "COMMIT"]


@pytest.mark.parametrize("automatic", ["-j ORCA-FWD-0A300000", "-j RETURN"])
def test_restrictions_return_although_orca_or_docker_has_put_its_own_rule_back_first(automatic):
    """Otherwise the published ports would open again for every client."""
    chain = "*filter\n:DOCKER-USER - [0:0]\n"
    restriction = "-A DOCKER-USER -s 192.0.2.1/32 -j DROP"
    saved = read_engine_rules(f"{chain}-A FORWARD -j DOCKER-USER\n{restriction}\n-A DOCKER-USER {automatic}\n")
    current = read_engine_rules(f"{chain}-A DOCKER-USER {automatic}\n")

    commands = restore_input(saved, current, []).splitlines()

    assert commands[1:4] == [f"-D DOCKER-USER {automatic}", restriction, f"-A DOCKER-USER {automatic}"]


def test_port_of_a_container_that_has_gone_is_not_sent_to_the_next_owner_of_its_address():
    other = PublishedPort(protocol="tcp", host_port=9090, address="10.48.1.2", port=81)
    assert "--dport" not in restore_input(SAVED, NOTHING, [other])


def test_removed_network_is_neither_a_reload_nor_restored():
    remaining = read_engine_rules("\n".join(line for line in LISTING.splitlines() if BRIDGE not in line))
    saved = on_interfaces(SAVED, INTERFACES - {BRIDGE})
    assert not was_flushed(saved, remaining)
    assert BRIDGE not in restore_input(saved, NOTHING, [WEB])


class Host:
    """Lists `listing`, which a restore sets back to `LISTING` unless the host `is_broken`."""

    def __init__(self):
        self.listing, self.is_broken = LISTING, False
        users = (frozenset({BRIDGE}), frozenset())
        self.firewall = EngineFirewall(WatchedObservedTable(), lambda: users, self.ports, self.uses_nftables)

    async def ports(self):
        return [WEB]

    async def uses_nftables(self):
        return False

    async def run_command(self, command, text=""):
        if command[0] == "iptables-restore":
            if self.is_broken:
                raise RuntimeUnavailableError("iptables-restore failed")
            self.listing = LISTING
        return self.listing if command[0] == "iptables-save" else ""


@pytest.fixture
def host(monkeypatch, tmp_path):
    async def run_inline(function, *arguments):
        return function(*arguments)

    made = Host()
    monkeypatch.setattr(engine_firewall, "run_command", made.run_command)
    monkeypatch.setattr(listings, "run_command", made.run_command)
    monkeypatch.setattr(listings, "_generation", lambda program: None)
    monkeypatch.setattr(engine_firewall, "ENGINE_CONFIG", tmp_path / "daemon.json")
    monkeypatch.setattr(engine_firewall.socket, "if_nameindex", lambda: list(enumerate(INTERFACES)))
    monkeypatch.setattr(trio.to_thread, "run_sync", run_inline)
    return made


async def test_failed_restore_is_reported_and_retried(host, nursery, autojump_clock):
    nursery.start_soon(host.firewall.run)
    await trio.sleep(1)
    host.listing, host.is_broken = "", True
    await trio.sleep(30)
    assert "iptables-restore failed" in host.firewall.problem
    host.is_broken = False
    await trio.sleep(30)
    assert (host.listing, host.firewall.problem) == (LISTING, "")


async def test_reload_before_the_daemon_started_is_reported_until_docker_restarts(host, nursery, autojump_clock):
    host.listing = ""
    nursery.start_soon(host.firewall.run)
    await trio.sleep(1)
    assert BRIDGE in host.firewall.problem
    host.listing = LISTING
    await trio.sleep(30)
    assert host.firewall.problem == ""


async def test_engine_that_is_told_to_write_no_rules_is_not_reported(host, nursery, autojump_clock):
    engine_firewall.ENGINE_CONFIG.write_text('{\n  "iptables" : false\n}')
    host.listing = ""
    nursery.start_soon(host.firewall.run)
    await trio.sleep(30)
    assert host.firewall.problem == ""
