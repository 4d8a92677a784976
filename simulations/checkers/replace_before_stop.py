"""Check that no serving replica is stopped before a healthy one replaces it."""

from consensus.scheduler.observed_state import ObservedState
from consensus.scheduler.reconciliation.update_order import effective_order
from consensus.state.cluster import ClusterState, ServiceRecord
from consensus.state.commands import Command, CommitPlan
from consensus.state.queries.kept_containers import keepable_replicas
from orca.model.ids import AllocationId, ServiceId
from orca.model.nodes.facts import NodeAvailability
from orca.model.replicas.allocation import Allocation, DesiredStatus
from orca.model.spec.rollout import UpdateOrder
from simulations.checkers.node_base import NodeChecker
from simulations.nodes.node import Host


class Replacement(NodeChecker):
    """Checks each plan against the leader's observed state, comparing serving replicas before and after.

    A service with `n` desired replicas must keep min(serving, `n` - `max_unavailable`) serving. During a staged
    rollout, the base revision must keep all its serving replicas on nodes that are not draining, up to `n`.
    A restart may take one replica away, because a container cannot run twice.
    """

    name = "replacement"

    def planned(self, host: Host, command: Command, observed: ObservedState) -> None:
        """Check the replicas that the plan stops, per service."""
        if not isinstance(command, CommitPlan):
            return
        state = host.replica.state
        touched: dict[ServiceId, list[AllocationId]] = {}
        for name in command.stops:
            touched.setdefault(state.allocations[name].service, []).append(name)
        for service, stops in touched.items():
            record = state.services.get(service)
            if record is not None:
                self._check_service(state, record, observed, frozenset(stops))

    def _check_service(
        self, state: ClusterState, record: ServiceRecord, observed: ObservedState, stops: frozenset[AllocationId]
    ) -> None:
        serving = [one for one in state.allocation_table.of_service(record.id).values() if _serves(one, observed)]
        left = [one for one in serving if one.id not in stops]
        deploy = record.spec.deploy
        is_restart = bool(keepable_replicas(state, record, (state.allocations[name] for name in sorted(stops))))
        is_stop_first = is_restart or effective_order(record.spec) is UpdateOrder.STOP_FIRST
        unavailable = max(1, deploy.max_unavailable) if is_stop_first else deploy.max_unavailable
        least = min(len(serving), record.replicas - unavailable)
        if len(left) < least:
            self.fail(
                f"{len(serving)} replicas of {record.id} serve and {record.replicas} are desired; the leader stops "
                f"{', '.join(sorted(stops))}, leaving {len(left)} where the minimum is {least}"
            )
        base = record.base
        if record.is_staged and base is not None:
            of_base = [one for one in serving if one.template == base.template and not _is_draining(one, state)]
            kept = [one for one in of_base if one.id not in stops]
            if len(kept) < min(len(of_base), record.replicas):
                self.fail(
                    f"{record.id} has a staged revision, and only {len(kept)} replicas of the serving one are left"
                )


def _is_draining(one: Allocation, state: ClusterState) -> bool:
    """Return whether the allocation's node is draining."""
    node = state.nodes.get(one.node)
    return node is not None and node.availability is NodeAvailability.DRAINING


def _serves(one: Allocation, observed: ObservedState) -> bool:
    """Return whether the leader can count on the replica. One on an unreachable node is not known to be serving."""
    status = observed.statuses.get(one.id)
    is_wanted = one.desired is DesiredStatus.RUNNING and status is not None and status.is_ready
    return is_wanted and one.node in observed.nodes
