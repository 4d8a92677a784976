"""Give WebAssembly guests the names and services that a container in their networks would have."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from ipaddress import IPv4Address, IPv6Address

import trio

from node.core.network.egress import Egress
from node.network.dns.resolver import Resolver
from node.network.dns.snapshot_builder import SnapshotBuilder
from node.network.guest_output import HeldGuestOutput
from node.network.service_directory import Directory
from node.network.tcp_relay import Relay
from orca.model.ids import AllocationId
from orca.model.spec.service import ServiceSpec, WasmModule


class GuestAccess:
    """Implements the Wasm runtime's `ClusterAccess`. Guests have no network interface, so they always use the relay."""

    def __init__(
        self,
        directory: Directory,
        snapshots: SnapshotBuilder,
        relay: Relay,
        egress: Egress,
    ) -> None:
        self._directory = directory
        self._snapshots = snapshots
        self._relay = relay
        self._egress = egress
        self._resolver: Resolver | None = None

    def output_of(self, caller: AllocationId, spec: ServiceSpec) -> HeldGuestOutput:
        """Return what holds the output of a replica that starts now."""
        return HeldGuestOutput(self._egress.state, self._relay, caller, spec)

    def resolve(self, caller: AllocationId, name: str) -> list[str] | None:
        """Return the addresses of a name in the cluster, or None if the name is for the host's resolver."""
        spec, snapshot = self._directory.spec_of(caller), self._snapshots.current()
        if self._resolver is None or self._resolver.snapshot is not snapshot:
            self._resolver = Resolver(snapshot)
        return [] if spec is None else self._resolver.resolve_for(spec.project, spec.name, name)

    def is_reachable(self, caller: AllocationId, address: IPv4Address | IPv6Address) -> bool:
        """Return whether `address` belongs to a service or replica that shares a network with `caller`."""
        return isinstance(address, IPv4Address) and self._relay.destination(caller, address) is not None

    def objection(self, caller: AllocationId, address: IPv4Address | IPv6Address, port: int, name: str) -> str:
        """Return why the egress policy denies a destination that `allowed_hosts` match, or an empty string."""
        state = self._egress.state()
        placed = state.allocations.get(caller)
        spec = None if placed is None else state.spec_of(placed)
        if spec is None or not isinstance(spec.source, WasmModule):
            return self._egress.guard(address, port, name)
        return self._egress.guest_objection(spec.project, spec.source, address, port, name)

    @asynccontextmanager
    async def connect(
        self, caller: AllocationId, address: IPv4Address | IPv6Address, port: int
    ) -> AsyncIterator[trio.abc.HalfCloseableStream]:
        """Connect to a reachable address. Raises OSError."""
        async with self._relay.connect(caller, IPv4Address(address), port) as stream:
            yield stream
