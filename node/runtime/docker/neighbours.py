"""Which container has which address on this computer's networks, as its last inspection told."""

from collections.abc import Callable, Iterable, Mapping
from typing import Any, Final, Protocol

import trio

from node.runtime.attachment import Attachment
from node.runtime.base import Resolving
from node.runtime.docker.records import Record
from node.runtime.docker.request import network_name
from orca.model.ids import AllocationId, ClusterId, ProjectName

PATIENCE_S: Final = 2.0
"""A container may call others before the engine has told its address."""
LOOK_AGAIN_S: Final = 0.05


class Names(Protocol):
    """Answers what containers look up."""

    def need(self) -> None:
        """There is a container that may ask."""
        ...

    async def resolving(self, project: ProjectName, networks: tuple[str, ...]) -> Resolving | None:
        """How a new container on `networks` is to look up names; None: as the engine does it."""
        ...


class DockerNeighbours:
    """`records` gives the containers of this node that are known now; its networks may be called after `cluster`."""

    def __init__(self, cluster: ClusterId, records: Callable[[], Iterable[Record]]) -> None:
        self._cluster = cluster
        self._records = records

    async def caller(self, address: str) -> AllocationId | None:
        """Whose container has `address`."""
        with trio.move_on_after(PATIENCE_S):
            while True:
                for record in self._records():
                    if record.is_running and any(one.address == address for one in record.addresses.values()):
                        return record.allocation
                await trio.sleep(LOOK_AGAIN_S)
        return None

    def address(self, allocation: AllocationId, project: str, network: str) -> str | None:
        """Where a running container is in `network`, which is given as one label of a name."""
        wanted = network_name(ProjectName(project), network)
        names = (wanted, f"{wanted}-{self._cluster}".lower())
        for record in self._records():
            if record.allocation == allocation and record.is_running:
                for name, attachment in record.addresses.items():
                    if name.lower().replace(".", "-") in names:
                        return attachment.address
        return None

    def host(self, allocation: AllocationId) -> str | None:
        """Where this computer reaches a running container, whatever the port."""
        found = next((record for record in self._records() if record.allocation == allocation), None)
        if found is None or not found.is_running:
            return None
        return next((one.address for one in found.addresses.values()), None)

    def attachments(self) -> dict[AllocationId, tuple[Attachment, ...]]:
        """The networks of each container that had any when it was last inspected."""
        return {record.allocation: tuple(record.addresses.values()) for record in self._records() if record.addresses}

    def any_left(self) -> bool:
        """Whether any container of this node is there."""
        return any(True for _ in self._records())


def read_addresses(reply: Mapping[str, Any]) -> dict[str, Attachment]:
    """The IPv4 address of an inspected container in each of its networks."""
    settings = reply["NetworkSettings"]
    namespace = settings.get("SandboxKey", "")
    return {
        name: Attachment(bridge=f"br-{entry['NetworkID'][:12]}", address=entry["IPAddress"], namespace=namespace)
        for name, entry in (settings.get("Networks") or {}).items()
        if entry.get("IPAddress")
    }
