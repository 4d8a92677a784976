"""Decide which replicas take over the files that another one has written outside its volumes.

Compose keeps a container until its configuration changes. Replicas of one slot that have the same *container key* stand
for one such container. A restart keeps that very container (`kept_containers`), and a move carries its files.
"""

from collections.abc import Iterable

from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from consensus.state.records.services import RESTART_MARK, FormerNodes, ServiceRecord, container_key
from consensus.state.schema_changes import SchemaChange
from orca.model.ids import NodeId
from orca.model.replicas.allocation import Allocation, DesiredStatus
from orca.model.spec.service import ContainerImage, ServiceSpec


def restarted_template(state: ClusterState, template: str, tag: str) -> str:
    """Return a template that restarts the replicas of `template`. `tag` makes it unique."""
    if state.schema < SchemaChange.OWN_FILES:
        return f"{template.partition('+')[0]}+{tag}"
    return f"{container_key(template)}{RESTART_MARK}{tag}"


def keeps_files(state: ClusterState, spec: ServiceSpec) -> bool:
    """Return whether the replicas of `spec` pass their files on. Orca rebuilds a database's member by itself."""
    if not isinstance(spec.source, ContainerImage) or spec.is_job or spec.postgres is not None:
        return False
    if spec.source.read_only:
        return state.schema >= SchemaChange.KEPT_CONTAINERS
    return state.schema >= SchemaChange.OWN_FILES


def container_position(spec: ServiceSpec, replica: Allocation) -> NodeId | int:
    """Return what tells the containers of a service apart: the slot, or for a global service the node."""
    return replica.node if spec.is_global else replica.slot


def is_same_container(spec: ServiceSpec, earlier: Allocation, later: Allocation) -> bool:
    """Return whether two replicas of `spec` stand for the same container."""
    return is_same_position(spec, earlier, later) and container_key(earlier.template) == container_key(later.template)


def is_same_position(spec: ServiceSpec, earlier: Allocation, later: Allocation) -> bool:
    """Return whether two replicas of `spec` have the same slot and so the same image volumes, whatever their keys."""
    return earlier.service == later.service and container_position(spec, earlier) == container_position(spec, later)


def predecessors(state: ClusterState, successor: Allocation) -> list[Allocation]:
    """Return the earlier replicas of the same container that the state still has."""
    spec = state.spec_of(successor)
    return [
        replica
        for replica in state.allocations_of(successor.service)
        if replica.created_at_ms < successor.created_at_ms and is_same_container(spec, replica, successor)
    ]


def may_have_successor(state: ClusterState, replica: Allocation) -> bool:
    """Return whether the service still wants the container of `replica`, now or once it is started again."""
    record = state.services.get(replica.service)
    if record is None or not keeps_files(state, record.spec):
        return False
    return is_slot_wanted(state, replica) and container_key(replica.template) == container_key(record.current.template)


def is_slot_wanted(state: ClusterState, replica: Allocation) -> bool:
    """Return whether the service of `replica`, which must exist, still has its slot."""
    spec = state.services[replica.service].spec
    return spec.is_global or replica.slot < max(1, spec.replicas)


def former_nodes(record: ServiceRecord, template: str) -> tuple[NodeId, ...]:
    """Return the nodes that may have the files of forgotten replicas like those of `template`."""
    former = record.former_nodes
    return former.nodes if former is not None and former.key == container_key(template) else ()


def remember_nodes(state: ClusterState, forgotten: Iterable[Allocation]) -> None:
    """Record where replicas have left their files, because their successors may be placed much later.

    A takeover forgets replicas that were never told to stop. No successor must wait for their node.
    """
    for replica in forgotten:
        if not may_have_successor(state, replica) or state.services[replica.service].spec.is_global:
            continue
        record = state.services[replica.service]
        known = former_nodes(record, replica.template)
        nodes = {node for node in known if node in state.nodes and node != replica.node}
        group = state.failover.get(record.spec.project)
        if replica.desired is DesiredStatus.STOPPED or (group is not None and group.is_switching_over):
            nodes.add(replica.node)
        if nodes != set(known):
            former = FormerNodes(key=container_key(replica.template), nodes=tuple(sorted(nodes)))
            state.services[record.id] = replace(record, former_nodes=former)
