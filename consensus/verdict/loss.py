"""Forecast the loss of one host, and decide which services then stay down. No I/O.

This is the only place that decides that. `loss_gaps` turns its results into the verdict, and `orca doctor --if-lost`
adds durations and advice. Both assume here that the quorum holds, and count the voters separately.
"""

import math
from collections.abc import Set
from functools import cached_property

from msgspec.structs import replace

from consensus.failover.reports import following_standbys, reports_of
from consensus.scheduler.context import SchedulingContext
from consensus.scheduler.data_controller import NodeLoss, WriteOutage
from consensus.scheduler.data_controllers import controller_of
from consensus.scheduler.forecast import Forecast
from consensus.scheduler.observed_state import ObservedState
from consensus.scheduler.placement.feasible import check_node
from consensus.state.cluster import ClusterState, ServiceRecord
from consensus.state.queries.backups import restore_hold
from consensus.state.queries.replicated_data.lookup import group_failing_over_from, group_of_service
from consensus.state.queries.volumes.locations import data_nodes
from consensus.state.queries.witnesses import relies_on_witness
from consensus.state.records.failover import FailoverGroup
from consensus.verdict.dependencies import is_meant_to_serve
from orca.model.failover.reports import CopyFault
from orca.model.ids import NodeId, ProjectName
from orca.model.spec.service import ServiceSpec
from orca.model.units import WallMs
from orca.model.volumes.storage import Volume, local_volumes


def possible_winners(state: ClusterState, lost: Set[NodeId]) -> range:
    """Return the values of `winner` with which to forecast a loss.

    Chance decides which standby has the newest data and so takes over. Each of them has to work.
    """
    counts = [len(group.guarantors) for group in state.failover.values() if group.owner in lost]
    return range(max([1, *counts]))


class Loss:
    """The `forecast` for the loss of the `nodes` of one host. See `Forecast.lose` for `winner` and `only`."""

    def __init__(
        self,
        state: ClusterState,
        observed: ObservedState,
        now_ms: WallMs,
        nodes: Set[NodeId],
        *,
        winner: int | None = None,
        only: set[ProjectName] | None = None,
    ) -> None:
        self.before = state
        self.nodes = nodes
        self.remaining = observed.nodes.keys() - nodes
        self._observed = observed
        self.forecast = Forecast(state, observed, now_ms)
        self.forecast.lose(nodes, winner, only)

    @cached_property
    def after(self) -> SchedulingContext:
        """The scheduler's view once it has dealt with the loss."""
        return self.forecast.situation()

    def stays_down(self, record: ServiceRecord) -> bool:
        """Return whether a service would not run, or not confirm writes, even if all that it needs is up."""
        spec = record.spec
        if not is_meant_to_serve(record):
            return False
        if group_of_service(self.before, record.id) is not None:
            return self.stops_database(record)
        if self.mounts_pool(spec) and (self.lacks_owner(spec.project) or self.lacks_standby(spec.project)):
            return True
        return self.lacks_replica(record)

    def hit_group(self, project: ProjectName) -> FailoverGroup | None:
        """Return the present group of a project that fails over and loses a member."""
        group = self.before.failover.get(project)
        if group is None or not group.holds_responses or self.nodes.isdisjoint(group.members):
            return None
        return group if project in self.forecast.affected else None

    def mounts_pool(self, spec: ServiceSpec) -> bool:
        """Return whether a service has a volume in a `hit_group`."""
        group = self.hit_group(spec.project)
        return group is not None and any(volume.id in group.volume_ids for volume in local_volumes(spec))

    def group_after(self, project: ProjectName) -> FailoverGroup:
        """Return what becomes of a `hit_group`."""
        return self.forecast.state.failover.get(project, self.before.failover[project])

    def lacks_owner(self, project: ProjectName) -> bool:
        """Return whether no standby takes over."""
        return self.hit_group(project) is not None and self.group_after(project).owner not in self.after.places.sites

    def lacks_standby(self, project: ProjectName) -> bool:
        """Return whether writes would wait for a standby that no node can provide."""
        before = self.hit_group(project)
        if before is None or before.is_asynchronous:
            return False
        group = self.group_after(project)
        return group.needs_standby(has_witness=relies_on_witness(self.before)) and not self._has_standby(group)

    def _has_standby(self, group: FailoverGroup) -> bool:
        """Return whether a standby follows, or only has to finish its first copy."""
        alive = self.after.observed.nodes
        reports = reports_of(group, alive)
        for node in group.standbys:
            is_sound = node not in reports or reports[node].fault is CopyFault.NONE
            if node in alive and alive[node].accepts_work and is_sound:
                return True
        return bool(following_standbys(group, reports))

    def lacks_replica(self, record: ServiceRecord) -> bool:
        """Return whether the scheduler would leave a service without any replica."""
        spec = record.spec
        if not is_meant_to_serve(record) or self.forecast.active(spec.id) or restore_hold(self.before, spec.id):
            return False
        if self.lost_volume(spec) is not None:
            return True
        if spec.project not in self.forecast.affected:
            return False
        if self.forecast.missing(record):
            return True

        # One that has yet to start, as when it waits for a dependency, only needs a node that would take it. It is no
        # outage that the loss causes, so it matters only where a verdict promises that everything would run.
        group = self.before.failover.get(spec.project)
        has_verdict = group is not None and group.holds_responses
        if not has_verdict or spec.is_global or spec.id not in self.forecast.blocked:
            return False
        return not self.fits(replace(spec, placement=replace(spec.placement, beside=())))

    def lost_volume(self, spec: ServiceSpec) -> Volume | None:
        """Return a volume of the service's first replica that only the lost nodes have, and that does not fail over."""
        for volume in local_volumes(spec):
            homes = data_nodes(self.before, spec, 0, volume)
            fails_over = any(group_failing_over_from(self.before, (volume.id,), node) for node in self.nodes)
            if homes and homes.issubset(self.nodes) and not fails_over:
                return volume
        return None

    def fits(self, spec: ServiceSpec) -> bool:
        """Return whether a remaining node could take a replica."""
        fleet = self.after.places.fleet
        bounds = self.after.colocation.bounds(spec, 0)
        return any(check_node(spec, site, fleet.usage(site.id), bounds) is None for site in fleet.sites)

    def stops_database(self, record: ServiceRecord) -> bool:
        """Return whether a service that replicates its own data would accept no writes."""
        if record.spec.project not in self.forecast.affected:
            return False

        # The members that `orca plan` supposes are ready, but report nothing. Their standbys are yet to come.
        for replica in self.before.allocations_of(record.id):
            status = self._observed.statuses.get(replica.id)
            if status is not None and status.is_ready and status.postgres is None:
                return False

        outage = self.database_outage(record)
        return outage is not None and math.isinf(outage.seconds)

    def database_outage(
        self, record: ServiceRecord, *, keeps_quorum: bool = True, detection_s: float = 0.0
    ) -> WriteOutage | None:
        """Return the effect on a service that replicates its own data; None if it loses no member."""
        group = group_of_service(self.before, record.id)
        controller = controller_of(self.before, record)
        if group is None or controller is None or not record.replicas or self.nodes.isdisjoint(group.members):
            return None
        loss = NodeLoss(
            state=self.before,
            observed=self._observed,
            remaining=self.remaining,
            keeps_quorum=keeps_quorum,
            detection_s=detection_s,
            replanned=self.forecast.state,
            fleet=self.forecast.planner.fleet,
        )
        return controller.write_outage(loss, record.spec)
