"""Container addresses on this host's networks, as of each container's last inspection."""

from collections.abc import Callable, Collection, Container, Iterable, Mapping
from typing import Any, Final, Protocol

import trio

from node.runtime.docker.container_state_record import Record
from node.runtime.docker.network.networks import bridge_name
from node.runtime.docker.network.request import docker_networks
from node.runtime.docker.network.shared_namespaces import network_owner
from node.runtime.interface import DnsConfig
from node.runtime.network_attachment_types import Attachment
from orca.model.ids import AllocationId, ClusterId, ProjectName
from orca.model.spec.connectivity import network_id
from orca.model.spec.service import ServiceSpec

ADDRESS_WAIT_S: Final = 2.0
"""Wait for an unknown address: a container may send traffic before the engine has reported it."""
POLL_S: Final = 0.05


class ContainerDns(Protocol):
    """The DNS service for containers."""

    def need(self) -> None:
        """Signal that a running container may send queries."""
        ...

    async def resolving(self, spec: ServiceSpec) -> DnsConfig | None:
        """Return the DNS configuration for a new container of `spec`, or None for the engine's default."""
        ...


class AddressSource(Protocol):
    """Binds container addresses to services."""

    def manages(self, subnet: str) -> bool:
        """Return whether the containers in a Docker network with `subnet` get their addresses from `lease`."""
        ...

    async def lease(
        self, allocation: AllocationId, subnet: str, in_use: Container[str], existing: Container[AllocationId]
    ) -> str:
        """Return an address outside `in_use` that no other `existing` container may need. Raises OrcaError."""
        ...

    async def adopt(self, allocation: AllocationId, addresses: Collection[str]) -> str:
        """Record the addresses of a running container. Return one that belongs to another service, if there is any."""
        ...


class ClusterNetwork(Protocol):
    """The network that connects containers on different hosts."""

    @property
    def addresses(self) -> AddressSource:
        """The source of static addresses."""
        ...

    async def withdraw(self, stopped: Callable[[], Collection[AllocationId]]) -> None:
        """Return once nothing on this host sends to the `stopped` containers. Raises RuntimeUnavailableError."""
        ...

    async def subnet_for(self, network: str, taken: Collection[str]) -> str | None:
        """Return a subnet outside `taken` for a new Docker network; None to let the engine choose."""
        ...

    async def prepare_start(self, project: ProjectName) -> None:
        """Return once a container on the networks that exist now can reach other hosts."""
        ...

    async def prepare_run(self) -> None:
        """Return once the output of a container that starts now is held, if it must be. Raises OrcaError."""
        ...


class ContainerAddresses:
    """Address lookups over this node's containers (`records`) and the `bridges` of its networks, by name.

    Network names may end in the `cluster` id.
    """

    def __init__(self, cluster: ClusterId, records: Callable[[], Iterable[Record]], bridges: Mapping[str, str]) -> None:
        self._bridges = bridges
        self._cluster = cluster
        self._records = records

    async def caller(self, address: str) -> AllocationId | None:
        """Return the allocation whose container has `address`."""
        with trio.move_on_after(ADDRESS_WAIT_S):
            while True:
                for record in self._records():
                    if record.is_running and any(one.address == address for one in record.addresses.values()):
                        return record.allocation
                await trio.sleep(POLL_S)
        return None

    def address(self, allocation: AllocationId, spec: ServiceSpec, network: str) -> str | None:
        """Return a running container's address in one of the networks of its spec."""
        wanted = next((name for name, key in docker_networks(spec).items() if key == network), "")
        names = self._possible_names(wanted, spec, network)
        for record in self._records():
            if record.allocation == allocation and record.is_running:
                for name, attachment in record.addresses.items():
                    if name in names:
                        return attachment.address
        return None

    def bridges(self, specs: Iterable[ServiceSpec]) -> dict[str, str]:
        """Return the cluster-wide identity of each network of `specs` that exists on this host, by its bridge."""
        known = {name: one.bridge for record in self._records() for name, one in record.addresses.items()}
        known |= self._bridges
        found = {}
        for spec in specs:
            for wanted, network in docker_networks(spec).items():
                bridge = next(filter(None, map(known.get, self._possible_names(wanted, spec, network))), None)
                if bridge is not None:
                    found[bridge] = network_id(spec, network)
        return found

    def _possible_names(self, wanted: str, spec: ServiceSpec, network: str) -> tuple[str, ...]:
        return f"{wanted}-{self._cluster}", wanted, network_id(spec, network)

    def host(self, allocation: AllocationId) -> str | None:
        """Return the address at which this host reaches a running container."""
        found = next((record for record in self._records() if record.allocation == allocation), None)
        if found is None or not found.is_running:
            return None
        owner = network_owner(found)
        found = next((record for record in self._records() if record.container == owner), found)
        return next((one.address for one in found.addresses.values()), None)

    def container_id(self, allocation: AllocationId) -> str:
        """Return the ID of the allocation's container; empty if it has none."""
        return next((record.container for record in self._records() if record.allocation == allocation), "")

    def has_stopped(self, allocation: AllocationId) -> bool:
        """Return whether the allocation has a container that is not running."""
        return any(record.allocation == allocation and not record.is_running for record in self._records())

    def attachments(self) -> dict[AllocationId, tuple[Attachment, ...]]:
        """Return each container's networks as of its last inspection, omitting containers without any."""
        return {record.allocation: tuple(record.addresses.values()) for record in self._records() if record.addresses}

    def any_left(self) -> bool:
        """Return whether this node has any containers."""
        return any(True for _ in self._records())


def read_addresses(reply: Mapping[str, Any]) -> dict[str, Attachment]:
    """Return an inspected container's IPv4 address in each of its networks, the one with the default route first."""
    settings = reply["NetworkSettings"]
    namespace = settings.get("SandboxKey", "")
    return {
        name: Attachment(
            bridge=bridge_name(entry["NetworkID"]),
            address=entry["IPAddress"],
            namespace=namespace,
            is_static=(entry.get("IPAMConfig") or {}).get("IPv4Address") == entry["IPAddress"],
        )
        for name, entry in sorted((settings.get("Networks") or {}).items(), key=_gateway_rank)
        if entry.get("IPAddress")
    }


def _gateway_rank(network: tuple[str, Mapping[str, Any]]) -> tuple[bool, int, bool, str]:
    """The order in which the engine considers networks for the default route."""
    name, entry = network
    return not entry.get("Gateway"), -(entry.get("GwPriority") or 0), not entry.get("IPv6Gateway"), name
