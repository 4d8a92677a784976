"""What has to be known of the containers of this computer."""

from typing import Protocol

from node.runtime.attachment import Attachment
from orca.model.ids import AllocationId


class Neighbours(Protocol):
    """Knows the containers of this computer."""

    async def caller(self, address: str) -> AllocationId | None:
        """Whose container has `address`."""

    def address(self, allocation: AllocationId, project: str, network: str) -> str | None:
        """Where a container is in a network, the name of which is given as one label."""

    def attachments(self) -> dict[AllocationId, tuple[Attachment, ...]]:
        """The networks of each container that had any when it was last inspected."""

    def any_left(self) -> bool:
        """Whether there is any."""
