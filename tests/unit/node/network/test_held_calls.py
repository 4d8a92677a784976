"""Which calls a host's rules send to the gate, and how the relay holds those that it carries."""

import random
import re
from types import SimpleNamespace

import pytest
import trio
import trio.testing
from msgspec.structs import replace

from node.core.observed_state import ObservedTable
from node.ingress.gate.table_builder import called_addresses
from node.network import bridge_setup
from node.network.address_leases import AddressLeases, Lease
from node.network.held_calls import networks_with_unheld_outsiders
from node.network.held_stream import HeldStream
from node.network.iptables.rules import Chains, restore_input
from node.network.iptables_sync import newly_held
from node.network.service_directory import Directory
from node.runtime.network_attachment_types import Attachment, Outsider
from orca.errors import NotAvailableError
from orca.model.failover import WriteHold
from orca.model.network_options import NetworkDefinition, NetworkOptions
from orca.model.spec import ServiceMode
from tests.support.consensus.scheduler.failover_world import FailoverWorld, app

HOLD = WriteHold(project="shop", group="g", epoch=1, timeout_s=10)
SHARED = {"networks": ("default", "web"), "network": NetworkOptions(definitions={"web": NetworkDefinition(name="web")})}
BRIDGES = {"br-shop": "shop_default", "br-web": "web", "br-edge": "edge_default"}
ADDRESSES = {
    "shop/web": {"br-shop": "10.0.1.2", "br-web": "10.0.2.2"},
    "shop/worker": {"br-shop": "10.0.1.3", "br-web": "10.0.2.3"},
    "shop/tunnel": {"br-shop": "10.0.1.4"},
    "edge/proxy": {"br-edge": "10.0.3.5", "br-web": "10.0.2.5"},
}
LEASED = "10.0.2.99"


class Host:
    """The owner of `shop`, or a standby. Every service but `web` runs on both."""

    def __init__(self, *, is_owner, holds_calls=True):
        everywhere = {"volume": "", "mode": ServiceMode.GLOBAL}
        world = FailoverWorld.running(
            app(holds_calls=holds_calls, **SHARED),
            app("worker", **everywhere, **SHARED),
            app("tunnel", is_tunnel=True, **everywhere),
            replace(app("proxy", failover=None, **everywhere, **SHARED), project="edge"),
            schema=6,
        )
        self.state = world.state
        observed = ObservedTable()
        for node in world.nodes:
            observed.put_node(node)
        (self.replica,) = world.state.allocation_table.of_service("shop/web")
        for status in world.statuses.values():
            observed.put_status(replace(status, address="10.0.1.2" if status.allocation == self.replica else ""))

        own = world.group.owner if is_owner else world.group.standbys[0]
        self.local = {placed.service: placed.id for placed in world.state.allocation_table.of_node(own).values()}
        containers = {
            allocation: tuple(
                Attachment(bridge=bridge, address=address, namespace="")
                for bridge, address in ADDRESSES[service].items()
            )
            for service, allocation in self.local.items()
        }
        leases = AddressLeases({LEASED: Lease("shop/worker.1", (self.local["shop/worker"],))})
        self.directory = Directory(own, 0, lambda: world.state, observed, random.Random(1), leases)
        self.table = self.directory.table(containers, BRIDGES, set(), world.at_ms)
        self.chains = Chains(self.directory.range, self.directory.node_address, "orca0")
        self.rules = restore_input(self.chains.table_rules(self.table, 1))

    def targets(self, bridge, source, destination):
        """Return what the held chains do with a connection from before them, and with a new one."""
        packet = {("-i", bridge), ("-s", source), ("-d", destination), ("--ctorigdst", destination)}
        targets = []
        for section in self.rules.split("*nat"):
            rules = re.findall(rf"^-A {self.chains.held}( .*) -j (\w+)", section, re.MULTILINE)
            matching = (
                target for match, target in rules if packet >= set(re.findall(r" (-[isd]|--ctorigdst) (\S+)", match))
            )
            targets.append(next(matching, "RETURN"))
        return targets


@pytest.fixture(scope="module", params=[True, False], ids=["owner", "standby"])
def host(request):
    return Host(is_owner=request.param)


@pytest.mark.parametrize(
    ("bridge", "source", "is_held"),
    [
        pytest.param("br-web", "10.0.2.5", True, id="proxy"),
        pytest.param("br-edge", "10.0.3.5", True, id="proxy by its default route"),
        pytest.param("br-shop", "10.0.1.4", True, id="tunnel"),
        pytest.param("br-web", "10.0.2.50", True, id="outside Orca"),
        pytest.param("br-web", "10.0.2.3", False, id="same project"),
        pytest.param("br-web", LEASED, False, id="same project before its start"),
        pytest.param("br-edge", "10.0.3.50", False, id="no shared network"),
    ],
)
def test_only_clients_on_a_shared_network_reach_the_gate_and_none_gets_past_it(host, bridge, source, is_held):
    for address in called_addresses(host.table.held):
        assert host.targets(bridge, source, address) == (["REJECT", "DNAT"] if is_held else ["RETURN", "RETURN"])


def test_gate_knows_the_address_of_the_service_and_each_one_of_its_replica(host):
    reachable = ["10.0.1.2", "10.0.2.2"] if "shop/web" in host.local else ["10.0.1.2"]
    called = {address: destination.allocation for address, destination in called_addresses(host.table.held).items()}
    assert called == {host.table.held[0].address: None} | dict.fromkeys(reachable, host.replica)


@pytest.mark.parametrize(
    ("bridge", "is_inside", "unheld"),
    [("br-shop", False, []), ("br-edge", False, ["edge_default"]), ("br-web", True, ["web"]), ("docker0", False, [])],
)
def test_outsider_is_reported_only_where_its_calls_are_not_held(host, bridge, is_inside, unheld):
    outsider = Outsider(name="proxy", bridges=(bridge,), is_inside=is_inside)
    assert list(networks_with_unheld_outsiders(host.state, [outsider], BRIDGES)) == unheld


def test_held_calls_are_decided_before_any_other_rule(host):
    for chain in (host.chains.local, host.chains.direct, host.chains.forward):
        assert re.search(rf"-A {chain} .*", host.rules)[0].endswith(f"-j {host.chains.held}")


def test_next_daemon_learns_which_containers_are_the_projects_own(host):
    table = replace(host.table, services=())
    listing = restore_input(host.chains.relay_rules(1, 0)) + restore_input(host.chains.table_rules(table, 1))
    assert host.local["shop/worker"] in host.chains.inherited(listing, 0).clients


def test_connection_is_reset_when_the_hold_begins_or_its_caller_becomes_a_tunnel(host):
    (service,) = host.table.held
    worker, tunnel = (SimpleNamespace(service=service.address, client=client) for client in ("10.0.1.3", "10.0.1.4"))
    unmarked = replace(service, insiders=service.insiders | {tunnel.client: host.local["shop/tunnel"]})

    for before, expected in (((), [tunnel]), ((unmarked,), [tunnel]), ((service,), [])):
        assert list(newly_held([worker, tunnel], replace(host.table, held=before), host.table)) == expected


def test_relay_holds_the_same_callers(host):
    held = {service for service, caller in host.local.items() if host.directory.hold_of_call(caller, "shop/web")}
    assert held == {"edge/proxy", "shop/tunnel"}


def test_service_from_before_the_upgrade_is_left_alone():
    host = Host(is_owner=True, holds_calls=False)
    assert f"-j {host.chains.held}" not in host.rules
    assert host.directory.hold_of_call(host.local["edge/proxy"], "shop/web") is None


def test_host_finds_the_networks_whose_calls_pass_its_rules(tmp_path, monkeypatch):
    addresses = tmp_path / "if_inet6"
    monkeypatch.setattr(bridge_setup, "IPV6_ADDRESSES", addresses)
    bridges = bridge_setup.Bridges()
    assert "not a bridge" in bridges.bypass_reason("br-missing")

    addresses.write_text("fe800000000000000000000000000001 01 40 20 80 lo\n")
    assert bridges.bypass_reason("lo") == ""
    addresses.write_text("fd000000000000000000000000000001 01 40 00 80 lo\n")
    assert "IPv6" in bridges.bypass_reason("lo")
    bridges.unfiltered = frozenset({"lo"})
    assert "br_netfilter" in bridges.bypass_reason("lo")


@pytest.mark.parametrize("reply", [b"saved", b""])
async def test_reply_or_end_waits_for_a_standby_and_outlasts_a_cancelled_read(autojump_clock, reply):
    near, replica = trio.testing.memory_stream_pair()
    confirmed = trio.Event()
    stream = HeldStream(near, HOLD, lambda: HOLD, lambda _: confirmed.wait())
    await replica.send_all(reply)
    await replica.send_eof()

    with pytest.raises(trio.TooSlowError), trio.fail_after(1):
        await stream.receive_some()
    confirmed.set()
    assert [await stream.receive_some(2), await stream.receive_some()] == [reply[:2], reply[2:]]


@pytest.mark.parametrize("hold", [HOLD, None], ids=["unconfirmed", "from before the hold"])
async def test_stream_breaks_instead_of_passing_an_unconfirmed_reply(hold):
    async def fail(_hold):
        raise NotAvailableError("no standby")

    near, replica = trio.testing.memory_stream_pair()
    await replica.send_all(b"saved")
    with pytest.raises(trio.BrokenResourceError):
        await HeldStream(near, hold, lambda: HOLD, fail).receive_some()
