"""Derive the DNS snapshot from the cluster state and the replicas' statuses. No I/O."""

from collections.abc import Callable, Mapping
from functools import cache
from typing import Final

from msgspec.structs import replace

from consensus.state.cluster import ClusterState, ServiceRecord
from node.core.state.observed_state import ObservedTable
from node.network.container_lookup_interface import LocalContainers
from node.network.dns.names import label_of
from node.network.dns.snapshot import Container, DnsSnapshot, Network, Replica, Service
from node.network.service_directory import Attachments, Directory
from orca.model.ids import AllocationId, NodeId, ServiceId
from orca.model.replicas.allocation import Allocation, DesiredStatus, Phase
from orca.model.spec.compose_labels import container_names
from orca.model.spec.connectivity import (
    aliases_in,
    definition_of,
    host_names,
    is_isolated,
    network_id,
    network_name,
    network_of,
    options_of,
    replica_names,
)
from orca.model.spec.job_derivation import is_run
from orca.model.spec.service import ServiceSpec

_RUNNING: Final = frozenset({Phase.RUNNING, Phase.STOPPING})


class SnapshotBuilder:
    """Builds the snapshots of node `own`. Only the services that changed are computed again.

    Without `containers`, local replicas have only their cluster addresses, as remote ones do.
    """

    def __init__(
        self,
        own: NodeId,
        state: Callable[[], ClusterState],
        observed: ObservedTable,
        directory: Directory,
        containers: LocalContainers | None,
    ) -> None:
        self._own = own
        self._state = state
        self._observed = observed
        self._directory = directory
        self._containers = containers
        self._built: dict[ServiceId, tuple[object, Service]] = {}
        self._snapshot = DnsSnapshot()
        self._version: object = None
        self._table: object = None
        self._starting: list[Allocation] = []
        self._alive: frozenset[NodeId] = frozenset()

    def inherit(self, snapshot: DnsSnapshot) -> None:
        """Continue from the previous daemon's snapshot, for the replicas whose status is not known yet."""
        self._built = {ServiceId(f"{one.project}/{one.name}"): (None, one) for one in snapshot.services}
        self._version = None

    def current(self) -> DnsSnapshot:
        """Return the snapshot, which is the same object for as long as it does not change."""
        state = self._state()
        table = state.allocation_table
        attachments: Callable[[], Attachments] = cache(
            dict if self._containers is None else self._containers.attachments
        )
        # A container runs its post_start hooks before its status changes.
        version = (state.revision, self._observed.changes, [attachments().get(one.id) for one in self._starting])
        is_restored = table is not self._table  # its versions start again
        if version == self._version and not is_restored:
            return self._snapshot
        self._version, self._table = version, table
        statuses = self._observed.view().status_versions or {}
        if self._observed.nodes.keys() != self._alive:
            self._alive = frozenset(self._observed.nodes)
        self._starting = [one for one in table.of_node(self._own).values() if self._phase(one) is Phase.STARTING]
        starting = {one.service for one in self._starting}
        built = {}
        for name, record in sorted(self._directory.services().items()):
            if name not in state.services and not self._may_run(name):
                continue
            inputs = (record, table.version_of(name), statuses.get(name), self._alive)
            entry = self._built.get(name)
            if entry is None or is_restored or name in starting or entry[0] != inputs:
                known = {} if entry is None else {one.allocation: one for one in entry[1].replicas}
                entry = inputs, self._service(record, self._replicas(record, known, attachments))
            built[name] = entry
        self._built = built
        snapshot = DnsSnapshot(tuple(service for _, service in built.values()))
        if snapshot != self._snapshot:
            self._snapshot = snapshot
        return self._snapshot

    def _may_run(self, service: ServiceId) -> bool:
        """Return whether a service has a replica on a live node. A dead node keeps its replicas until it is removed."""
        placed = self._state().allocation_table.of_service(service).values()
        return any(replica.node == self._own or replica.node in self._alive for replica in placed)

    def _phase(self, allocation: Allocation) -> Phase | None:
        status = self._observed.statuses.get(allocation.id)
        return None if status is None else status.phase

    def _service(self, record: ServiceRecord, replicas: tuple[Replica, ...]) -> Service:
        spec, placed = record.spec, self._state().allocation_table.of_service(record.id).values()
        compose_names = replica_names(spec, 0)
        preview = self._state().project_copies.get(spec.project)
        if preview is not None:
            compose_names += replica_names(replace(spec, project=preview.source), 0)

        return Service(
            project=spec.project,
            name=spec.name,
            address=str(self._directory.address_of(record)),
            networks=tuple(
                Network(
                    label=label_of(one),
                    identity=network_id(spec, one),
                    aliases=tuple(map(str.lower, aliases_in(spec, one))),
                    docker_name=network_name(spec.project, one, definition_of(spec, one)).lower(),
                )
                for one in spec.networks
            ),
            size=None if spec.is_global else max(record.replicas, 1),
            host_names=() if is_run(spec) else tuple(map(str.lower, host_names(spec))),
            compose_prefixes=tuple(name.lower().removesuffix("1") for name in compose_names),
            replicas=replicas,
            is_placed_here=any(one.node == self._own for one in placed),
            is_starting_here=any(one.service == record.id for one in self._starting),
            is_starting=any(self._phase(allocation) is Phase.STARTING for allocation in placed),
            links={alias.lower(): target.lower() for alias, target in network_of(spec).links.items()},
            has_own_servers=bool(options_of(spec).dns),
            is_isolated=is_isolated(spec),
            source="" if preview is None else preview.source,
            is_removed=record.id not in self._state().services,
        )

    def _replicas(
        self, record: ServiceRecord, known: Mapping[str, Replica], attachments: Callable[[], Attachments]
    ) -> tuple[Replica, ...]:
        """Return the running replicas. In a start-first update, the old one is first until the new one is ready."""
        ranked = []
        backends = [one.allocation for one in self._directory.local_backends(record)]
        for one in self._state().allocation_table.of_service(record.id).values():
            status, before = self._observed.statuses.get(one.id), known.get(one.id)
            is_stopping = one.desired is not DesiredStatus.RUNNING
            if is_stopping and one.node != self._own and one.node not in self._observed.nodes:
                continue
            if status is None or status.phase is Phase.PENDING:
                # This daemon or the replica's own has just started. The container has not stopped with it.
                if before is not None:
                    ranked.append(((one.slot, is_stopping, False, 0), replace(before, is_stopping=is_stopping)))
                continue
            container = self._container(record, one, attachments(), backends) if one.node == self._own else None
            if status.phase in _RUNNING or (status.phase is Phase.STARTING and container and container.by_network):
                replica = Replica(
                    allocation=one.id,
                    number=one.slot + 1,
                    address=status.address or (before.address if before and container is None else ""),
                    name=_container_name(record.spec, one.slot),
                    is_stopping=is_stopping,
                    container=container,
                )
                ranked.append(((one.slot, is_stopping, not status.is_ready, -one.created_at_ms), replica))
        return tuple(replica for _, replica in sorted(ranked, key=lambda pair: pair[0]))

    def _container(
        self, record: ServiceRecord, allocation: Allocation, attachments: Attachments, backends: list[AllocationId]
    ) -> Container | None:
        if self._containers is None or allocation.id not in attachments:
            return None
        spec, own = record.spec, attachments[allocation.id]
        found = {network_id(spec, one): self._containers.address(allocation.id, spec, one) for one in spec.networks}
        return Container(
            addresses=tuple(one.address for one in own),
            by_network={network: address for network, address in found.items() if address},
            namespace=own[0].namespace,
            is_only_backend=backends == [allocation.id],
        )


def _container_name(spec: ServiceSpec, slot: int) -> str:
    """A run has the labels of its service, but not its names."""
    under_compose = () if is_run(spec) else container_names(spec, slot)
    return (under_compose or replica_names(spec, slot))[0].lower()
