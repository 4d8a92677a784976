"""The holder of a floating IP gives way to a better node only while that node could take the address."""

from types import SimpleNamespace

import pytest
import trio

from node.ingress.floating_ip import holder as holder_module
from node.ingress.floating_ip.holder import Holder
from node.ingress.floating_ip.lease_rpc import Action

ADDRESS = "192.0.2.100"


class Surroundings:
    """The cluster and the host of node `a`. Every other node promises not to take the address."""

    def __init__(self):
        self.best, self.has_quorum, self.holder_name, self.has_address = ["a"], True, "", False

    def leases(self, _address):
        return [SimpleNamespace(node="a", holder=self.holder_name)] if self.holder_name else []

    async def ask_leader(self, action, _address, name):
        await trio.sleep(0.01)
        if not self.has_quorum:
            return None
        self.holder_name = "" if action is Action.RELEASE else name
        return True

    async def collect_promises(self, _address):
        return True

    async def is_in_use(self, _interface, _address):
        return False

    def announce(self, _interface, _address):
        pass

    def set_floating(self, _interface, _address, _lifetime_s):
        self.has_address = True

    def remove_floating(self, _address):
        self.has_address = False


@pytest.fixture
async def world(monkeypatch, nursery):
    world = Surroundings()
    monkeypatch.setattr(holder_module, "boot_clock", trio.current_time)
    monkeypatch.setattr(holder_module, "interface_addresses", world)
    monkeypatch.setattr(holder_module, "neighbors", world)
    monkeypatch.setattr(holder_module, "floating_candidates", lambda *_: world.best)
    context = SimpleNamespace(
        identity=SimpleNamespace(node="a"),
        config=SimpleNamespace(public=SimpleNamespace(floating_ip_command=())),
        ids=SimpleNamespace(fresh=lambda: f"tenure-{trio.current_time()}"),
        observed=SimpleNamespace(nodes={}),
    )
    cluster = SimpleNamespace(replica=SimpleNamespace(state=SimpleNamespace(floating_ips={ADDRESS}, nodes={})))
    local = SimpleNamespace(
        floating_interfaces={ADDRESS: "eth0"},
        facts=SimpleNamespace(is_stopping=False),
        is_reloading=False,
        set_floating_held=lambda *_, **__: None,
        set_floating_problem=lambda *_: None,
    )
    nursery.start_soon(Holder(ADDRESS, context, cluster, local, world, started_at=-100).run)
    await trio.sleep(2)
    assert world.has_address
    return world


async def test_outranked_holder_releases_the_address_at_once(world, autojump_clock):
    world.best = ["b"]
    await trio.sleep(0.3)
    assert (world.has_address, world.holder_name) == (False, "")


async def test_outranked_holder_keeps_the_address_until_there_is_a_quorum(world, autojump_clock):
    """Nodes that have just died outrank a holder that cannot reach their replicas, until gossip notices."""
    world.best, world.has_quorum = ["b"], False
    await trio.sleep(60)
    assert world.has_address
    world.has_quorum = True
    await trio.sleep(0.3)
    assert (world.has_address, world.holder_name) == (False, "")
