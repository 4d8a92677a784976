"""A voter returns from an image while the only node that could tell it is down, which leaves two histories."""

import pytest
import trio

from consensus.raft import epoch_number
from consensus.subgroup import recovery_status
from node.cluster.replication import quorum_recovery
from orca.model.events import EventKind
from orca.model.ids import NodeId
from tests.unit.consensus.driver_group import Clock, group, until
from tests.unit.node.cluster.replication.test_state_feed import Feeds


def run_recovery(made, peers):
    """Run each node's tasks that force a quorum, discard a log and follow the feed."""
    feeds = Feeds(made)
    feeds.sources = [peer.node for peer in peers]
    recoveries = []
    for peer in peers:
        recovery = peer.keep_one_history()
        peer.outranked = recovery.outranked
        made.nursery.start_soon(recovery.run)
        made.nursery.start_soon(feeds.add(peer).follow)
        recoveries.append(recovery)
    return recoveries


async def diverge(made, peers, lost_writes, kept_writes, *, extra_terms=0):
    """Return the stale node and the survivor, which is about to start again."""
    stale = await made.leader()
    survivor, restored = (peer for peer in peers if peer is not stale)
    await stale.admit("common")
    await trio.sleep(1)
    image = restored.store.load()

    stale.crash()
    await made.leader()
    for _ in range(extra_terms):
        (await made.leader()).driver.transfer_leadership()
        await trio.sleep(1)
    for number in range(lost_writes):
        await survivor.admit(f"lost{number}")
    await trio.sleep(1)

    survivor.crash()
    restored.restore(image)
    restored.restart()
    stale.restart()
    await made.leader()
    for number in range(kept_writes):
        await stale.admit(f"kept{number}")
    await trio.sleep(1)
    survivor.restart()
    return stale, survivor


@pytest.mark.parametrize("entries_kept", [2000, 2])
@pytest.mark.parametrize(
    ("lost_writes", "kept_writes", "extra_terms"), [(3, 0, 0), (3, 3, 0), (3, 3, 3), (1, 12, 0), (1, 12, 3)]
)
async def test_history_of_the_quorum_wins_and_the_other_is_set_aside(
    autojump_clock, lost_writes, kept_writes, extra_terms, entries_kept
):
    async with group(log_entries_kept=entries_kept) as (made, peers):
        stale, survivor = await diverge(made, peers, lost_writes, kept_writes, extra_terms=extra_terms)
        lost_index = survivor.store.load().last_index
        kept = stale.names
        run_recovery(made, peers)

        await until(lambda: all(peer.driver.raft.epoch for peer in peers), "all are in a new epoch")
        await until(lambda: all(peer.names == kept for peer in peers), "all have one state")
        assert survivor.lost.last_index == lost_index
        assert not [name for name in survivor.applied_names if name.startswith("kept")], "nothing was merged"
        assert {peer.driver.state.epoch for peer in peers} == {epoch_number(stale.driver.raft.epoch)} == {1}
        assert any(survivor.node in peer.events.get(EventKind.GROUP_DISCARDED, "") for peer in peers)


async def test_restarts_beside_a_node_of_an_earlier_release_force_nothing(autojump_clock):
    async with group(log_entries_kept=2) as (made, peers):
        made.released = {peers[0].node}
        for number, peer in enumerate(peers * 2):
            peer.crash()
            await (await made.leader()).admit(f"x{number}")
            peer.restart()
            peer.keep_one_history()
            await trio.sleep(3)
        assert [(peer.driver.raft.epoch, len(peer.names), peer.events) for peer in peers] == [(0, 6, {})] * 3


async def test_two_leaders_that_exchange_no_raft_messages_come_to_one_history(autojump_clock, monkeypatch):
    """Each forces a quorum with the same number, so the one that loses has to raise the state's epoch again."""

    async def query_peers(self, nodes):
        statuses = {node: recovery_status(made.peers[node].driver.raft, Clock().now()) for node in nodes}
        await trio.sleep(0.1)
        return statuses

    monkeypatch.setattr(quorum_recovery.QuorumRecovery, "_query_peers", query_peers)
    async with group(1) as (made, (first,)):
        second = made.add("w", frozenset({NodeId("w")}))
        await trio.sleep(1)
        await first.admit("first")
        await second.admit("second")
        for recovery in run_recovery(made, [first, second]):
            made.nursery.start_soon(recovery.compare_epochs)
        await trio.sleep(0.5)
        assert first.driver.state.epoch == second.driver.state.epoch == 1

        # A node compares epochs again when gossip reports that its peer has returned.
        for peer in (first, second):
            made.nursery.start_soon(peer.keep_one_history().compare_epochs)
        await until(lambda: first.names == second.names, "both have one state")
        await until(lambda: first.driver.state.epoch == second.driver.state.epoch == 2, "the epoch is raised")
