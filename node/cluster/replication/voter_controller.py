"""The leader's control loop that maintains the set of Raft voters."""

import math
from collections.abc import Callable, Mapping
from typing import Final

import structlog
import trio
from msgspec.structs import replace

from consensus.driver import ReplicaDriver
from consensus.raft import PeerProgress, epoch_number
from consensus.subgroup import Change, ChangeKind, Peer, RaftRole, SubgroupConfig, target_size
from node.cluster.membership.gossip_node_types import GossipNode
from node.cluster.replication.voter_candidates import loads_of, may_vote, seat_of
from node.cluster.replication.voter_policy import VoterPolicy, membership_change_of
from node.core.clock.node_clock import host_lead_ms
from node.core.monitoring.event_identity import Record
from node.core.tasks.wakeup import Wakeup
from orca.errors import OrcaError
from orca.model.events import EventKind, Severity
from orca.model.ids import NodeId
from orca.model.nodes.facts import NodeFacts
from orca.model.nodes.quorum import QuorumMember, QuorumReply, QuorumRole
from orca.model.observation import Observation
from orca.timing.clock_rng_ids import Clock

_log = structlog.get_logger("orca.group")
INTERVAL_S: Final = 1.0
SETTLED_S: Final = 10.0
"""Check interval of a stable group. Only timers can create work then, and they are ten times as long."""
CHANGE_DEADLINE_S: Final = 15.0
REASONS_MAX: Final = 256
_SEATS: Final = {
    ChangeKind.ADD_LEARNER: RaftRole.LEARNER,
    ChangeKind.PROMOTE: RaftRole.VOTER,
    ChangeKind.REMOVE: RaftRole.NONE,
}
"""The role that results from each change."""


class VoterController:
    """Applies the changes that `consensus.subgroup` selects while this node leads, and describes the group.

    `seen` returns the cluster's nodes according to gossip, `facts` their published facts. `changed` is signalled when
    the state, the Raft group or the gossip members change.
    """

    def __init__(  # noqa: PLR0913 - injected dependencies
        self,
        node: NodeId,
        clock: Clock,
        replica: ReplicaDriver,
        *,
        seen: Callable[[], Mapping[NodeId, GossipNode]],
        facts: Callable[[], Mapping[NodeId, NodeFacts]],
        record: Record,
        config: SubgroupConfig,
        changed: Wakeup,
    ) -> None:
        self._node = node
        self._clock = clock
        self._replica = replica
        self._seen = seen
        self._facts = facts
        self._record = record
        self._config = config
        self._changed = changed
        self._policy = VoterPolicy(node, config, clock.now())
        self._reasons: dict[NodeId, str] = {}
        self._last_change = ""

    async def run(self) -> None:
        """Reconcile after each change, and every second while the group is unstable."""
        while True:
            heard = self._changed.count
            longest_s = await self._reconcile()
            await trio.sleep(INTERVAL_S)  # batch bursts of changes
            await self._changed.wait(heard, longest_s - INTERVAL_S)

    async def _reconcile(self) -> float:
        """Reconcile once and return the seconds until the next check is due."""
        if not self._policy.track_leadership(is_leader=self._replica.is_leader, now=self._clock.now()):
            return INTERVAL_S if self._replica.is_leader else math.inf
        try:
            return SETTLED_S if await self._change_group() else INTERVAL_S
        except OrcaError as error:
            # A new leader, a pending change or no quorum: the next pass re-evaluates.
            _log.info("failed to change the Raft group; will retry", reason=error.message)
        return INTERVAL_S

    def mark_leaving(self, node: NodeId) -> None:
        """Replace `node` in the group, provided that it keeps announcing that it is leaving."""
        self._policy.mark_leaving(node, self._clock.now())
        self._changed.notify()

    async def _change_group(self) -> bool:
        """Apply the next change, if any. Return whether the group is stable."""
        peers = self._peers()
        relief = self._policy.relief_of_blind_leader(peers, self._progress().values(), self._clock.now())
        change = relief or self._policy.next_change(peers)
        if change is None:
            is_witness = any(peer.is_witness and peer.node == self._node for peer in peers)
            return not is_witness and not any(_is_in_transition(peer) for peer in peers)
        asked = membership_change_of(change)
        if asked is None:
            self._replica.transfer_leadership(change.node)
        else:
            await self._replica.change_membership(asked, deadline_s=CHANGE_DEADLINE_S)
            if seat_of(change.node, self._replica.raft.membership) is not _SEATS[change.kind]:
                return False  # reverted: a node that the change depended on has failed
        self._policy.applied(change, self._clock.now())
        self._record_change(change)
        return False

    def _record_change(self, change: Change) -> None:
        name = self.name_of(change.node)
        words = {
            ChangeKind.ADD_LEARNER: f"{name} was added as a learner",
            ChangeKind.PROMOTE: f"{name} was promoted to voter",
            ChangeKind.REMOVE: f"{name} was removed from the Raft group",
            ChangeKind.HAND_OVER: f"transferring leadership to {name}",
        }[change.kind]
        self._last_change = f"{words}: {change.reason}"
        if len(self._reasons) >= REASONS_MAX:
            self._reasons.clear()
        self._reasons[change.node] = change.reason
        self._record(EventKind.GROUP_CHANGED, self._last_change, Severity.INFO)

    def _peers(self) -> list[Peer]:
        facts = self._facts()
        peers = self._policy.peers(
            self._replica.state.nodes,
            self._seen(),
            self._replica.raft.membership,
            tuple(self._replica.raft.progress()),
            loads_of(self._replica.state, facts),
            self._clock.now(),
            [node for node in self._replica.state.nodes if node not in facts or facts[node].store_problem],
            [node for node, one in facts.items() if one.dial_problem],
        )
        progress = self._progress()
        return [self._with_health(peer, facts.get(peer.node), progress.get(peer.node)) for peer in peers]

    def _with_health(self, peer: Peer, facts: NodeFacts | None, progress: PeerProgress | None) -> Peer:
        """Add whether a peer could lead. Raft accepts no change while it waits for one that does not take over."""
        if facts is None:
            return replace(peer, may_lead=False)
        responds = progress is not None and self._clock.now() - progress.contact_at <= INTERVAL_S
        is_stopping = facts.ingress is not None and facts.ingress.is_stopping
        has_failed_links = not self._facts().keys().isdisjoint(facts.failed_links)
        return replace(
            peer,
            may_lead=responds and not (is_stopping or has_failed_links),
            is_cut_off=has_failed_links and not facts.accepts_work,
        )

    def _store_problem(self, node: NodeId) -> str:
        if node in self._replica.raft.rolled_back():
            return "its data directory was rolled back, and it has not caught up"
        facts = self._facts().get(node)
        return "" if facts is None else facts.store_problem

    def _dial_obstacle(self, node: NodeId) -> str:
        """Return the problem that keeps an undialable node from becoming a voter. One that is a voter stays one."""
        facts = self._facts().get(node)
        return "" if facts is None or node in self._replica.raft.membership.voters else facts.dial_problem

    def _working_voters(self) -> int:
        seen = self._seen()
        return sum(
            (node == self._node or (node in seen and seen[node].is_alive)) and not self._store_problem(node)
            for node in self._replica.raft.membership.voters
        )

    def _progress(self) -> dict[NodeId, PeerProgress]:
        return {one.node: one for one in self._replica.raft.progress()}

    # ---------------------------------------------------------------------- reporting

    def failure_tolerance(self) -> int | None:
        """Return how many more voters can fail; negative if quorum is lost, None for fewer than three voters."""
        voters = self._replica.raft.membership.voters
        if len(voters) < 3:
            return None
        return self._working_voters() - (len(voters) // 2 + 1)

    def describe(self, observation: Observation) -> QuorumReply:
        """Return the group as seen by this node. Only the leader knows the progress of the others."""
        raft, seen, progress = self._replica.raft, self._seen(), self._progress()
        nodes = self._replica.state.nodes
        eligible = [node for node, record in nodes.items() if may_vote(record) and not self._dial_obstacle(node)]
        alive = self._working_voters()
        members = tuple(self._member(node, seen, progress) for node in sorted({*raft.membership.members, *nodes}))
        return QuorumReply(
            observation=observation,
            term=raft.term,
            epoch=epoch_number(raft.epoch),
            leader=raft.leader,
            commit_index=raft.commit_index,
            applied_index=self._replica.applied_index,
            wanted=target_size(len(eligible), self._config.wanted),
            voters_alive=alive,
            has_quorum=bool(raft.membership.voters) and alive * 2 > len(raft.membership.voters),
            members=members,
            last_change=self._last_change,
            host_clock_lead_ms=host_lead_ms(self._clock),
        )

    def _member(
        self, node: NodeId, seen: Mapping[NodeId, GossipNode], progress: Mapping[NodeId, PeerProgress]
    ) -> QuorumMember:
        raft = self._replica.raft
        one, sight = progress.get(node), seen.get(node)
        contact_s = None if one is None else self._clock.now() - one.contact_at
        is_own, problem = node == self._node, self._store_problem(node) or self._dial_obstacle(node)
        return QuorumMember(
            id=node,
            name=self.name_of(node),
            role=QuorumRole.LEADER if node == raft.leader else QuorumRole(seat_of(node, raft.membership).value),
            zone="" if sight is None else sight.zone,
            state=None if sight is None else sight.state,
            state_age_ms=None if sight is None else round(sight.state_age_s * 1000),
            index=raft.last_index if is_own else (None if one is None else one.match_index),
            lag=0 if is_own and raft.is_leader else (None if one is None else one.lag),
            contact_age_ms=None if contact_s is None else max(0, round(contact_s * 1000)),
            reason=f"cannot vote: {problem}" if problem else self._reasons.get(node, ""),
        )

    def name_of(self, node: NodeId) -> str:
        """Return the display name of `node`."""
        sight = self._seen().get(node)
        record = self._replica.state.nodes.get(node)
        if sight is not None:
            return sight.name
        return str(node) if record is None else record.name


def _is_in_transition(peer: Peer) -> bool:
    """Return whether a timer or a new fact may soon make a role change due for the peer."""
    if peer.seat is RaftRole.NONE and peer.is_alive and not (peer.is_fit and peer.is_dialable):
        return True  # its facts may change, which does not signal `changed`
    return peer.seat is RaftRole.LEARNER or peer.is_leaving or (peer.seat is RaftRole.VOTER and not peer.is_alive)
