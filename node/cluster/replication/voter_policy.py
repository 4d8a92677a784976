"""The leader's voter selection state between passes, and the next change to make. No I/O."""

from collections.abc import Collection, Mapping
from typing import Final

from consensus.log_store_interface import Membership
from consensus.raft import AddLearner, MembershipChange, PeerProgress, Promote, Remove
from consensus.raft.quorum import quorum_size
from consensus.state.records.nodes import NodeRecord
from consensus.subgroup import Change, ChangeKind, Peer, RaftRole, SubgroupConfig, next_change
from node.cluster.membership.gossip_node_types import GossipNode
from node.cluster.replication.voter_candidates import make_peers
from orca.model.ids import NodeId
from orca.model.units import Instant

LEAVING_TTL_S: Final = 10.0
"""A leaving node repeats its request every second; the request expires after this long."""

SILENT_S: Final = 10.0
"""A group member that responds to gossip but not to the leader for this long counts as dead.

Its disk has failed or hangs, or its mesh port is blocked. A busy disk may cause shorter silences.
"""
COOLDOWN_S: Final = 600.0
"""Cooldown before a member that was removed for silence is eligible again."""
BLIND_S: Final = 3.0
"""Gossip may take this long to learn of a voter that responds to the leader again."""
RESPONDS_S: Final = 1.0
_MEMBERSHIP_CHANGES: Final[Mapping[ChangeKind, type[AddLearner | Promote | Remove]]] = {
    ChangeKind.ADD_LEARNER: AddLearner,
    ChangeKind.PROMOTE: Promote,
    ChangeKind.REMOVE: Remove,
}


def membership_change_of(change: Change) -> MembershipChange | None:
    """Return the Raft membership change for `change`; None for a leadership transfer."""
    kind = _MEMBERSHIP_CHANGES.get(change.kind)
    return None if kind is None else kind(node=change.node)


class VoterPolicy:
    """Selects voters while this node leads.

    A leader change loses only timers: how long learners have been catching up, which nodes are leaving (they repeat the
    request), and how long a node unknown to gossip has been missing.
    """

    def __init__(self, node: NodeId, config: SubgroupConfig, now: Instant) -> None:
        self._node = node
        self._config = config
        self._leads = False
        self._looks_since = now
        self._learners_since: dict[NodeId, Instant] = {}
        self._excused: dict[NodeId, Instant] = {}
        self._silent_for_s: dict[NodeId, float] = {}
        self._unfit: dict[NodeId, Instant] = {}
        self._blind_since: Instant | None = None
        self._handed_over_at: Instant | None = None

    def track_leadership(self, *, is_leader: bool, now: Instant) -> bool:
        """Return whether this node may change the group: not on its first pass as leader, with a stale view."""
        led, self._leads = self._leads, is_leader
        if led and not is_leader and self._blind_since is not None:
            self._handed_over_at = now
        if is_leader != led:
            self._blind_since = None
        if is_leader and not led:
            self._looks_since = now
            self._learners_since.clear()
        return is_leader and led

    def mark_leaving(self, node: NodeId, now: Instant) -> None:
        """Mark `node` as leaving for the next `LEAVING_TTL_S`."""
        self._excused[node] = now

    def peers(  # noqa: PLR0913, PLR0917 - one argument per source of node data
        self,
        nodes: Mapping[NodeId, NodeRecord],
        seen: Mapping[NodeId, GossipNode],
        membership: Membership,
        progress: tuple[PeerProgress, ...],
        loads: Mapping[NodeId, float],
        now: Instant,
        unfit: Collection[NodeId] = (),
        undialable: Collection[NodeId] = (),
    ) -> list[Peer]:
        """Return all nodes of the cluster as seen by this leader; see `make_peers`."""
        self._excused = {node: since for node, since in self._excused.items() if now - since < LEAVING_TTL_S}
        self._unfit = {node: since for node, since in self._unfit.items() if now - since < COOLDOWN_S}
        silences = {one.node: now - one.contact_at for one in progress if one.node in membership.members}
        self._silent_for_s = {node: silent_s for node, silent_s in silences.items() if silent_s > SILENT_S}
        return make_peers(
            nodes,
            seen,
            membership,
            {one.node: one for one in progress},
            own=self._node,
            unseen_for_s=now - self._looks_since,
            loads=loads,
            learner_for_s={node: now - since for node, since in self._learners_since.items()},
            excused=self._excused,
            silent_for_s=self._silent_for_s,
            unfit={*self._unfit, *unfit},
            undialable=undialable,
        )

    def relief_of_blind_leader(
        self, peers: list[Peer], progress: Collection[PeerProgress], now: Instant
    ) -> Change | None:
        """Return a handover if a quorum responds to this leader, but gossip has given those voters up.

        Its own gossip is then probably what fails. It would take every other node for dead, and nobody could replace
        it as the owner of its data. If gossip fails everywhere, the cooldown keeps the leadership from circling.
        """
        voters = [peer for peer in peers if peer.seat is RaftRole.VOTER]
        responding = {one.node for one in progress if now - one.contact_at <= RESPONDS_S}
        unseen = [peer for peer in voters if peer.node in responding and not (peer.is_alive or peer.is_silent)]
        seen = sum(peer.is_alive for peer in voters)
        if not seen < quorum_size(len(voters)) <= seen + len(unseen):
            self._blind_since = None
            return None

        if self._blind_since is None:
            self._blind_since = now
        is_cooling = self._handed_over_at is not None and now - self._handed_over_at < COOLDOWN_S
        if is_cooling or now - self._blind_since < BLIND_S:
            return None
        heir = min(unseen, key=lambda peer: (not peer.has_caught_up, peer.is_witness, peer.node))
        return Change(
            kind=ChangeKind.HAND_OVER, node=heir.node, reason="gossip fails between the leader and the others"
        )

    def next_change(self, peers: list[Peer]) -> Change | None:
        """Return the next change, if any. Call `applied` once the group has accepted it."""
        return next_change(peers, self._node, self._config)

    def applied(self, change: Change, now: Instant) -> None:
        """Record that the group accepted `change`."""
        if change.kind is ChangeKind.ADD_LEARNER:
            self._learners_since[change.node] = now
        elif change.kind is ChangeKind.REMOVE and change.node in self._silent_for_s:
            self._unfit[change.node] = now
