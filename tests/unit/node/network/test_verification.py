"""Whether a host's rules are still those that were written, by what `iptables -S` lists."""

from ipaddress import IPv4Address, IPv4Network

import pytest

from node.network.forwarding_table import Table
from node.network.iptables import commands, listings
from node.network.iptables.commands import Kernel
from node.network.iptables.verification import read_chains, stale_filters

RANGE = IPv4Network("198.18.0.0/16")
PRESENT = Table(starting=(IPv4Address("198.18.0.9"),), sealed=frozenset({"br-web"}))
OTHER_ADDRESS = Table(starting=(IPv4Address("198.18.0.8"),), sealed=frozenset({"br-old"}))


class Iptables:
    """The rules of a host, by table and chain."""

    def __init__(self):
        self.tables = {"filter": {}, "nat": {}}

    def save(self):
        return {table: {chain: list(rules) for chain, rules in chains.items()} for table, chains in self.tables.items()}

    async def run(self, command, text=""):
        if command[0] == "iptables-restore":
            for section in text.split("COMMIT\n")[:-1]:
                table, *lines = section.splitlines()
                declared = {line[1:].split()[0]: [] for line in lines if line.startswith(":")}
                self.tables[table[1:]] |= declared | read_chains(section)
            return ""

        _, _, _, table, action, *words = command
        chains = self.tables[table]
        if action in {"-A", "-I"}:
            chains.setdefault(words[0], []).append(" ".join(words[1:]))
        return "".join(f"-A {chain} {rule}\n" for chain, rules in chains.items() for rule in rules)

    async def succeeds(self, command):
        _, _, _, table, action, chain, *words = command
        return action == "-C" and " ".join(words) in self.tables[table].get(chain, ())


@pytest.fixture
def iptables(monkeypatch):
    iptables = Iptables()
    monkeypatch.setattr(commands, "run_command", iptables.run)
    monkeypatch.setattr(commands, "succeeds", iptables.succeeds)
    monkeypatch.setattr(listings, "run_command", iptables.run)
    monkeypatch.setattr(listings, "_generation", lambda program: None)
    return iptables


async def started_daemon(table, relay_port=1):
    kernel = Kernel(RANGE, IPv4Address("198.18.0.1"), "orca0", lambda: RANGE)
    await kernel.install(relay_port, 0)
    kernel.ports._written = {}  # there is nothing to bind, so ebtables is not called
    await kernel.forward(table)
    return kernel


@pytest.mark.parametrize("table", ["filter", "nat"])
@pytest.mark.parametrize("earlier", [Table(), OTHER_ADDRESS], ids=["fewer rules", "as many rules"])
async def test_reload_of_earlier_rules_is_found(iptables, earlier, table):
    kernel = await started_daemon(earlier)
    saved = iptables.save()
    await kernel.forward(PRESENT)
    assert await kernel.is_intact()

    iptables.tables[table] = saved[table]
    assert not await kernel.is_intact()


async def test_loss_of_any_one_rule_is_found(iptables):
    kernel = await started_daemon(PRESENT)
    saved = iptables.save()
    filled = [(table, chain) for table, chains in saved.items() for chain, rules in chains.items() if rules]
    assert len(filled) > 10

    for table, chain in filled:
        iptables.tables[table][chain].pop()
        assert not await kernel.is_intact(), f"{table} {chain}"
        iptables.tables[table][chain] = list(saved[table][chain])
        assert await kernel.is_intact()


async def test_write_after_a_reload_leaves_no_rule_of_the_earlier_daemon(iptables):
    await started_daemon(Table(), relay_port=1111)
    saved = iptables.save()
    kernel = await started_daemon(Table(), relay_port=2222)

    iptables.tables = saved
    await kernel.forward(PRESENT)
    assert await kernel.is_intact()
    assert ":1111" not in str(iptables.tables)


async def test_source_rules_are_moved_only_when_another_rule_precedes_them(iptables, monkeypatch):
    kernel = await started_daemon(PRESENT)
    writes = []

    async def run(command, text=""):
        if command[0] == "iptables-restore":
            writes.append(text)
            return ""
        return f"-A POSTROUTING {iptables.tables['nat']['POSTROUTING'][0]}\n"

    monkeypatch.setattr(commands, "run_command", run)
    monkeypatch.setattr(listings, "run_command", run)
    await kernel.precede_docker()
    assert writes == []

    iptables.tables["nat"]["POSTROUTING"].insert(0, "-s 172.18.0.0/16 -j MASQUERADE")
    await kernel.precede_docker()
    assert len(writes) == 1
    assert "-I POSTROUTING" in writes[0]


def test_only_dockers_filters_for_a_bridge_that_is_gone_are_stale():
    stale = [
        "-d 10.50.88.208/32 ! -i br-9c5ae2692914 -j DROP",
        "-d 10.50.88.9/32 ! -i br-9c5ae2692914 -p tcp -m tcp --dport 80 -j DROP",
    ]
    others = [
        "-d 10.50.88.208/32 ! -i br-20b24e27443e -j DROP",
        "-d 127.0.0.1/32 ! -i lo -p tcp -m tcp --dport 5432 -j DROP",
        "-d 10.8.0.0/24 ! -i wg0 -j DROP",
    ]
    listing = "".join(f"-A PREROUTING {rule}\n" for rule in (*others, *stale))
    assert stale_filters(listing, {"br-20b24e27443e"}) == stale
