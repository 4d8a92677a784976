"""Decide which stopped containers their nodes keep, so that a restart or a start uses the same one, as Compose does.

A container belongs to one allocation ID, so the replica that starts it again is placed under that ID:

1. The scheduler stops the replica like any other. Its node stops the container, but does not remove it.
2. The plan that forgets the replica lists it in `ServiceRecord.kept`. The node then withdraws its status.
3. The scheduler places the slot on that node again, under the same ID (`scheduler.reconciliation.restarts`).

A container that is no longer kept is removed, and its files go to its successor like those of any replica that moves.
"""

from collections.abc import Iterable
from itertools import takewhile

from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from consensus.state.queries.secrets.pins import Pins, pins_of, replica_pins
from consensus.state.queries.services.succession import container_position, may_have_successor
from consensus.state.records.services import KeptContainer, RevisionRecord, ServiceRecord, container_key
from consensus.state.schema_changes import SchemaChange
from orca.model.ids import AllocationId, NodeId, SpecRevision
from orca.model.replicas.allocation import Allocation, DesiredStatus
from orca.model.services.views import RolloutState
from orca.model.units import WallMs
from orca.model.volumes.storage import written_volumes


def keepable_replicas(state: ClusterState, record: ServiceRecord, replicas: Iterable[Allocation]) -> list[Allocation]:
    """Return those of a service's `replicas` whose container stays on its node once it has stopped."""
    # In a completed rollout, a replica stops only because it moves or is one too many.
    will_start_again = record.is_stopped or record.rollout.state is not RolloutState.COMPLETED
    if state.schema < SchemaChange.KEPT_CONTAINERS or not will_start_again:
        return []
    candidates = [replica for replica in replicas if _may_start_in_place(state, record, replica)]
    if not candidates:
        return []
    unchanged_since = _unchanged_since(state, record)
    candidates = [replica for replica in candidates if replica.revision >= unchanged_since]

    newest_ms: dict[NodeId | int, WallMs] = {}
    for replica in state.allocation_table.of_service(record.id).values():
        if replica.desired is DesiredStatus.RUNNING and may_have_successor(state, replica):
            position = container_position(record.spec, replica)
            newest_ms[position] = max(replica.created_at_ms, newest_ms.get(position, WallMs(0)))
    return [
        replica
        for replica in candidates
        if newest_ms.get(container_position(record.spec, replica), 0) <= replica.created_at_ms
    ]


def _unchanged_since(state: ClusterState, record: ServiceRecord) -> SpecRevision:
    """Return the revision since which the service has had the same container, with the same secrets in it.

    An earlier container may have the same key and yet other secrets, as after a removal or a rotation.
    """

    def container_of(revision: RevisionRecord) -> tuple[str, Pins]:
        return container_key(revision.template), replica_pins(revision.spec, pins_of(state, revision))

    present = container_of(record.current)
    *_, oldest = takewhile(lambda revision: container_of(revision) == present, reversed(record.revisions))
    return oldest.revision


def _may_start_in_place(state: ClusterState, record: ServiceRecord, replica: Allocation) -> bool:
    if not may_have_successor(state, replica) or replica.moves_to is not None:
        return False

    # A restore replaces the data, and a database's log in the old container must not be applied to that.
    restore = state.restores.get(record.spec.project)
    return restore is None or restore.began_at_ms < replica.created_at_ms or not written_volumes(record.spec)


def kept_containers(state: ClusterState, record: ServiceRecord) -> list[KeptContainer]:
    """Return the entries of `record.kept` that still hold."""
    if not record.kept:
        return []
    replicas = keepable_replicas(state, record, (kept.replica for kept in record.kept))
    ids = {replica.id for replica in replicas}
    return [kept for kept in record.kept if kept.replica.id in ids]


def kept_on_node(state: ClusterState, node: NodeId) -> frozenset[AllocationId]:
    """Return the replicas whose containers `node` must not remove once they have stopped."""
    stopping = state.allocation_table.of_node(node).values()
    services = {replica.service for replica in stopping if replica.desired is DesiredStatus.STOPPED}
    services.update(record.id for record in state.service_table.where(_has_kept_containers))

    ids: set[AllocationId] = set()
    for service in sorted(services & state.services.keys()):
        record = state.services[service]
        replicas = [replica for replica in state.allocations_of(service) if replica.desired is DesiredStatus.STOPPED]
        replicas += (kept.replica for kept in record.kept)
        local = (replica for replica in replicas if replica.node == node)
        ids.update(replica.id for replica in keepable_replicas(state, record, local))
    return frozenset(ids)


def _has_kept_containers(record: ServiceRecord) -> bool:
    return bool(record.kept)


def record_kept_containers(
    state: ClusterState, forgotten: Iterable[Allocation], placed: Iterable[Allocation], at_ms: WallMs
) -> None:
    """Update the services' lists for a plan whose placements are in the state."""
    stopped = [replica for replica in forgotten if replica.desired is DesiredStatus.STOPPED]
    services = {replica.service for replica in (*stopped, *placed)}
    for service in sorted(services & state.services.keys()):
        record = state.services[service]
        own = (replica for replica in stopped if replica.service == service)
        entries = [kept for kept in kept_containers(state, record) if kept.replica.id not in state.allocations]
        entries += (KeptContainer(replica=replica, at_ms=at_ms) for replica in keepable_replicas(state, record, own))

        # A node that returns may report an older container of a slot, which must not displace the one that ran last.
        entries.sort(key=lambda kept: kept.replica.created_at_ms)
        newest = tuple({container_position(record.spec, kept.replica): kept for kept in entries}.values())
        if newest != record.kept:
            state.services[service] = replace(record, kept=newest)
