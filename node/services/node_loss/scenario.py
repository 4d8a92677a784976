"""The cluster now, and after the scheduler has dealt with the loss of one host. No I/O."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from consensus.raft.config import RaftConfig
from consensus.scheduler.failover.call_gaps import CallGaps
from consensus.scheduler.failover.quorum import Voters
from consensus.scheduler.observed_state import ObservedState
from consensus.state.cluster import ClusterState, ServiceRecord
from consensus.verdict.loss import Loss
from gossip.swim.config import SwimConfig
from orca.model.ids import NodeId
from orca.model.images.pins import pin_of
from orca.model.replicas.allocation import TERMINAL_PHASES, Allocation, DesiredStatus
from orca.model.spec.service import ServiceSpec, blobs_of
from orca.model.units import WallMs


@dataclass(frozen=True, kw_only=True)
class ClusterFacts:
    """The inputs of a prediction. `holders` has, for each of `cluster_digests`, its nodes, up to two hosts."""

    state: ClusterState
    observed: ObservedState
    now_ms: WallMs
    voters: frozenset[NodeId]
    leader: NodeId | None
    swim: SwimConfig
    raft: RaftConfig
    holders: Mapping[str, set[NodeId]] = field(default_factory=dict)


def cluster_digests(spec: ServiceSpec) -> tuple[str, ...]:
    """Return the image and blobs that a replica needs and that no registry has."""
    pin = pin_of(spec)
    return (pin.digest, *blobs_of(spec)) if pin.is_local else blobs_of(spec)


@dataclass(frozen=True)
class Replicas:
    """A service's replicas: those `lost` with the node, the ready `survivors`, and the scheduler's `replacements`.

    `missing` is how many fewer it has in the end.
    """

    lost: list[Allocation]
    survivors: list[Allocation]
    replacements: list[Allocation]
    missing: int


class Scenario:
    """One `loss`, told from the view of `node`, which is one of those `lost`.

    `forecast` is what the scheduler does, provided that the cluster `keeps_quorum`. A node that `departs` leaves or is
    removed, so that the quorum no longer counts its vote.
    """

    def __init__(self, facts: ClusterFacts, node: NodeId, loss: Loss, *, departs: bool = False) -> None:
        self.facts = facts
        self.state = facts.state
        self.node = node
        self.name = self.name_of(node)
        self.loss = loss
        self.lost = loss.nodes
        self.remaining = loss.remaining
        self.forecast = loss.forecast
        self.call_gaps = CallGaps(facts.state, facts.observed.nodes)

        voters = facts.voters - {node} if departs else facts.voters
        self.voters = Voters(facts.state, facts.observed.nodes, voters)
        hands_over = departs and not voters  # a sole voter does so before it leaves
        self.keeps_quorum = hands_over or self.voters.keep_quorum(self.lost)

    def name_of(self, node: NodeId) -> str:
        """Return a node's name, or its ID if it has been removed."""
        return self.state.nodes[node].name if node in self.state.nodes else node

    def replicas(self, record: ServiceRecord) -> Replicas:
        """Compare the replicas of a service before and after."""
        statuses = self.facts.observed.statuses
        before = self._active(record)
        after = self.forecast.active(record.id)
        lost = [one for one in before if one.node in self.lost]
        others = [one for one in before if one.node in self.remaining]
        ready = [one for one in others if one.id in statuses and statuses[one.id].is_ready]
        evicted = self.forecast.evicted if self.keeps_quorum else ()
        if self.keeps_quorum and self.loss.lacks_replica(record):
            ready = []  # a takeover restarts the replicas on other nodes too, and they may not get their place back
        return Replicas(
            lost=lost + [one for one in others if one.id in evicted],
            survivors=[one for one in ready if one.id not in evicted],
            replacements=[one for one in after if one.id not in self.state.allocations],
            missing=self.forecast.missing(record),
        )

    def lost_digests(self, spec: ServiceSpec) -> list[str]:
        """Return the image and blobs of `spec` that no other node has."""
        return [one for one in cluster_digests(spec) if self.remaining.isdisjoint(self.facts.holders.get(one, ()))]

    def _active(self, record: ServiceRecord) -> list[Allocation]:
        statuses = self.facts.observed.statuses
        wanted = (one for one in self.state.allocations_of(record.id) if one.desired is DesiredStatus.RUNNING)
        return [one for one in wanted if one.id not in statuses or statuses[one.id].phase not in TERMINAL_PHASES]
