"""Find what must keep working while services stop together; `node.workloads.stop_order` has the rules."""

from collections.abc import Iterable
from typing import Final

from consensus.state.cluster import ClusterState
from consensus.state.queries.volume_transfers import switching_volumes
from consensus.state.records.services import RolloutRecord, ServiceRecord
from orca.model.ids import ServiceId, ServiceName, service_id
from orca.model.replicas.allocation import Allocation, DesiredStatus
from orca.model.services.views import RolloutState
from orca.model.spec.job_derivation import DEPLOY_JOB, ONE_OFF, SCHEDULED
from orca.model.spec.service import ServiceSpec
from orca.model.volumes.storage import local_volumes

KILL_S: Final = 30.0
"""Time for a node to kill and remove a replica after its grace period."""


def needed_services(state: ClusterState, service: ServiceId) -> set[ServiceId]:
    """Return the services on which `service` depends, directly or through others. Any of them may have been removed."""
    needed: set[ServiceId] = set()
    pending = [service]
    while pending:
        for dependency in _dependencies_of(state, pending.pop()):
            if dependency not in needed:
                needed.add(dependency)
                pending.append(dependency)
    return needed - {service}


def _dependencies_of(state: ClusterState, service: ServiceId) -> Iterable[ServiceId]:
    record = state.services.get(service)
    if record is None:
        return state.removed[service].needs if service in state.removed else ()

    spec = record.spec
    dependencies = list(spec.depends_on)
    # A run has no `depends_on`, so that it starts at once, but it uses what its service uses.
    for label in (SCHEDULED, ONE_OFF, DEPLOY_JOB):
        name = ServiceName(spec.labels.get(label, "").rpartition("/")[2])
        if name and (origin := state.services.get(service_id(spec.project, name))) is not None:
            dependencies += origin.spec.depends_on
    return [service_id(spec.project, dependency.service) for dependency in dependencies]


def stops_in_order(state: ClusterState, replica: Allocation) -> bool:
    """Return whether `replica` must stop along with others: its service is down, or its volumes or its node are left.

    One that a rollout replaces does not, because the replicas that depend on it go on with its successor.
    """
    if replica.desired is DesiredStatus.RUNNING:
        return False
    record, node = state.services.get(replica.service), state.nodes.get(replica.node)
    if record is None or record.is_stopped or (node is not None and node.drain is not None):
        return True

    closed = {volume for source, volume in switching_volumes(state) if source == replica.node}
    group = state.failover.get(record.spec.project)
    if group is not None and group.owner == replica.node:
        closed |= group.closed_ids
    return bool(closed) and any(volume.id in closed for volume in local_volumes(state.spec_of(replica), replica.slot))


def stop_time_s(spec: ServiceSpec) -> float:
    """Return how long a replica may take to drain and stop."""
    return spec.drain_timeout_s + spec.stop_timeout_s


def ordered_stop_time_s(state: ClusterState, replicas: Iterable[Allocation]) -> float:
    """Return how long `replicas` may take to stop if each waits for those that depend on it."""
    own_s: dict[ServiceId, float] = {}
    for replica in replicas:
        own_s[replica.service] = max(own_s.get(replica.service, 0.0), stop_time_s(state.spec_of(replica)))
    needs = {service: needed_services(state, service) for service in own_s}

    # A service needs more than any of its dependencies does, so this order has the dependants first.
    begins_at_s: dict[ServiceId, float] = {}
    longest_s = 0.0
    for service in sorted(needs, key=lambda service: -len(needs[service])):
        ends_at_s = begins_at_s.get(service, 0.0) + own_s[service]
        longest_s = max(longest_s, ends_at_s)
        for dependency in needs[service]:
            begins_at_s[dependency] = max(begins_at_s.get(dependency, 0.0), ends_at_s)
    return longest_s


def ending_services(state: ClusterState) -> dict[ServiceId, ServiceRecord]:
    """Return the removed services that still have replicas, as stopped ones. They keep their names and addresses."""
    records = {}
    for service, removed in state.removed.items():
        if service in state.services or removed.created_at_ms is None:
            continue
        last = removed.revisions[-1]
        rollout = RolloutRecord(
            revision=last.revision, state=RolloutState.COMPLETED, started_at_ms=last.at_ms, deadline_at_ms=last.at_ms
        )
        records[service] = ServiceRecord(
            id=service,
            created_at_ms=removed.created_at_ms,
            updated_at_ms=last.at_ms,
            revisions=removed.revisions,
            rollout=rollout,
            is_stopped=True,
        )
    return records
