"""Timing of the voter controller's checks. Its decisions are tested with `consensus.subgroup`."""

from collections.abc import Mapping
from types import SimpleNamespace
from typing import cast

import trio
import trio.testing

from consensus.driver import ReplicaDriver
from consensus.log_store_interface import Membership
from consensus.state.records.nodes import NodeRecord
from consensus.subgroup import SubgroupConfig
from node.cluster.membership.gossip_node_types import GossipNode
from node.cluster.replication.voter_controller import INTERVAL_S, SETTLED_S, VoterController
from node.core.tasks.wakeup import Wakeup
from orca.model.ids import NodeId
from orca.model.nodes.members import MemberState
from orca.model.units import Instant, WallMs

OWN, LIVING, DEAD = NodeId("n-a"), NodeId("n-b"), NodeId("n-c")


class VirtualClock:
    def now(self) -> Instant:
        return Instant(trio.current_time())

    def wall(self) -> WallMs:
        return WallMs(0)


class Group:
    """A group of which this node leads; every look asks gossip who is there."""

    def __init__(self, *voters: NodeId) -> None:
        self.changed = Wakeup()
        self.looks: list[float] = []
        membership = Membership(voters=voters)
        nodes: dict[NodeId, NodeRecord] = {}
        self.replica = SimpleNamespace(
            is_leader=True,
            state=SimpleNamespace(nodes=nodes, allocations={}),
            raft=SimpleNamespace(membership=membership, progress=list),
        )
        self.keeper = VoterController(
            OWN,
            VirtualClock(),
            cast("ReplicaDriver", self.replica),
            seen=self._seen,
            facts=dict,
            record=lambda *_: None,
            config=SubgroupConfig(),
            changed=self.changed,
        )

    def _seen(self) -> Mapping[NodeId, GossipNode]:
        self.looks.append(trio.current_time())
        alive = GossipNode(node=LIVING, name="b", zone="", state=MemberState.ALIVE, state_age_s=99.0)
        return {LIVING: alive}

    async def watch(self, seconds: float) -> int:
        """How often it looked in that time."""
        before = len(self.looks)
        await trio.sleep(seconds)
        return len(self.looks) - before


def admit(group: Group, node: NodeId) -> None:
    record = NodeRecord(id=node, name=str(node), schema=1, admitted_at_ms=WallMs(0))
    group.replica.state.nodes[node] = record


async def test_settled_group_is_checked_rarely_and_immediately_on_change(
    autojump_clock: trio.testing.MockClock,
) -> None:
    group = Group(OWN)
    admit(group, OWN)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(group.keeper.run)
        await trio.sleep(5 * INTERVAL_S)
        assert await group.watch(10 * SETTLED_S) <= 10
        await trio.sleep(2 * INTERVAL_S)
        group.changed.notify()
        assert await group.watch(INTERVAL_S) == 1
        group.replica.is_leader = False
        group.changed.notify()
        assert await group.watch(10 * SETTLED_S) == 0, "it is another's duty"
        nursery.cancel_scope.cancel()


async def test_group_with_a_dead_voter_is_checked_every_second(autojump_clock: trio.testing.MockClock) -> None:
    group = Group(OWN, LIVING, DEAD)
    for node in (OWN, LIVING, DEAD):
        admit(group, node)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(group.keeper.run)
        assert await group.watch(30 * INTERVAL_S) >= 28
        nursery.cancel_scope.cancel()
