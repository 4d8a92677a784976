"""The information that service discovery needs about this host's containers."""

from collections.abc import Iterable
from typing import Protocol

from node.runtime.network_attachment_types import Attachment
from orca.model.ids import AllocationId
from orca.model.spec.service import ServiceSpec


class LocalContainers(Protocol):
    """Looks up the containers on this host."""

    async def caller(self, address: str) -> AllocationId | None:
        """Return the allocation whose container has `address`."""

    def address(self, allocation: AllocationId, spec: ServiceSpec, network: str) -> str | None:
        """Return a container's address in one of the networks of its spec."""

    def bridges(self, specs: Iterable[ServiceSpec]) -> dict[str, str]:
        """Return the cluster-wide identity of each network of `specs` that exists on this host, by its bridge."""

    def attachments(self) -> dict[AllocationId, tuple[Attachment, ...]]:
        """Return the networks of each container as of its last inspection, the one with the default route first."""

    def any_left(self) -> bool:
        """Return whether any container exists."""
