"""What the scheduler asks of a kind of replicated data whose owner changes without a command."""

from collections.abc import Mapping, Set
from typing import Final, NamedTuple, Protocol

from consensus.scheduler.context import SchedulingContext
from consensus.scheduler.observed_state import ObservedState
from consensus.scheduler.placement.capacity import NodeTable
from consensus.scheduler.reconciliation.reconcile import ReconcileResult
from consensus.state.cluster import ClusterState
from consensus.state.commands import CommitPlan
from consensus.state.queries.replicated_data.lookup import GroupRecord
from consensus.state.records.services import ServiceRecord
from orca.model.ids import NodeId, ServiceId
from orca.model.spec.service import ServiceSpec
from orca.timing.clock_rng_ids import IdSource

REPAIR_FIX: Final = "get its standbys streaming; `orca ps` says why they are not"


class NodeLoss(NamedTuple):
    """The supposed loss of a node, which a leader notices after `detection_s` and which leaves the nodes `remaining`.

    `state` and `observed` are from before it. `replanned` and `fleet` are what the scheduler has made of it.
    """

    state: ClusterState
    observed: ObservedState
    remaining: Set[NodeId]
    keeps_quorum: bool
    detection_s: float
    replanned: ClusterState
    fleet: NodeTable


class WriteOutage(NamedTuple):
    """How long writes fail or wait; infinite if that does not end by itself."""

    seconds: float
    reason: str
    fix: str = ""


class DataController(Protocol):
    """Chooses the members and the owner of one kind's groups, in place of the ordinary reconciliation."""

    def manages(self, state: ClusterState, record: ServiceRecord) -> bool:
        """Return whether the service has a group of this kind or asks for one."""

    def reconcile(self, situation: SchedulingContext, record: ServiceRecord, ids: IdSource) -> ReconcileResult:
        """Return the next changes to the service's group and replicas."""

    def ending_groups(self, situation: SchedulingContext) -> list[ServiceId]:
        """Return the services whose group ends now."""

    def with_groups(self, plan: CommitPlan, groups: Mapping[ServiceId, GroupRecord | None]) -> CommitPlan:
        """Add changed groups of this kind to a plan. None ends a group."""

    def write_outage(self, loss: NodeLoss, spec: ServiceSpec) -> WriteOutage:
        """Predict the effect of losing a member of the service's group."""

    def advice(self, spec: ServiceSpec) -> str:
        """Return how to replicate a service that runs alone; empty if this kind does not suit it."""
