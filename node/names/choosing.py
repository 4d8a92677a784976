"""Which copies take the connections of other services. Pure."""

from collections import Counter
from collections.abc import Container, Mapping, Sequence

import msgspec

from consensus.scheduler.stages import weights_of
from consensus.state.cluster import ClusterState, ServiceRecord
from node.ingress import zone_of
from orca.model.allocation import AllocationStatus, DesiredStatus
from orca.model.ids import AllocationId, NodeId, SpecRevision
from orca.model.node import NodeFacts
from orca.sources import Rng


class Copy(msgspec.Struct, frozen=True):
    """A ready copy. `distance`: 0 on this node, 1 in its zone, 2 elsewhere."""

    allocation: AllocationId
    node: NodeId
    revision: SpecRevision
    distance: int


def ready_copies(
    state: ClusterState,
    record: ServiceRecord,
    statuses: Mapping[AllocationId, AllocationStatus],
    own: NodeId,
    alive: Mapping[NodeId, NodeFacts],
    presumed: Container[AllocationId] = (),
) -> tuple[Copy, ...]:
    """The wanted replicas that are ready or `presumed` so; those of silent nodes only if there are no others."""
    heard: list[Copy] = []
    silent: list[Copy] = []
    home = zone_of(state, alive, own)
    for allocation in state.copies.of_service(record.id).values():
        status = statuses.get(allocation.id)
        is_ready = status is not None and (status.is_ready or allocation.id in presumed)
        if allocation.desired is not DesiredStatus.RUNNING or not is_ready:
            continue
        is_own = allocation.node == own
        is_near = home != "" and zone_of(state, alive, allocation.node) == home
        copy = Copy(allocation.id, allocation.node, allocation.revision, 0 if is_own else 1 if is_near else 2)
        (heard if is_own or allocation.node in alive else silent).append(copy)
    return tuple(heard or silent)


def in_turn(record: ServiceRecord, copies: Sequence[Copy], rng: Rng) -> list[Copy]:
    """Whom to try for one connection, in this order: near ones first, and revisions by their weights.

    A revision that is tried out gets its part of the connections, and one that is to take none stays out.
    """
    weights = weights_of(record, Counter(copy.revision for copy in copies))
    taking = taking_traffic(record, copies)
    revisions = sorted({copy.revision for copy in taking})
    shares = sum(weights.get(revision, 0) for revision in revisions)
    first: SpecRevision | None = None
    if shares:
        place = rng.random() * shares
        for revision in revisions:
            place -= weights[revision]
            if place < 0:
                first = revision
                break
    return sorted(taking, key=lambda copy: (copy.revision != first, copy.distance, rng.random()))


def taking_traffic(record: ServiceRecord, copies: Sequence[Copy]) -> list[Copy]:
    """The replicas whose revision gets any traffic."""
    weights = weights_of(record, Counter(copy.revision for copy in copies))
    return [copy for copy in copies if not weights or weights.get(copy.revision, 0) > 0]


def needs_relay(record: ServiceRecord, copies: Sequence[Copy]) -> bool:
    """Whether the daemon must see each connection: to count it for scale-to-zero, or to split it between revisions."""
    weights = weights_of(record, Counter(copy.revision for copy in copies))
    may_sleep = record.spec.scale is not None and record.spec.scale.may_sleep
    return may_sleep or sum(weight > 0 for weight in weights.values()) > 1
