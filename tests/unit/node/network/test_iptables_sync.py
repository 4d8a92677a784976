"""What is written to the kernel when the disk is full, iptables fails, or Docker uses nftables."""

from ipaddress import IPv4Address, IPv4Network
from types import SimpleNamespace

import pytest

from node.core.clock.real_clock import SystemClock
from node.core.state.observed_state_watch import WatchedObservedTable
from node.network import iptables_sync
from node.network.forwarding_table import AddressMapping, Container, ServiceRoute, Table
from node.network.iptables.rules import Chains, restore_input
from node.network.iptables_sync import Forwarding
from node.runtime.network_attachment_types import Attachment
from orca.errors import RuntimeUnavailableError

RANGE, NODE = IPv4Network("198.18.0.0/16"), IPv4Address("198.18.0.1")
FRONT = Attachment(bridge="br-front", address="172.18.0.2", namespace="")
BACK = Attachment(bridge="br-back", address="172.19.0.2", namespace="")
DATABASE = Container("db", (Attachment(bridge="br-back", address="172.19.0.3", namespace=""),))


class Host:
    def __init__(self, table, *, uses_nftables=False):
        self.table, self.rules, self.is_disk_full, self.is_broken = table, "", False, False

        async def nothing(*_): ...

        async def backend():
            return uses_nftables

        directory = SimpleNamespace(table=lambda *_: self.table, local_specs=list, range=RANGE, node_address=NODE)
        directory.is_sealed = "copy".__eq__
        directory.has_held_calls = lambda _: False
        containers = SimpleNamespace(attachments=lambda: {"db": DATABASE.attachments}, bridges=lambda _: {})
        self.bridges, self.precede_docker = SimpleNamespace(prepare=nothing), nothing
        self.remove_stale_filters = nothing
        self.forwarding = Forwarding(
            directory, containers, self, SimpleNamespace(reachable=()), WatchedObservedTable(), SystemClock(),
            save_leases=self.save, uses_nftables=backend,
        )  # fmt: skip
        self.forwarding._is_adopted.set()

    async def save(self):
        if self.is_disk_full:
            raise OSError("No space left on device")

    async def forward(self, table):
        if self.is_broken:
            raise RuntimeUnavailableError("iptables-restore failed")
        self.rules = restore_input(Chains(RANGE, NODE, "orca0").table_rules(table, 1))

    async def clear_local(self):
        return not self.is_broken


@pytest.fixture(autouse=True)
def _no_flows(monkeypatch):
    monkeypatch.setattr(iptables_sync, "list_flows", lambda *_, **__: [])


@pytest.mark.parametrize("uses_nftables", [False, True])
async def test_relay_serves_a_client_on_two_networks_where_docker_would_drop_its_packets(uses_nftables):
    route = ServiceRoute(address=IPv4Address("198.18.0.20"), bridges=("br-back",), local=(DATABASE,))
    host = Host(Table(services=(route,), multihomed=(Container("app", (FRONT, BACK)),)), uses_nftables=uses_nftables)
    await host.forwarding.catch_up()
    assert "-i br-back -d 198.18.0.20" in host.rules
    assert ("-i br-front -s 172.18.0.2 -d 198.18.0.20" in host.rules) is not uses_nftables


async def test_client_on_two_networks_has_its_address_in_the_servers_once_its_rules_are_written():
    host = Host(Table())
    await host.forwarding.catch_up()
    assert host.forwarding.lacks_rules_for((FRONT.address, BACK.address))
    assert not host.forwarding.lacks_rules_for((FRONT.address,))

    host.table = Table(multihomed=(Container("app", (FRONT, BACK)),))
    await host.forwarding.catch_up()
    assert not host.forwarding.lacks_rules_for((FRONT.address, BACK.address))
    (rule,) = (line for line in host.rules.splitlines() if "-s 172.18.0.2 -o br-back" in line)
    assert rule.endswith("-j SNAT --to-source 172.19.0.2")


async def test_mapped_address_is_used_only_once_it_is_on_disk():
    mapping = AddressMapping("db", "10.48.0.7", "172.19.0.3")
    host = Host(Table(subnets=("10.48.0.0/20",), tunnel_address="10.48.0.1", mappings=(mapping,)))
    for is_disk_full, expected in ((True, ""), (False, "10.48.0.7"), (True, "10.48.0.7")):
        host.is_disk_full = is_disk_full
        await host.forwarding.catch_up()
        assert host.forwarding.cluster_address("db") == expected
        assert ("10.48.0.7" in host.rules) is bool(expected)


async def test_rules_that_cannot_be_changed_are_not_reported_as_current():
    host = Host(Table())
    host.is_broken = True
    with pytest.raises(RuntimeUnavailableError, match="iptables-restore failed"):
        await host.forwarding.catch_up()


async def test_copy_starts_only_once_its_bridge_is_closed_to_the_host():
    host = Host(Table(sealed=frozenset({"br-back"})))
    host.forwarding._is_installed = host.is_broken = True
    await host.forwarding.prepare_start("shop")
    with pytest.raises(RuntimeUnavailableError, match="cannot keep a preview from connecting to its host"):
        await host.forwarding.prepare_start("copy")
    host.is_broken = False
    await host.forwarding.prepare_start("copy")
    assert "-i br-back -j REJECT" in host.rules
