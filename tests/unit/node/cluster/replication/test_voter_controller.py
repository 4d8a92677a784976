"""The leader maintains the voter set, with in-memory drivers and fake gossip on a virtual clock."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import trio

from consensus.state.commands import AdmitNode
from consensus.subgroup import SubgroupConfig
from node.cluster.membership.gossip_node_types import GossipNode
from node.cluster.replication.voter_controller import VoterController
from node.cluster.replication.voter_policy import LEAVING_TTL_S
from orca.errors import StoreCorruptError
from orca.model.events import EventKind, Severity
from orca.model.ids import NodeId, StateRevision
from orca.model.nodes.facts import NodeFacts
from orca.model.nodes.members import MemberState
from orca.model.nodes.quorum import QuorumRole
from orca.model.observation import Observation
from orca.model.units import WallMs
from tests.support.consensus.scheduler.fake_world import make_node
from tests.unit.consensus.driver_group import Clock, Peer, group, until

CONFIG = SubgroupConfig(replace_after_s=20.0)


class Cluster:
    """One founder, and nodes that it admitted; each has a keeper, and all see the same of each other."""

    def __init__(self, founder: Peer) -> None:
        self.made = founder.group
        self.founder = founder
        self.dead: dict[NodeId, float] = {}
        self.keepers: dict[NodeId, VoterController] = {}
        self.words: list[str] = []
        self.dial_problems: dict[str, str] = {}
        self.starting: set[str] = set()

    def seen(self) -> dict[NodeId, GossipNode]:
        now = trio.current_time()
        return {
            node: GossipNode(
                node=node,
                name=f"name-{node}",
                zone="",
                state=MemberState.FAILED if node in self.dead else MemberState.ALIVE,
                state_age_s=now - self.dead.get(node, -1_000.0),
            )
            for node in self.made.peers
        }

    def facts(self) -> dict[NodeId, NodeFacts]:
        started = (node for node in self.made.peers if node not in self.starting)
        return {node: make_node(node, dial_problem=self.dial_problems.get(node, "")) for node in started}

    def record(self, kind: EventKind, words: str, _severity: Severity) -> None:
        assert kind is EventKind.GROUP_CHANGED
        self.words.append(words)

    def keep(self, peer: Peer) -> None:
        keeper = self.keepers[peer.node] = VoterController(
            peer.node,
            Clock(),
            peer.driver,
            seen=self.seen,
            facts=self.facts,
            record=self.record,
            config=CONFIG,
            changed=peer.decided,
        )
        self.made.nursery.start_soon(keeper.run)

    async def admit(self, name: str) -> Peer:
        peer = self.made.add(name, frozenset())
        leader = await self.made.leader()
        await leader.driver.propose(AdmitNode(node=peer.node, name=name, at_ms=WallMs(0)))
        self.keep(peer)
        return peer

    def die(self, peer: Peer) -> None:
        peer.crash()
        self.made.isolate(peer)
        self.dead[peer.node] = trio.current_time()
        for other in self.made.peers.values():
            other.decided.notify()  # gossip says so

    @property
    def voters(self) -> set[NodeId]:
        leaders = [peer for peer in self.made.peers.values() if peer.driver.is_leader and peer.node not in self.dead]
        return set(leaders[0].driver.raft.membership.voters) if leaders else set()


@asynccontextmanager
async def cluster_of(*names: str) -> AsyncIterator[Cluster]:
    async with group(count=1) as (_made, peers):
        cluster = Cluster(peers[0])
        cluster.keep(peers[0])
        await cluster.founder.driver.propose(AdmitNode(node=peers[0].node, name="v0", at_ms=WallMs(0)))
        for name in names:
            await cluster.admit(name)
        yield cluster


def ids(*names: str) -> set[NodeId]:
    return set(map(NodeId, names))


async def test_group_of_one_becomes_one_of_three_when_there_are_three_nodes(autojump_clock: object) -> None:
    async with cluster_of("w1") as cluster:
        await trio.sleep(10)
        assert cluster.voters == ids("v0"), "two voters survive no more failures than one"
        await cluster.admit("w2")
        await until(lambda: cluster.voters == ids("v0", "w1", "w2"), "all three vote")
        assert [words.partition(":")[0] for words in cluster.words] == [
            "name-w1 was added as a learner",
            "name-w2 was added as a learner",
            "name-w1 was promoted to voter",
            "name-w2 was promoted to voter",
        ]


async def test_permanently_dead_voter_is_replaced_but_a_returning_one_is_not(
    autojump_clock: object,
) -> None:
    async with cluster_of("w1", "w2", "w3") as cluster:
        await until(lambda: len(cluster.voters) == 3, "three vote")
        before = cluster.voters
        victim = next(peer for peer in cluster.made.peers.values() if peer.node in before and not peer.driver.is_leader)
        cluster.die(victim)
        await trio.sleep(CONFIG.replace_after_s / 2)
        assert cluster.voters == before
        await trio.sleep(CONFIG.replace_after_s)
        spare = ids("v0", "w1", "w2", "w3") - before
        await until(lambda: cluster.voters == before - {victim.node} | spare, "the spare node votes in its place")


async def test_voter_with_a_failed_disk_is_replaced_although_alive_in_gossip(autojump_clock: object) -> None:
    async with cluster_of("w1", "w2", "w3") as cluster:
        await until(lambda: len(cluster.voters) == 3, "three vote")
        before = cluster.voters
        victim = next(peer for peer in cluster.made.peers.values() if peer.node in before and not peer.driver.is_leader)
        victim.fault = StoreCorruptError("the disk failed: EIO")
        await cluster.founder.admit("anything")
        spare = ids("v0", "w1", "w2", "w3") - before
        await until(lambda: cluster.voters == before - {victim.node} | spare, "the spare node votes in its place")
        assert cluster.words[-1].startswith(
            f"name-{victim.node} was removed from the Raft group: it is alive but has not responded"
        )
        await trio.sleep(120)
        assert cluster.voters == before - {victim.node} | spare, "it does not get the seat back while it is silent"


async def test_next_leader_takes_over_voter_management(autojump_clock: object) -> None:
    async with cluster_of("w1", "w2", "w3") as cluster:
        await until(lambda: len(cluster.voters) == 3, "three vote")
        cluster.die(cluster.founder)
        await until(lambda: cluster.founder.node not in cluster.voters and len(cluster.voters) == 3, "it is replaced")


async def test_leaving_node_gives_up_its_vote_and_leadership_first(autojump_clock: object) -> None:
    async with cluster_of("w1", "w2", "w3") as cluster:
        await until(lambda: len(cluster.voters) == 3, "three vote")
        async with trio.open_nursery() as nursery:
            nursery.start_soon(_say_goodbye, cluster, cluster.founder.node)
            await until(lambda: cluster.founder.node not in cluster.voters and len(cluster.voters) == 3, "it may go")
            assert not cluster.founder.driver.is_leader
            nursery.cancel_scope.cancel()


async def _say_goodbye(cluster: Cluster, node: NodeId) -> None:
    while True:  # the current leader receives it
        for keeper in cluster.keepers.values():
            keeper.mark_leaving(node)
        await trio.sleep(1)


async def test_node_that_cancels_its_leave_is_a_candidate_again(autojump_clock: object) -> None:
    async with cluster_of("w1", "w2") as cluster:
        await until(lambda: len(cluster.voters) == 3, "three vote")
        cluster.keepers[cluster.founder.node].mark_leaving(NodeId("w1"))
        await trio.sleep(LEAVING_TTL_S * 3)
        assert cluster.voters == ids("v0", "w1", "w2")


async def test_quorum_status_shows_voters_reasons_and_progress(autojump_clock: object) -> None:
    async with cluster_of("w1", "w2", "w3") as cluster:
        await until(lambda: len(cluster.voters) == 3, "three vote")
        await trio.sleep(2)
        observation = Observation(observer=cluster.founder.node, at_ms=WallMs(0), state_revision=StateRevision(0))
        told = cluster.keepers[cluster.founder.node].describe(observation)
        assert (told.wanted, told.voters_alive, told.has_quorum) == (3, 3, True)
        assert cluster.keepers[cluster.founder.node].failure_tolerance() == 1
        by_id = {member.id: member for member in told.members}
        assert by_id[cluster.founder.node].role is QuorumRole.LEADER
        voters = [by_id[node] for node in cluster.voters - {cluster.founder.node}]
        assert [(member.role, member.lag) for member in voters] == [(QuorumRole.VOTER, 0)] * 2
        assert all(member.reason for member in voters)
        follower = next(keeper for node, keeper in cluster.keepers.items() if node == voters[0].id)
        assert follower.describe(observation).leader == cluster.founder.node
        assert all(member.lag is None for member in follower.describe(observation).members), "only a leader knows"
        cluster.die(next(peer for peer in cluster.made.peers.values() if peer.node == voters[0].id))
        assert cluster.keepers[cluster.founder.node].failure_tolerance() == 0, "one more, and nothing is decided"


async def test_node_that_peers_cannot_dial_becomes_a_voter_only_once_they_can(autojump_clock: object) -> None:
    async with cluster_of("w1") as cluster:
        cluster.starting.add("w2")
        await cluster.admit("w2")
        await trio.sleep(5)
        cluster.dial_problems["w2"] = "peers cannot connect"
        cluster.starting.clear()
        await trio.sleep(120)
        assert cluster.founder.driver.raft.membership.members == ("v0",), "two voters would tolerate no failure"
        assert not any("w2" in words for words in cluster.words)
        cluster.dial_problems.clear()
        await until(lambda: len(cluster.voters) == 3, "three vote")
