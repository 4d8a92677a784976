"""Live nodes and their reservations, cached between plans and updated incrementally.

A service is recounted only when its allocations or their statuses change.
"""

import operator
from collections.abc import Collection
from typing import Any, Protocol

import msgspec

from consensus.scheduler.observed_state import ObservedState
from consensus.scheduler.placement.feasible import Usage, free_gpus
from consensus.scheduler.placement.node_snapshot import NodeSnapshot, snapshot_node
from consensus.scheduler.placement.service_groups import ServiceGroups
from consensus.state.cluster import ClusterState
from consensus.state.records.nodes import NodeRecord
from consensus.state.tables.tracked import ChangeReader
from orca.model.ids import NodeId, ServiceId
from orca.model.nodes.facts import NodeFacts
from orca.model.replicas.allocation import TERMINAL_PHASES
from orca.model.spec.service import ContainerImage, ServiceSpec


class _Reservation(msgspec.Struct, frozen=True, gc=False):
    """The reservation of one revision's allocations on one node."""

    node: NodeId
    spec: ServiceSpec
    number: int
    gpus: tuple[str, ...] = ()


class Adder(Protocol):
    """Reserves resources for allocations of one spec."""

    def __call__(self, node: NodeId, number: int, gpus: tuple[str, ...] | None = None) -> None:
        """Reserve `number` more on `node`."""
        ...


class NodeTable:
    """The scheduler's node table. Call `refresh` before each use and `add` for each new placement."""

    def __init__(self) -> None:
        self.sites: list[NodeSnapshot] = []
        self.by_id: dict[NodeId, NodeSnapshot] = {}
        self.is_draining = False
        self.index: dict[NodeId, int] = {}
        self.version = 0
        self.groups = ServiceGroups()
        self._facts: list[NodeFacts] = []
        self._records: list[NodeRecord] = []
        self._machines: dict[NodeId, str] = {}
        """Nodes that are down stay in it, because the images that they built are still placed."""
        self._usages: dict[NodeId, Usage] = {}
        self._shares: dict[ServiceId, list[_Reservation]] = {}
        self._changes = ChangeReader[ServiceId]()
        self._unchecked: set[ServiceId] = set()
        self._holders: dict[str, dict[NodeId, int]] = {}

    # Updating from the state.

    def refresh(self, state: ClusterState, beliefs: ObservedState) -> None:
        """Update from the current nodes and allocations, dropping anything added that is not in `state`."""
        self._refresh_nodes(state, beliefs)
        self.groups.refresh(state)

        changed = self._changes.read(state.allocation_table.versions, beliefs.status_versions)
        if changed is None:
            changed = {*self._shares, *state.allocation_table.services()}
        for service in sorted(changed | self._unchecked):
            if state.allocation_table.version_of(service):
                self._recount(state, beliefs, service)
            else:
                self._forget(service)
        self._unchecked.clear()

    def _refresh_nodes(self, state: ClusterState, beliefs: ObservedState) -> None:
        nodes, records = beliefs.nodes, state.nodes
        if _is_same(self._facts, nodes.values()) and _is_same(self._records, records.values()):
            return
        self._facts, self._records = list(nodes.values()), list(records.values())
        known = {one.id: one for one in self.sites}
        sites: list[NodeSnapshot] = []
        for node in sorted(nodes):
            before, facts, record = known.get(node), nodes[node], records.get(node)
            self._machines[node] = facts.architecture
            is_same = before is not None and before.facts is facts and before.record is record
            sites.append(before if is_same and before is not None else snapshot_node(facts, record, self._machines))
        self.sites = sites
        self.by_id = {one.id: one for one in sites}
        self.is_draining = any(one.is_draining for one in sites)
        self.index = {one.id: number for number, one in enumerate(sites)}
        self.version += 1

    def _recount(self, state: ClusterState, beliefs: ObservedState, service: ServiceId) -> None:
        statuses = beliefs.statuses
        numbers: dict[tuple[NodeId, int], int] = {}
        specs: dict[int, ServiceSpec] = {}
        gpus: dict[tuple[NodeId, int], tuple[str, ...]] = {}
        for one in state.allocation_table.of_service(service).values():
            status = statuses.get(one.id)
            if status is not None and status.phase in TERMINAL_PHASES:
                continue
            if one.revision not in specs:
                specs[one.revision] = state.spec_of(one)
            key = (one.node, one.revision)
            numbers[key] = numbers.get(key, 0) + 1
            if one.gpus:
                gpus[key] = (*gpus.get(key, ()), *one.gpus)
        wanted = {(node, id(specs[revision]), number) for (node, revision), number in numbers.items()}
        if not gpus and self._has_counted(service, wanted):
            return  # a plan was applied, or a status change freed nothing
        self._forget(service)
        adders = {revision: self.adder(spec) for revision, spec in specs.items()}
        for (node, revision), number in numbers.items():
            adders[revision](node, number, gpus.get((node, revision), ()))

    def _has_counted(self, service: ServiceId, wanted: set[tuple[NodeId, int, int]]) -> bool:
        """Return whether the service's shares equal `wanted` (node, spec identity, count) and use no GPUs."""
        shares = self._shares.get(service, ())
        counted = {(one.node, id(one.spec), one.number) for one in shares if not one.gpus}
        return len(shares) == len(wanted) and counted == wanted

    def _forget(self, service: ServiceId) -> None:
        for share in self._shares.pop(service, ()):
            usage = self.usage(share.node)
            usage.remove(share.spec, share.number)
            usage.gpus.difference_update(share.gpus)
            holders = self._holders[source_of(share.spec)]
            holders[share.node] -= share.number
            if not holders[share.node]:
                del holders[share.node]

    # Used while planning.

    def add(self, node: NodeId, spec: ServiceSpec, number: int = 1) -> None:
        """Reserve `number` more allocations of `spec` on `node`, until the next `refresh` checks them."""
        self.adder(spec)(node, number)

    def adder(self, spec: ServiceSpec) -> Adder:
        """Return a faster `add` for many allocations of `spec`.

        The allocations get the GPUs passed in, or otherwise as many free ones as they request.
        """
        service = spec.id
        shares = self._shares.setdefault(service, [])
        holders = self._holders.setdefault(source_of(spec), {})
        usages = self._usages
        self._unchecked.add(service)

        wanted = spec.resources.gpu

        def add(node: NodeId, number: int, gpus: tuple[str, ...] | None = None) -> None:
            usage = usages.get(node)
            if usage is None:
                usage = self.usage(node)
            if wanted is not None and gpus is None and node in self.by_id:
                free = free_gpus(wanted, self.by_id[node].facts, usage)
                gpus = tuple(free[: wanted.count * number])
            shares.append(_Reservation(node, spec, number, gpus or ()))
            usage.add(spec, number)
            if gpus:
                usage.gpus.update(gpus)
            holders[node] = holders.get(node, 0) + number

        return add

    def newest_gpus(self, service: ServiceId, number: int) -> list[tuple[str, ...]]:
        """Return the GPUs of each of the last `number` allocations of `service` that were added individually."""
        return [share.gpus for share in self._shares[service][-number:]] if number else []

    def usage(self, node: NodeId) -> Usage:
        """Return the reservations on `node`."""
        found = self._usages.get(node)
        if found is None:
            found = self._usages[node] = Usage(gpus=set(), replicas_by_service={}, host_ports={})
        return found

    def subtract(self, usage: Usage, service: ServiceId, node: NodeId) -> None:
        """Take the reservations of `service` out of `usage`, a copy of those on `node`."""
        for share in self._shares.get(service, ()):
            if share.node == node:
                usage.remove(share.spec, share.number)
                usage.gpus.difference_update(share.gpus)

    def replica_counts(self, service: ServiceId) -> dict[NodeId, int]:
        """Return the number of allocations of `service` on each node."""
        found: dict[NodeId, int] = {}
        for share in self._shares.get(service, ()):
            found[share.node] = found.get(share.node, 0) + share.number
        return found

    def nodes_with_source(self, spec: ServiceSpec) -> dict[NodeId, int]:
        """Return the nodes that already run the same image or module, and so need not fetch it."""
        return self._holders.get(source_of(spec), {})


def build_node_table(state: ClusterState, beliefs: ObservedState) -> NodeTable:
    """Build the node table from scratch."""
    fleet = NodeTable()
    fleet.refresh(state, beliefs)
    return fleet


def _is_same(before: list[Any], now: Collection[Any]) -> bool:
    """Return whether both hold the identical objects in the same order."""
    return len(before) == len(now) and all(map(operator.is_, before, now, strict=True))


def source_of(spec: ServiceSpec) -> str:
    """Return the image or module that a node needs before it can start an allocation."""
    return spec.source.image if isinstance(spec.source, ContainerImage) else spec.source.module
