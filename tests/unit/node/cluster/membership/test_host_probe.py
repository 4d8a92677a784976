"""A host is known to be up for as long as it responds, however long its daemon is down."""

import pytest
import trio

from node.cluster.membership import host_probe
from node.core.state.observed_state_watch import WatchedObservedTable
from node.mesh.driver import MeshAddress
from tests.support.consensus.scheduler.fake_world import make_node

PEER = make_node("b")


@pytest.mark.parametrize("was_heard", [True, False], ids=["departed", "down before this daemon started"])
async def test_host_is_up_until_it_stays_silent(was_heard, monkeypatch, nursery, autojump_clock):
    lost_probes, changes = [0], []

    async def is_host_up(_address):
        lost_probes[0] -= 1
        return lost_probes[0] < 0

    monkeypatch.setattr(host_probe, "is_host_up", is_host_up)
    observed = WatchedObservedTable()
    if was_heard:
        observed.put_node(PEER)
        observed.drop_node(PEER.id)
    address = MeshAddress("127.0.0.1", 1)
    probe = host_probe.probe_absent_hosts
    nursery.start_soon(probe, observed, lambda: [PEER.id], lambda _: address, lambda: changes.append("silent"))
    await trio.sleep(600)
    assert observed.view().hosts_up == {PEER.id}

    lost_probes[0] = 1
    await trio.sleep(60)
    assert (observed.view().hosts_up, changes) == ({PEER.id}, [])

    lost_probes[0] = 1000
    await trio.sleep(10)
    assert (observed.view().hosts_up, changes) == (set(), ["silent"])
