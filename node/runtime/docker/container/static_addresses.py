"""Give containers the addresses that the cluster network leases to them.

Left to itself, Docker gives a starting container the lowest free address, which another service may have had a moment
before. It accepts a static address only in a network that was created with a subnet.
"""

from collections.abc import Container, Mapping
from functools import partial
from http import HTTPStatus
from typing import Any

from node.runtime.docker.container import operations as container_operations
from node.runtime.docker.container.create_request import endpoints_of
from node.runtime.docker.container_state_record import Record
from node.runtime.docker.engine.sdk_threads import SdkPool
from node.runtime.docker.errors import DockerApiError, as_error
from node.runtime.docker.network.addresses import AddressSource
from node.runtime.docker.network.request import docker_networks
from node.runtime.interface import Workload
from orca.model.ids import AllocationId
from orca.model.spec.connectivity import attachment_of, definition_of


class StaticAddresses:
    """Takes addresses from `source`. `existing` are the allocations that have a container."""

    def __init__(self, calls: SdkPool, source: AddressSource, existing: Container[AllocationId]) -> None:
        self._calls = calls
        self._source = source
        self._existing = existing

    async def lease(self, workload: Workload, networks: tuple[str, ...], container: str = "") -> dict[str, str]:
        """Return the workload's address in each of `networks` that exists; empty where Docker or the spec chooses it.

        Raises OrcaError.
        """
        spec, addresses = workload.spec, {}
        for name, key in zip(networks, docker_networks(spec).values(), strict=False):
            if (network := await self._inspect_network(name)) is None:
                continue
            pools = (network.get("IPAM") or {}).get("Config") or ()
            subnet = next((one["Subnet"] for one in pools if "." in one.get("Subnet", "")), None)
            is_users_choice = definition_of(spec, key).pools or attachment_of(spec, key).ipv4_address
            if is_users_choice or subnet is None or not self._source.manages(subnet):
                addresses[name] = ""
                continue
            others = (one for member, one in (network.get("Containers") or {}).items() if member != container)
            in_use = {one.get("IPv4Address", "").partition("/")[0] for one in others}
            addresses[name] = await self._source.lease(workload.allocation, subnet, in_use, self._existing)
        return addresses

    async def renew(self, workload: Workload, record: Record) -> dict[str, str]:
        """Like `lease`, and set the addresses in a stopped container, which an earlier release may have created."""
        addresses = await self.lease(workload, record.networks, record.container)
        if addresses:
            endpoints = endpoints_of(workload, record.networks, addresses)
            wanted = {name: endpoints[name] for name in addresses}
            call = partial(container_operations.set_addresses, container=record.container, endpoints=wanted)
            try:
                await self._calls.change("set_addresses", record.allocation, call)
            except DockerApiError as refusal:
                raise as_error(refusal, f"set the address of replica {record.allocation}") from refusal
        return addresses

    async def _inspect_network(self, name: str) -> Mapping[str, Any] | None:
        try:
            found: dict[str, Any] = await self._calls.query("inspect_network", lambda api: api.inspect_network(name))
        except DockerApiError as refusal:
            if refusal.status == HTTPStatus.NOT_FOUND or refusal.is_missing_network():
                return None
            raise as_error(refusal, f"inspect network {name}") from refusal
        return found
