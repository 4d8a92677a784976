"""Choose the replicas that receive connections from other services. No I/O."""

from collections import Counter
from collections.abc import Container, Mapping, Sequence

import msgspec

from consensus.scheduler.reconciliation.staged_rollout import traffic_weights
from consensus.state.cluster import ClusterState, ServiceRecord
from consensus.state.queries.replicated_data.lookup import takes_traffic
from node.core.network.zones import zone_of
from orca.model.ids import AllocationId, NodeId, SpecRevision
from orca.model.nodes.facts import NodeFacts
from orca.model.replicas.allocation import AllocationStatus, DesiredStatus
from orca.timing.clock_rng_ids import Rng


class Backend(msgspec.Struct, frozen=True):
    """A ready replica. `distance`: 0 on this node, 1 in its zone, 2 elsewhere."""

    allocation: AllocationId
    node: NodeId
    revision: SpecRevision
    distance: int


def ready_backends(
    state: ClusterState,
    record: ServiceRecord,
    statuses: Mapping[AllocationId, AllocationStatus],
    own: NodeId,
    alive: Mapping[NodeId, NodeFacts],
    presumed: Container[AllocationId] = (),
    *,
    stopping: Container[AllocationId] = (),
) -> tuple[Backend, ...]:
    """Return the ready or `presumed` ready replicas; those on unresponsive nodes only if there are no others.

    Of the replicas that must stop, only those in `stopping` count.
    """
    heard: list[Backend] = []
    silent: list[Backend] = []
    home = zone_of(state, alive, own)
    for allocation in state.allocation_table.of_service(record.id).values():
        status = statuses.get(allocation.id)
        is_ready = allocation.id in presumed or (status is not None and status.is_ready)
        is_wanted = allocation.desired is DesiredStatus.RUNNING or allocation.id in stopping
        if not is_wanted or not is_ready or not takes_traffic(state, allocation):
            continue
        is_own = allocation.node == own
        is_near = home != "" and zone_of(state, alive, allocation.node) == home
        replica = Backend(allocation.id, allocation.node, allocation.revision, 0 if is_own else 1 if is_near else 2)
        (heard if is_own or allocation.node in alive else silent).append(replica)
    return tuple(heard or silent)


def order_backends(record: ServiceRecord, replicas: Sequence[Backend], rng: Rng) -> list[Backend]:
    """Order the replicas to try for one connection: a revision drawn by weight first, then by distance.

    A canary revision gets its share of the connections, and a revision with weight 0 is excluded.
    """
    weights = traffic_weights(record, Counter(replica.revision for replica in replicas))
    taking = taking_traffic(record, replicas)
    revisions = sorted({replica.revision for replica in taking})
    shares = sum(weights.get(revision, 0) for revision in revisions)
    first: SpecRevision | None = None
    if shares:
        place = rng.random() * shares
        for revision in revisions:
            place -= weights[revision]
            if place < 0:
                first = revision
                break
    return sorted(taking, key=lambda replica: (replica.revision != first, replica.distance, rng.random()))


def taking_traffic(record: ServiceRecord, replicas: Sequence[Backend]) -> list[Backend]:
    """Return the replicas whose revision gets any traffic."""
    weights = traffic_weights(record, Counter(replica.revision for replica in replicas))
    return [replica for replica in replicas if not weights or weights.get(replica.revision, 0) > 0]


def may_sleep(record: ServiceRecord) -> bool:
    """Return whether the service can scale to zero, so that the daemon must see each connection."""
    return record.spec.scale is not None and record.spec.scale.may_sleep


def replica_weights(record: ServiceRecord, backends: Sequence[Backend]) -> dict[AllocationId, float]:
    """Return each replica's share of the connections while revisions split them; otherwise nothing."""
    counts = Counter(one.revision for one in backends)
    weights = traffic_weights(record, counts)
    if sum(weights.get(revision, 0) > 0 for revision in counts) < 2:
        return {}
    return {one.allocation: weights.get(one.revision, 0) / counts[one.revision] for one in backends}


def in_nearest_zone(backends: Sequence[Backend], *, has_zone: bool) -> Sequence[Backend]:
    """Return the replicas in this node's zone, or all if it has none there or no zone."""
    return [one for one in backends if has_zone and one.distance < 2] or backends
