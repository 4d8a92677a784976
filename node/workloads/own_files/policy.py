"""Decide where a replica looks for its predecessor's files, and what becomes of those that are left. Never blocks."""

import enum
import re
from collections.abc import Mapping
from typing import Final, Self

import msgspec

from consensus.scheduler.reconciliation.allocation_health import is_terminal
from consensus.scheduler.reconciliation.update_order import effective_order
from consensus.state.cluster import ClusterState
from consensus.state.queries.services.succession import (
    former_nodes,
    is_same_container,
    may_have_successor,
    predecessors,
)
from node.workloads.own_files.survey import Survey
from orca.model.ids import AllocationId, NodeId
from orca.model.nodes.facts import NodeFacts
from orca.model.replicas.allocation import Allocation, AllocationStatus, DesiredStatus, Phase
from orca.model.spec.rollout import UpdateOrder
from orca.model.spec.service import RuntimeKind
from orca.model.units import WallMs
from orca.model.volumes.storage import local_volumes

type Statuses = Mapping[AllocationId, AllocationStatus]

TAKEN_KEPT_MS: Final = 300_000
"""A parcel outlasts its transfer, in case the successor's host fails at once."""


class Parcel(msgspec.Struct, frozen=True, kw_only=True):
    """The files that `replica` had at `left_at_ms`.

    It `is_live` if the replica was still running. It `is_taken` once a successor has all of its data.
    """

    replica: Allocation
    left_at_ms: WallMs
    has_data: bool
    is_movable: bool = True
    is_live: bool = False
    is_taken: bool = False

    def __post_init__(self) -> None:
        if not re.fullmatch(r"[\w-]+", self.replica.id):  # it comes from another node, and names a directory
            raise ValueError("the replica's ID is invalid")

    @classmethod
    def of(cls, replica: Allocation, survey: Survey, now_ms: WallMs, *, is_live: bool = False) -> Self:
        """Describe the files that `survey` has found."""
        has_data = bool(survey.directories)
        return cls(replica=replica, left_at_ms=now_ms, has_data=has_data, is_movable=survey.is_movable, is_live=is_live)

    @property
    def age_key(self) -> tuple[WallMs, bool, WallMs]:
        """Sorts the parcels of one container, with the newest last."""
        return self.replica.created_at_ms, not self.is_live, self.left_at_ms


class Fate(enum.Enum):
    """What becomes of a parcel."""

    KEEP = "keep"
    DELETE = "delete"
    SET_ASIDE = "set aside"


def running_predecessors(state: ClusterState, statuses: Statuses, successor: Allocation) -> list[Allocation]:
    """Return the predecessors that `successor` has to ask or wait for.

    With stop-first, the scheduler has waited for all that it can reach. The others were lost.
    """
    if effective_order(state.spec_of(successor)) is UpdateOrder.STOP_FIRST:
        return []
    return _unfinished(state, statuses, successor)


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

    unfinished = _unfinished(state, statuses, successor)
    running = running_predecessors(state, statuses, successor)
    lost = {replica.node for replica in unfinished if replica not in running or replica.node not in alive}
    if lost and not local_volumes(record.spec):
        # If its host was shut down, it has sent the files ahead, without knowing where they would be needed.
        nodes.update(node for node, facts in alive.items() if runs_containers(facts))
    return sorted(node for node in nodes - lost if node in alive and node != successor.node)


def may_read(state: ClusterState, node: NodeId, replica: Allocation) -> bool:
    """Return whether `node` runs a successor of `replica`. The files may have secrets that no other worker gets."""
    record = state.services.get(replica.service)
    successors = (one for one in state.allocations_of(replica.service) if one.node == node)
    return record is not None and any(is_same_container(record.spec, replica, one) for one in successors)


def may_supply(state: ClusterState, node: NodeId, replica: Allocation) -> bool:
    """Return whether `node` has run the container of `replica`, and so may say what its successor starts with."""
    record = state.services.get(replica.service)
    if record is None or replica.node != node:
        return False
    return node in former_nodes(record, replica.template) or may_read(state, node, replica)


def runs_containers(facts: NodeFacts) -> bool:
    """Return whether a node can store parcels."""
    return not facts.is_witness and any(runtime.kind is RuntimeKind.DOCKER for runtime in facts.runtimes)


def fate_of(
    parcel: Parcel, state: ClusterState, statuses: Statuses, alive: Mapping[NodeId, NodeFacts], now_ms: WallMs
) -> Fate:
    """Return what to do with a parcel now."""
    if not may_have_successor(state, parcel.replica):
        return Fate.DELETE  # a deploy or a removal, in which Compose deletes the container too
    if not _is_superseded(parcel, state, statuses, alive):
        return Fate.KEEP
    if parcel.is_taken:
        return Fate.KEEP if now_ms < parcel.left_at_ms + TAKEN_KEPT_MS else Fate.DELETE
    # The container that a live parcel was copied from has the same files.
    return Fate.SET_ASIDE if parcel.has_data and not parcel.is_live else Fate.DELETE


def _is_superseded(parcel: Parcel, state: ClusterState, statuses: Statuses, alive: Mapping[NodeId, NodeFacts]) -> bool:
    """Return whether a later run of the container has begun, with or without the parcel."""
    spec = state.services[parcel.replica.service].spec
    for replica in state.allocations_of(spec.id):
        status = statuses.get(replica.id)
        if status is None or status.phase is not Phase.RUNNING or replica.node not in alive:
            continue
        if replica.desired is not DesiredStatus.RUNNING or not is_same_container(spec, parcel.replica, replica):
            continue
        if replica.id != parcel.replica.id or (status.started_at_ms or 0) > parcel.left_at_ms:
            return True
    return False
