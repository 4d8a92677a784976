"""Map virtual addresses to services, and services to the replicas that take connections. No I/O."""

from collections.abc import Callable, Mapping, Sequence, Set
from ipaddress import IPv4Address
from typing import Final

from msgspec.structs import replace

from consensus.state.cluster import ClusterState, ServiceRecord
from consensus.state.queries.previews.status import is_withheld
from consensus.state.queries.replicated_data.lookup import group_of_service
from consensus.state.queries.services.stop_order import ending_services, stops_in_order
from node.core.network.zones import zone_of
from node.core.state.observed_state import ObservedTable
from node.network.address_leases import AddressLeases
from node.network.backend_selection import (
    Backend,
    in_nearest_zone,
    may_sleep,
    order_backends,
    ready_backends,
    replica_weights,
    taking_traffic,
)
from node.network.forwarding_table import Container, Inherited, RemoteContainer, ServiceRoute, Table
from node.network.held_projects import holds_replies, project_hold
from node.network.replica_addresses import LocalAddresses, RemoteAddresses, is_reusable
from node.network.service_addresses import AddressBook, range_of
from node.network.subnet_plan import tunnel_address
from node.runtime.network_attachment_types import Attachment
from orca.model.failover.settings import WriteHold
from orca.model.ids import AllocationId, NodeId, ProjectName, ServiceId
from orca.model.previews import Allowance
from orca.model.replicas.allocation import Allocation, Phase
from orca.model.replicas.replication import replicates_itself
from orca.model.spec.connectivity import is_isolated, network_id
from orca.model.spec.service import RuntimeKind, ServiceSpec
from orca.model.units import WallMs
from orca.model.volumes.storage import needs_exclusive_data
from orca.timing.clock_rng_ids import Rng

STARTING_MS: Final = 20_000
"""Period after a state change during which a replica is expected to become ready."""
_RUNNING: Final = frozenset({Phase.RUNNING, Phase.STOPPING})
_SENDING: Final = _RUNNING | {Phase.STARTING}
Attachments = Mapping[AllocationId, tuple[Attachment, ...]]


class Directory:
    """Node `own`'s live view of all services. Its `port_offset` selects the virtual address range."""

    def __init__(
        self,
        own: NodeId,
        port_offset: int,
        state: Callable[[], ClusterState],
        believed: ObservedTable,
        rng: Rng,
        leases: AddressLeases | None = None,
    ) -> None:
        self.own = own
        self._state = state
        self._observed = believed
        self._rng = rng
        self.range = range_of(port_offset)
        self._book = AddressBook(self.range)
        self._inherited = Inherited()
        self._leases = leases or AddressLeases()
        self._local = LocalAddresses(self._leases, {})
        self._remote = RemoteAddresses({})
        self._serving: frozenset[AllocationId] = frozenset()
        self._with_ending: tuple[object, int, Mapping[ServiceId, ServiceRecord]] = (None, 0, {})

    def inherit(self, inherited: Inherited) -> None:
        """Continue from the previous daemon's state."""
        self._inherited = inherited
        self._book = AddressBook(self.range, inherited.reservations)
        self._local = LocalAddresses(self._leases, inherited.mapped)
        self._remote = RemoteAddresses(inherited.replicas)
        self._serving = frozenset(inherited.replicas)

    @property
    def upgraded_at_ms(self) -> WallMs:
        """The time until which names resolved to container addresses on this host; 0 if they never did."""
        return self._inherited.upgraded_at_ms

    def is_adopting(self) -> bool:
        """Return whether the inherited rules name a container that this daemon has not inspected yet."""
        named = {*self._inherited.replicas, *self._inherited.clients, *self._inherited.mapped}
        return any(
            one in named and self._phase(one) is Phase.PENDING
            for one in self._state().allocation_table.of_node(self.own)
        )

    @property
    def node_address(self) -> IPv4Address:
        """The address of this node's DNS server and relay."""
        return self._book.node

    def services(self) -> Mapping[ServiceId, ServiceRecord]:
        """Return the services, with the removed ones whose replicas may still call each other while they stop."""
        state = self._state()
        if not state.removed:
            return state.services
        table, revision, services = self._with_ending
        if table is not state.services or revision != state.revision:
            services = {**state.services, **ending_services(state)}
            self._with_ending = (state.services, state.revision, services)
        return services

    def spec_of(self, allocation: AllocationId | None) -> ServiceSpec | None:
        """Return the spec that an allocation's service has now."""
        record = None if allocation is None else self.service_of(allocation)
        return None if record is None else record.spec

    def address_of(self, record: ServiceRecord) -> IPv4Address:
        """Return the virtual address of a service."""
        return self._book.address_of(self.services(), record)

    def service_at(self, address: IPv4Address) -> ServiceRecord | None:
        """Return the service at a virtual address."""
        return self._book.service_at(self.services(), address)

    def may_call(self, caller: AllocationId | None, record: ServiceRecord) -> bool:
        """Return whether the service of allocation `caller` shares a network with `record`."""
        calling = None if caller is None else self.service_of(caller)
        if calling is None:
            return False
        theirs = {network_id(record.spec, network) for network in record.spec.networks}
        return any(network_id(calling.spec, network) in theirs for network in calling.spec.networks)

    def is_stopped(self, record: ServiceRecord) -> bool:
        """Return whether the service was removed or is not meant to run."""
        now = self._state().services.get(record.id)
        return now is None or not (now.replicas or now.spec.is_global or now.sleeps)

    def local_backends(self, record: ServiceRecord) -> list[Backend]:
        """Return the replicas on this node that take traffic."""
        return [replica for replica in taking_traffic(record, self._ready(record)) if replica.distance == 0]

    def local_specs(self) -> list[ServiceSpec]:
        """Return the specs of the services with a replica on this node."""
        state = self._state()
        names = {one.service for one in state.allocation_table.of_node(self.own).values()}
        return [state.services[name].spec for name in sorted(names) if name in state.services]

    def remote_address(self, allocation: AllocationId) -> str:
        """Return the last known cluster address of another node's replica; empty if there is none."""
        return self._remote.address_of(allocation, self._observed.statuses.get(allocation))

    def replica_at(self, address: IPv4Address) -> Allocation | None:
        """Return the replica with a cluster address."""
        wanted = str(address)
        found = next((one for one in self._observed.statuses.values() if one.address == wanted), None)
        return None if found is None else self._state().allocations.get(found.allocation)

    def table(
        self, containers: Attachments, bridges: Mapping[str, str], reachable: Set[NodeId], now_ms: WallMs
    ) -> Table:
        """Return the traffic that the kernel should forward now.

        `bridges` has the network of each bridge on this host, and `reachable` are the nodes with a working tunnel.
        """
        state = self._state()
        running = self._running(containers)
        # A container that is starting takes no traffic, but its post_start hooks may call services.
        clients = self._running(containers, _SENDING).values()
        node = state.nodes.get(self.own)
        subnets = () if node is None else node.subnets
        reusable = (each for one in running.values() for each in one.attachments if is_reusable(subnets, each))
        if node is None or len(state.nodes) == 1 or not node.subnets:
            node, reachable = None, frozenset()
        own = {one.service for one in state.allocation_table.of_node(self.own).values()}
        by_network: dict[str, list[str]] = {}
        for bridge, network in bridges.items():
            by_network.setdefault(network, []).append(bridge)
        routes, starting, serving = [], [], set[AllocationId]()
        for name, record in sorted(self.services().items()):
            spec = record.spec
            shared = [bridge for one in spec.networks for bridge in by_network.get(network_id(spec, one), ())]
            if not (shared or name in own):
                continue
            ready = self._ready(record)
            serving.update(one.allocation for one in ready)
            ready = ready or self._never_ready(record, now_ms)
            route = self._route(record, ready, running, shared, reachable)
            if route.local or route.remote or route.members or route.relayed:
                routes.append(route)
            if not ready and self._is_starting(record, reachable, now_ms):
                starting.append(route.address)
        self._serving = frozenset(serving)
        self._remote.keep_only(state.allocations)
        return Table(
            services=tuple(routes),
            starting=tuple(starting),
            multihomed=tuple(client for client in clients if len(client.attachments) > 1),
            isolated=tuple(filter(self._is_isolated, clients)),
            reservations=self._book.reservations(self.services()),
            bridges=frozenset(bridges),
            subnets=() if node is None else node.subnets,
            tunnel_address="" if node is None else str(tunnel_address(node)),
            mappings=() if node is None else self._local.assign(state, node, running.values()),
            reusable=tuple(reusable),
            sealed=self._sealed_bridges(containers, bridges) if state.project_copies else frozenset(),
        )

    def cluster_addresses(self, service: ServiceId) -> list[str]:
        """Return the virtual address of a service, and the known addresses of its replicas on other nodes."""
        state = self._state()
        remote = (one.id for one in state.allocation_table.of_service(service).values() if one.node != self.own)
        return [str(self.address_of(self.services()[service])), *filter(None, map(self.remote_address, remote))]

    def hold_of_call(self, caller: AllocationId | None, service: ServiceId) -> WriteHold | None:
        """Return the ownership that must confirm the replies of `service` to `caller`; None if they are not held."""
        state = self._state()
        record = self.services().get(service)
        if record is None or not holds_replies(record.spec) or replicates_itself(record.spec):
            return None
        calling = self.spec_of(caller)
        if calling is not None and calling.project == record.spec.project:
            return None
        hold = project_hold(state, record.spec.project)
        return None if hold is None else replace(hold, service=service)

    def is_sealed(self, project: ProjectName) -> bool:
        """Return whether `project` is a preview that makes no outgoing connections."""
        return is_withheld(self._state(), project, Allowance.OUTGOING)

    def _is_isolated(self, container: Container) -> bool:
        spec = self.spec_of(container.allocation)
        return spec is not None and is_isolated(spec)

    def _sealed_bridges(self, containers: Attachments, bridges: Mapping[str, str]) -> frozenset[str]:
        """`bridges` has those on which a container is about to start, but not those of a service that was removed."""
        state = self._state()
        placed = {name: state.spec_of(one) for name, one in state.allocation_table.of_node(self.own).items()}
        sealed = {name: spec for name, spec in placed.items() if self.is_sealed(spec.project)}
        networks = {network_id(spec, network) for spec in sealed.values() for network in spec.networks}
        attached = (one.bridge for name in sealed for one in containers.get(name, ()))
        return frozenset(attached).union(bridge for bridge, network in bridges.items() if network in networks)

    def _route(
        self,
        record: ServiceRecord,
        ready: tuple[Backend, ...],
        running: Mapping[AllocationId, Container],
        bridges: list[str],
        reachable: Set[NodeId],
    ) -> ServiceRoute:
        state = self._state()
        members, relayed = {}, []
        for one in state.allocation_table.of_service(record.id).values():
            if one.node != self.own and (address := self.remote_address(one.id)):
                if one.node in reachable:
                    members[one.id] = address
                else:
                    relayed.append(address)
        taking = taking_traffic(record, ready)
        usable: Sequence[Backend] = [one for one in taking if one.allocation in running or one.allocation in members]
        weights = replica_weights(record, usable)
        # The kernel cannot give a revision its share if only the relay reaches it.
        misses_revision = bool(replica_weights(record, taking)) and not weights
        if not weights:
            usable = in_nearest_zone(usable, has_zone=bool(zone_of(state, self._observed.nodes, self.own)))
        local = tuple(running[one.allocation] for one in usable if one.allocation in running)
        return ServiceRoute(
            address=self.address_of(record),
            bridges=tuple(sorted({*bridges, *(bridge for one in local for bridge in one.addresses)})),
            local=local,
            remote=tuple(
                RemoteContainer(one.allocation, members[one.allocation]) for one in usable if one.allocation in members
            ),
            weights=weights,
            relays_tcp=may_sleep(record) or misses_revision,
            members=tuple(members.values()),
            relayed=tuple(relayed),
            sole_server=self._sole_server(record, ready, running),
        )

    def _sole_server(
        self, record: ServiceRecord, ready: tuple[Backend, ...], running: Mapping[AllocationId, Container]
    ) -> tuple[str, ...]:
        spec = record.spec
        is_alone = len(self._state().allocation_table.of_service(record.id)) == 1 and needs_exclusive_data(spec)
        if len(ready) != 1 or not (is_alone or group_of_service(self._state(), record.id) is not None):
            return ()
        if (container := running.get(ready[0].allocation)) is not None:
            return tuple(container.addresses.values())
        return tuple(filter(None, [self.remote_address(ready[0].allocation)] if ready[0].distance else ()))

    def has_substitute(self, stopping: AllocationId) -> bool:
        """Return whether another replica takes the traffic of the service of `stopping`."""
        record = self.service_of(stopping)
        return record is not None and bool(taking_traffic(record, self._ready(record)))

    def clients_caching(self, replica: AllocationId, containers: Attachments) -> list[tuple[Container, IPv4Address]]:
        """Return the containers that may have cached the address of `replica`, each with the address to use instead.

        Replicas of the same service are left out: they address each other individually.
        """
        record = self.service_of(replica)
        if record is None or self._state().allocations[replica].created_at_ms >= self.upgraded_at_ms:
            return []
        return [
            (container, self.address_of(record))
            for one, container in self._running(containers).items()
            if (self._observed.statuses[one].started_at_ms or 0) < self.upgraded_at_ms
            and self.service_of(one) is not record
            and self.may_call(one, record)
        ]

    def candidates(self, record: ServiceRecord) -> list[Backend]:
        """Return the replicas to try for one connection, in order."""
        now = self._state().services.get(record.id, record)
        return order_backends(now, self._ready(now), self._rng)

    def _is_starting(self, record: ServiceRecord, reachable: Set[NodeId], now_ms: WallMs) -> bool:
        """Return whether the kernel will probably soon reach a ready replica of a service that has none.

        If the relay accepted its connections, those would depend on the daemon for as long as they last.
        """
        if record.spec.runtime is not RuntimeKind.DOCKER or self.is_stopped(record) or may_sleep(record):
            return False
        for one in self._state().allocation_table.of_service(record.id).values():
            status = self._observed.statuses.get(one.id)
            if status is None:
                is_recent = one.node == self.own or now_ms - one.created_at_ms < STARTING_MS
            else:
                is_recent = status.restarts <= 1 and now_ms - status.since_ms < STARTING_MS
            if is_recent and (one.node == self.own or one.node in reachable):
                return True
        return False

    def service_of(self, allocation: AllocationId) -> ServiceRecord | None:
        """Return the service of an allocation."""
        placed = self._state().allocations.get(allocation)
        return None if placed is None else self.services().get(placed.service)

    def _phase(self, allocation: AllocationId) -> Phase:
        status = self._observed.statuses.get(allocation)
        return Phase.PENDING if status is None else status.phase

    def _running(self, containers: Attachments, phases: Set[Phase] = _RUNNING) -> dict[AllocationId, Container]:
        return {
            one: Container(one, containers[one])
            for one in self._state().allocation_table.of_node(self.own)
            if one in containers and self._phase(one) in phases
        }

    def _ready(self, record: ServiceRecord) -> tuple[Backend, ...]:
        state, believed = self._state(), self._observed
        placed = state.allocation_table.of_service(record.id).values()
        presumed = {one.id for one in placed if self._is_presumed_ready(one)}
        if ready := ready_backends(state, record, believed.statuses, self.own, believed.nodes, presumed):
            return ready

        # A replica stays ready until those that depend on it have stopped.
        alive = (replica for replica in placed if replica.node == self.own or replica.node in believed.nodes)
        stopping = {replica.id for replica in alive if stops_in_order(state, replica)}
        return ready_backends(state, record, believed.statuses, self.own, believed.nodes, presumed, stopping=stopping)

    def _never_ready(self, record: ServiceRecord, now_ms: WallMs) -> tuple[Backend, ...]:
        """Return the replicas that have been running for a while without becoming ready.

        They take connections if no other does, as they would under Compose. The members of a cluster, such as MinIO's
        servers, become healthy only once they have reached each other.
        """
        if record.spec.runtime is not RuntimeKind.DOCKER or record.spec.postgres is not None or may_sleep(record):
            return ()
        waiting = set()
        for allocation in self._state().allocation_table.of_service(record.id):
            status = self._observed.statuses.get(allocation)
            if status is None or status.phase is not Phase.RUNNING or status.started_at_ms is None:
                continue
            has_been_ready = status.ready_since_ms is not None and status.ready_since_ms >= status.started_at_ms
            if not has_been_ready and now_ms - status.started_at_ms >= STARTING_MS:
                waiting.add(allocation)
        return ready_backends(self._state(), record, self._observed.statuses, self.own, self._observed.nodes, waiting)

    def _is_presumed_ready(self, allocation: Allocation) -> bool:
        """A replica keeps its traffic across a restart of either daemon, until a probe fails or it restarts."""
        is_own = allocation.node == self.own
        if allocation.id not in (self._inherited.replicas if is_own else self._serving):
            return False
        status = self._observed.statuses.get(allocation.id)
        if not (is_own or self.remote_address(allocation.id)):
            return False
        if status is None or status.phase is Phase.PENDING:
            return not is_own
        is_unchanged = status.ready_since_ms is not None and not status.reason and not status.restarts
        return status.phase is Phase.RUNNING and is_unchanged
