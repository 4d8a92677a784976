"""A host gets another address, while its node runs or between two runs."""

from ipaddress import ip_interface

import pytest
import trio

from node.agent import host_address
from node.agent.host_address import HeldAddress, HostAddress, current_address
from node.core.network import listen_addresses
from node.ingress.interface_addresses import InterfaceAddress
from node.store.data_directory import DataDirectory
from node.store.lmdb_environment import Environment
from orca.config import NodeConfig

AUTOMATIC = [NodeConfig(), NodeConfig(advertise="10.0.0.3", follow_address=True)]


def on(interface, address, **fields):
    return InterfaceAddress(interface, ip_interface(address), **fields)


@pytest.fixture
def store(tmp_path):
    with DataDirectory.open(tmp_path) as directory, Environment.open(directory, map_bytes_max=2**26) as environment:
        yield environment


@pytest.fixture
def lease(monkeypatch):
    def give(host):
        present = [on("docker0", "172.17.0.1/16"), *([on("eth0", f"{host}/24")] if host else [])]
        monkeypatch.setattr(host_address, "list_addresses", lambda: present)
        monkeypatch.setattr(host_address, "routed_address", lambda: host)
        monkeypatch.setattr(listen_addresses, "outgoing_address", lambda: host or "172.17.0.1")

    give("10.0.0.3")
    return give


async def reloads(address):
    calls = []
    with trio.move_on_after(60):
        await address.watch(calls.append, lambda: calls.append("reload"))
    return calls


@pytest.mark.parametrize(
    ("present", "expected"),
    [
        ([on("eth0", "10.0.0.9/24"), on("eth0", "10.0.0.3/24")], "10.0.0.3"),
        ([on("eth0", "10.5.0.9/24")], "10.5.0.9"),
        ([on("renamed", "10.0.0.9/24")], "10.0.0.9"),
        ([on("eth1", "192.168.1.9/24")], ""),
        ([on("eth0", "10.19.0.5/16")], ""),
        ([on("eth0", "169.254.7.7/16"), on("eth0", "2001:db8::9/64")], ""),
        ([on("eth0", "10.0.0.200/32", flags=0x20)], ""),
    ],
    ids=["kept", "new network", "new interface", "other link", "sibling", "no lease", "floating"],
)
def test_replacement_is_in_the_same_network_or_new_on_the_interface(present, expected):
    held = HeldAddress(address="10.0.0.3/24", interface="eth0", siblings=("10.19.0.5",))
    assert current_address(held, present) == expected


@pytest.mark.parametrize("config", AUTOMATIC)
async def test_automatic_address_is_followed_also_after_a_boot_without_a_lease(config, store, lease, autojump_clock):
    running = HostAddress(config, store)
    assert not await reloads(running)
    lease("10.0.0.103")
    assert await reloads(running) == ["10.0.0.103", "reload"]
    assert HostAddress(config, store).config.gossip.advertise == "10.0.0.103"

    lease("")
    booted = HostAddress(config, store)
    assert booted.config.gossip.advertise == "10.0.0.103"
    assert not await reloads(booted)
    lease("10.7.0.1")
    assert await reloads(booted)
    assert HostAddress(config, store).config.gossip.advertise == "10.7.0.1"


async def test_configured_address_is_reported_as_gone_unless_it_is_behind_nat(store, lease, autojump_clock):
    config = NodeConfig(advertise="10.0.0.3")
    running = HostAddress(config, store)
    lease("10.0.0.103")
    assert not await reloads(running)
    for address in (running, HostAddress(config, store)):
        assert address.problem() == "its host no longer has the advertised address 10.0.0.3, but has 10.0.0.103"

    behind_nat = HostAddress(NodeConfig(advertise="203.0.113.4", follow_address=True), store)
    assert behind_nat.config.gossip.advertise == "203.0.113.4"
    assert not behind_nat.problem()
