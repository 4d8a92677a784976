"""Let a replica that writes data outside its volumes hand all of it to its successor. No I/O."""

from collections.abc import Collection, Iterable

from consensus.scheduler.context import SchedulingContext
from consensus.scheduler.reconciliation.allocation_health import is_terminal, was_ever_ready
from consensus.state.cluster import ServiceRecord
from consensus.state.queries.services.succession import container_key
from orca.model.ids import AllocationId, NodeId
from orca.model.replicas.allocation import Allocation, DesiredStatus


def yielding_replicas(
    situation: SchedulingContext, record: ServiceRecord, stops: Collection[AllocationId]
) -> list[AllocationId]:
    """Return the replica that must stop now, besides `stops`, because a successor waits for its files.

    Each such stop costs capacity, so the next one waits until every other new replica has become ready.
    """
    statuses = situation.statuses
    replicas = situation.allocations.get(record.id, ())
    staying = [one.id for one in replicas if one.desired is DesiredStatus.RUNNING and one.id not in stops]
    successors = {}
    for name in staying:
        status = statuses.get(name)
        if status is not None and status.yields_to is not None and status.yields_to in staying:
            successors[name] = status.yields_to
    if not successors:
        return []

    involved = {*successors, *successors.values()}
    others = (statuses.get(name) for name in staying if name not in involved)
    if not all(was_ever_ready(status) or is_terminal(status) for status in others):
        return []
    return list(successors)[:1]


def nodes_of_immovable_files(
    situation: SchedulingContext, record: ServiceRecord, replaced: Iterable[Allocation]
) -> dict[int, NodeId]:
    """Return the node of each slot whose files reach a successor only if that runs there too."""
    nodes = {}
    for replica in replaced:
        status = situation.statuses.get(replica.id)
        is_same = container_key(replica.template) == container_key(record.current.template)
        if is_same and status is not None and status.has_immovable_files:
            nodes[replica.slot] = replica.node
    return nodes
