"""Who is meant by a name or an address, and which of its copies take a connection. Pure."""

from collections.abc import Callable, Mapping
from ipaddress import IPv4Address
from typing import Final

from consensus.state.cluster import ClusterState, ServiceRecord
from node.believed import Believed
from node.names.choosing import Copy, in_turn, needs_relay, ready_copies, taking_traffic
from node.names.naming import AddressBook, Asked, find_service, range_of
from node.names.rules import Container, Inherited, LocalService, Table
from node.runtime.attachment import Attachment
from orca.model.allocation import Phase
from orca.model.ids import AllocationId, NodeId
from orca.model.spec import RuntimeKind
from orca.model.units import WallMs
from orca.sources import Rng

STARTING_MS: Final = 20_000
"""How long a replica that has just changed state is expected to be ready soon."""
Attachments = Mapping[AllocationId, tuple[Attachment, ...]]


class Directory:
    """As node `own` sees the cluster at each moment; its virtual addresses are in the range of its `port_offset`."""

    def __init__(
        self, own: NodeId, port_offset: int, state: Callable[[], ClusterState], believed: Believed, rng: Rng
    ) -> None:
        self._own = own
        self._state = state
        self._believed = believed
        self._rng = rng
        self.range = range_of(port_offset)
        self._book = AddressBook(self.range)
        self._inherited = Inherited()

    def inherit(self, inherited: Inherited) -> None:
        """Continue from the previous daemon's state."""
        self._inherited = inherited
        self._book = AddressBook(self.range, inherited.reservations)

    @property
    def upgraded_at_ms(self) -> WallMs:
        """Until when names resolved to container addresses on this host; 0 if they never did."""
        return self._inherited.upgraded_at_ms

    def is_adopting(self) -> bool:
        """Whether the inherited rules name a container that this daemon has not inspected yet."""
        named = self._inherited.replicas | self._inherited.clients
        return any(
            one in named and self._phase(one) is Phase.PENDING for one in self._state().copies.of_node(self._own)
        )

    @property
    def node_address(self) -> IPv4Address:
        """Where the node itself is asked."""
        return self._book.node

    def find(self, asked: Asked) -> ServiceRecord | None:
        """Whom a name means."""
        return find_service(self._state().services, asked)

    def address_of(self, record: ServiceRecord) -> IPv4Address:
        """The virtual address of a service."""
        return self._book.address_of(self._state().services, record)

    def service_at(self, address: IPv4Address) -> ServiceRecord | None:
        """Whom a virtual address stands for."""
        return self._book.service_at(self._state().services, address)

    def may_call(self, caller: AllocationId | None, record: ServiceRecord) -> bool:
        """Whether the service of copy `caller` has a network in common with `record`."""
        calling = None if caller is None else self._service_of(caller)
        if calling is None or calling.spec.project != record.spec.project:
            return False
        return not set(calling.spec.networks).isdisjoint(record.spec.networks)

    def is_given_up(self, record: ServiceRecord) -> bool:
        """Whether nobody means the service to run."""
        now = self._state().services.get(record.id)
        return now is None or not (now.replicas or now.spec.is_global or now.sleeps)

    def beside(self, record: ServiceRecord) -> list[Copy]:
        """The replicas on this node that take traffic."""
        return [copy for copy in taking_traffic(record, self._ready(record)) if copy.distance == 0]

    def table(self, containers: Attachments, now_ms: WallMs) -> Table:
        """The traffic that the kernel should forward now."""
        state = self._state()
        running = self._running(containers)
        services = []
        for name in sorted({state.allocations[one].service for one in running}):
            record = state.services.get(name)
            if record is None:
                continue
            replicas = tuple(running[copy.allocation] for copy in self.beside(record) if copy.allocation in running)
            if replicas:
                relays_tcp = needs_relay(record, self._ready(record))
                services.append(LocalService(address=self.address_of(record), replicas=replicas, relays_tcp=relays_tcp))
        return Table(
            services=tuple(services),
            starting=self._starting(now_ms),
            multihomed=tuple(one for one in running.values() if len(one.attachments) > 1),
            reservations=self._book.reservations(state.services),
        )

    def has_substitute(self, stopping: AllocationId) -> bool:
        """Whether another replica takes the traffic of the service of `stopping`."""
        record = self._service_of(stopping)
        return record is not None and bool(taking_traffic(record, self._ready(record)))

    def clients_caching(self, replica: AllocationId, containers: Attachments) -> list[tuple[Container, IPv4Address]]:
        """The containers that may have resolved a name to `replica` itself, each with the address to use instead.

        Replicas of the same service are left out: they address each other individually.
        """
        record = self._service_of(replica)
        if record is None or self._state().allocations[replica].created_at_ms >= self.upgraded_at_ms:
            return []
        return [
            (container, self.address_of(record))
            for one, container in self._running(containers).items()
            if (self._believed.statuses[one].started_at_ms or 0) < self.upgraded_at_ms
            and self._service_of(one) is not record
            and self.may_call(one, record)
        ]

    def candidates(self, record: ServiceRecord) -> list[Copy]:
        """Whom to try for one connection, in this order."""
        now = self._state().services.get(record.id, record)
        return in_turn(now, self._ready(now), self._rng)

    def _starting(self, now_ms: WallMs) -> tuple[IPv4Address, ...]:
        """The services with no ready replica that will probably have one on this node soon.

        If the relay accepted their connections, those would depend on the daemon for as long as they last.
        """
        state, recent = self._state(), set()
        for one in state.copies.of_node(self._own).values():
            status = self._believed.statuses.get(one.id)
            if status is None or (status.restarts <= 1 and now_ms - status.since_ms < STARTING_MS):
                recent.add(one.service)
        return tuple(
            self.address_of(record)
            for name in sorted(recent)
            if (record := state.services.get(name)) is not None
            and record.spec.runtime is RuntimeKind.DOCKER
            and not (self._ready(record) or self.is_given_up(record) or needs_relay(record, ()))
        )

    def _service_of(self, allocation: AllocationId) -> ServiceRecord | None:
        placed = self._state().allocations.get(allocation)
        return None if placed is None else self._state().services.get(placed.service)

    def _phase(self, allocation: AllocationId) -> Phase:
        status = self._believed.statuses.get(allocation)
        return Phase.PENDING if status is None else status.phase

    def _running(self, containers: Attachments) -> dict[AllocationId, Container]:
        return {
            one: Container(one, containers[one])
            for one in self._state().copies.of_node(self._own)
            if one in containers and self._phase(one) in {Phase.RUNNING, Phase.STOPPING}
        }

    def _ready(self, record: ServiceRecord) -> tuple[Copy, ...]:
        state, believed = self._state(), self._believed
        presumed = {one for one in state.copies.of_service(record.id) if self._is_presumed_ready(one)}
        return ready_copies(state, record, believed.statuses, self._own, believed.nodes, presumed)

    def _is_presumed_ready(self, allocation: AllocationId) -> bool:
        """A replica that served under the previous daemon keeps its traffic until a probe fails or it restarts."""
        if allocation not in self._inherited.replicas or self._phase(allocation) is not Phase.RUNNING:
            return False
        status = self._believed.statuses[allocation]
        return status.ready_since_ms is not None and not status.reason and not status.restarts
