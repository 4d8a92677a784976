"""Decide which replicas take over the files that another one has written outside its volumes.

Compose keeps a container until its configuration changes. Orca replaces it more often: in a restart, a move and a
switchover. Replicas of one slot that have the same *container key* stand for one such container.
"""

from collections.abc import Iterable
from typing import Final

from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from consensus.state.records.services import FormerNodes, ServiceRecord
from consensus.state.schema_changes import SchemaChange
from orca.model.ids import NodeId
from orca.model.replicas.allocation import Allocation, DesiredStatus
from orca.model.spec.service import ContainerImage, ServiceSpec

_RESTART_MARK: Final = "+restart-"


def container_key(template: str) -> str:
    """Return the part of a template that a restart does not change."""
    return template.partition(_RESTART_MARK)[0]


def restarted_template(state: ClusterState, template: str, tag: str) -> str:
    """Return a template that replaces the replicas of `template`, and keeps their files. `tag` makes it unique."""
    if state.schema < SchemaChange.OWN_FILES:
        return f"{template.partition('+')[0]}+{tag}"
    return f"{container_key(template)}{_RESTART_MARK}{tag}"


def keeps_files(state: ClusterState, spec: ServiceSpec) -> bool:
    """Return whether the replicas of `spec` pass their files on. Orca rebuilds a database's member by itself."""
    is_writable = isinstance(spec.source, ContainerImage) and not spec.source.read_only
    return state.schema >= SchemaChange.OWN_FILES and is_writable and not spec.is_job and spec.postgres is None


def is_same_container(spec: ServiceSpec, earlier: Allocation, later: Allocation) -> bool:
    """Return whether two replicas of `spec` stand for the same container."""
    if earlier.service != later.service or container_key(earlier.template) != container_key(later.template):
        return False
    return earlier.node == later.node if spec.is_global else earlier.slot == later.slot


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
    is_wanted = record.spec.is_global or replica.slot < max(1, record.spec.replicas)
    return is_wanted and container_key(replica.template) == container_key(record.current.template)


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
