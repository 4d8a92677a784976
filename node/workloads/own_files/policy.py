"""Decide where a replica looks for its predecessor's files, and what becomes of those that are left. Never blocks."""

import enum
import re
from collections.abc import Callable, Mapping
from typing import Final

import msgspec

from consensus.scheduler.reconciliation.allocation_health import is_terminal
from consensus.scheduler.reconciliation.update_order import effective_order
from consensus.state.cluster import ClusterState
from consensus.state.queries.services.succession import (
    former_nodes,
    is_same_container,
    is_same_position,
    is_slot_wanted,
    may_have_successor,
    predecessors,
)
from orca.model.apps.data_paths import data_path_of
from orca.model.ids import AllocationId, NodeId
from orca.model.nodes.facts import NodeFacts
from orca.model.replicas.allocation import Allocation, AllocationStatus, DesiredStatus, Phase
from orca.model.restores.views import RestorePhase
from orca.model.spec.rollout import UpdateOrder
from orca.model.spec.service import RuntimeKind, ServiceSpec
from orca.model.units import WallMs
from orca.model.volumes.storage import local_volumes, written_volumes

type Statuses = Mapping[AllocationId, AllocationStatus]

TAKEN_KEPT_MS: Final = 300_000
"""A layer outlasts its transfer, in case the successor's host fails at once."""


class SavedLayer(msgspec.Struct, frozen=True, kw_only=True):
    """The files that `replica` had when it stopped, at `left_at_ms`.

    It `has_files` unless it has only directories and mount points. That it `has_data` is a guess, for reports only.
    It `is_copy` if the container still exists on a host that has shut down. It `is_taken` once another node has it.
    """

    replica: Allocation
    left_at_ms: WallMs
    has_data: bool
    has_files: bool = True
    is_movable: bool = True
    is_copy: bool = msgspec.field(default=False, name="is_live")
    is_taken: bool = False
    is_archive: bool = False
    """Whether it has only the engine's archive of a server's data, as the layer was out of reach; see `server_data`."""

    def __post_init__(self) -> None:
        if not re.fullmatch(r"[\w-]+", self.replica.id):  # it comes from another node, and names a directory
            raise ValueError("the replica's ID is invalid")

    @property
    def age_key(self) -> tuple[WallMs, bool, WallMs]:
        """Sorts the layers of one container, with the newest last."""
        return self.replica.created_at_ms, not self.is_copy, self.left_at_ms


class Fate(enum.Enum):
    """What becomes of a saved layer."""

    KEEP = "keep"
    DELETE = "delete"
    SET_ASIDE = "set aside"
    SET_ASIDE_FOR_A_TIME = "set aside for a time"


def starts_beside_predecessor(
    state: ClusterState, statuses: Statuses, alive: Mapping[NodeId, NodeFacts], successor: Allocation
) -> bool:
    """Return whether a predecessor still runs. With stop-first, the scheduler has waited for all that it can reach."""
    if effective_order(state.spec_of(successor)) is UpdateOrder.STOP_FIRST:
        return False
    return any(replica.node in alive for replica in _unfinished(state, statuses, successor))


def _unfinished(state: ClusterState, statuses: Statuses, successor: Allocation) -> list[Allocation]:
    return [replica for replica in predecessors(state, successor) if not is_terminal(statuses.get(replica.id))]


def nodes_to_ask(
    state: ClusterState, statuses: Statuses, alive: Mapping[NodeId, NodeFacts], successor: Allocation
) -> list[NodeId]:
    """Return the other nodes that may have files for `successor`."""
    record = state.services.get(successor.service)
    if record is None:
        return []
    nodes = set(former_nodes(record, successor.template))
    nodes.update(replica.node for replica in predecessors(state, successor))

    lost = {replica.node for replica in _unfinished(state, statuses, successor)}
    if lost and not local_volumes(record.spec):
        # If its host was shut down, it has sent the files ahead, without knowing where they would be needed.
        nodes.update(node for node, facts in alive.items() if runs_containers(facts))
    return sorted(node for node in nodes - lost if node in alive and node != successor.node)


def may_read(state: ClusterState, node: NodeId, replica: Allocation) -> bool:
    """Return whether `node` runs a successor of `replica`. The files may have secrets that no other worker gets."""
    record = state.services.get(replica.service)
    if record is None:
        return False
    replicas_there = (other for other in state.allocations_of(replica.service) if other.node == node)
    succeeds = is_same_position if data_path_of(record.spec) else is_same_container
    return any(succeeds(record.spec, replica, other) for other in replicas_there)


def may_supply(state: ClusterState, node: NodeId, replica: Allocation) -> bool:
    """Return whether `node` has run the container of `replica`, and so may say what its successor starts with."""
    record = state.services.get(replica.service)
    if record is None or replica.node != node:
        return False
    return node in former_nodes(record, replica.template) or may_read(state, node, replica)


def can_reach(saved: SavedLayer, alive: Mapping[NodeId, NodeFacts], source: NodeId, target: NodeId) -> bool:
    """Return whether a layer may go from one node to another. It may have programs that need its processor."""
    architectures = {alive[node].architecture for node in (source, target) if node in alive}
    return source == target or (saved.is_movable and len(architectures) <= 1)


def replaced_when_away(state: ClusterState, statuses: Statuses, node: NodeId) -> list[Allocation]:
    """Return the containers of `node` that get successors on other nodes if its host stays off."""
    replicas = []
    for replica in state.allocation_table.of_node(node).values():
        spec = state.spec_of(replica)
        stays = spec.is_global or local_volumes(spec) or spec.disconnect.replace_after_s is None
        is_active = replica.desired is DesiredStatus.RUNNING and not is_terminal(statuses.get(replica.id))
        if is_active and not stays and may_have_successor(state, replica):
            replicas.append(replica)
    return replicas


def restored_targets(state: ClusterState, predecessor: Allocation) -> list[str]:
    """Return where a service mounts the data that a restore has replaced since `predecessor` was placed."""
    record = state.services.get(predecessor.service)
    restore = None if record is None else state.restores.get(record.spec.project)
    if record is None or restore is None or restore.phase is not RestorePhase.DONE:
        return []
    if restore.began_at_ms < predecessor.created_at_ms:
        return []
    replaced = {source.volume for source in restore.sources}
    return [volume.mount.target for volume in written_volumes(record.spec, predecessor.slot) if volume.id in replaced]


def runs_containers(facts: NodeFacts) -> bool:
    """Return whether a node can store layers."""
    return not facts.is_witness and any(runtime.kind is RuntimeKind.DOCKER for runtime in facts.runtimes)


def fate_of(
    saved: SavedLayer,
    state: ClusterState,
    statuses: Statuses,
    alive: Mapping[NodeId, NodeFacts],
    now_ms: WallMs,
    *,
    is_for_volume: bool = False,
) -> Fate:
    """Return what to do with a saved layer now. It `is_for_volume` if it has a server's data; see `server_data`."""
    if not (may_have_successor(state, saved.replica) or (is_for_volume and is_slot_wanted(state, saved.replica))):
        return Fate.DELETE  # a deploy or a removal, in which Compose deletes the container too
    if not _is_superseded(saved, state, statuses, alive, is_same_position if is_for_volume else is_same_container):
        return Fate.KEEP
    if saved.is_taken:
        return Fate.KEEP if now_ms < saved.left_at_ms + TAKEN_KEPT_MS else Fate.DELETE
    if saved.is_copy or not saved.has_files:
        return Fate.DELETE

    # A stateless replica leaves its files behind at every move, so they would fill the disk.
    spec = state.services[saved.replica.service].spec
    is_stateless = effective_order(spec) is UpdateOrder.START_FIRST and not local_volumes(spec)
    return Fate.SET_ASIDE_FOR_A_TIME if is_stateless else Fate.SET_ASIDE


def _is_superseded(
    saved: SavedLayer,
    state: ClusterState,
    statuses: Statuses,
    alive: Mapping[NodeId, NodeFacts],
    succeeds: Callable[[ServiceSpec, Allocation, Allocation], bool],
) -> bool:
    """Return whether a later run of the container has begun, with or without the layer."""
    spec = state.services[saved.replica.service].spec
    for replica in state.allocations_of(spec.id):
        status = statuses.get(replica.id)
        if status is None or status.phase is not Phase.RUNNING or replica.node not in alive:
            continue
        if replica.desired is not DesiredStatus.RUNNING or not succeeds(spec, saved.replica, replica):
            continue
        is_other_placement = (replica.id, replica.created_at_ms) != (saved.replica.id, saved.replica.created_at_ms)
        if is_other_placement or (status.started_at_ms or 0) > saved.left_at_ms:
            return True
    return False
