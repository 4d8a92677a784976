"""Store this node's address leases, and release them once no node can send to their former holders."""

from collections.abc import Awaitable, Callable, Collection, Container
from ipaddress import IPv4Address, IPv4Network
from pathlib import Path
from typing import Final

import msgspec
import structlog
import trio

from consensus.state.cluster import ClusterState
from node.network.address_leases import AddressLeases, Lease, bridge_pools, owner_of
from node.runtime.volume_directory import write_durably
from orca.errors import UNREADABLE, RuntimeFailedError
from orca.model.ids import AllocationId, NodeId

_log = structlog.get_logger("orca.network")
FILE_NAME: Final = "addresses.json"
RELEASE_INTERVAL_S: Final = 600.0

ConfirmUnused = Callable[[], Awaitable[list[str]]]
"""Makes every node stop sending to allocations that have left the state. Returns the names of those that have not."""


class _File(msgspec.Struct, frozen=True):
    """A storage format: new fields need defaults."""

    leases: dict[str, Lease]


class AddressKeeper:
    """The addresses of the containers of node `own`, kept in its data directory."""

    def __init__(
        self, own: NodeId, data_path: Path, state: Callable[[], ClusterState], confirm_unused: ConfirmUnused
    ) -> None:
        self._own = own
        self._path = data_path / FILE_NAME
        self._state = state
        self._confirm_unused = confirm_unused
        self.leases = AddressLeases(_load(self._path))
        self._saved = self.leases.changes
        self._saving = trio.Lock()

    def manages(self, subnet: str) -> bool:
        """Return whether the containers in a Docker network with `subnet` get their addresses from `lease`."""
        wanted = IPv4Network(subnet, strict=False)
        return any(wanted.subnet_of(one) for one in self._subnets())

    async def lease(
        self, allocation: AllocationId, subnet: str, in_use: Container[str], existing: Container[AllocationId]
    ) -> str:
        """Return the address for a container, once that is on disk. Raises RuntimeFailedError."""

        def acquire() -> str | None:
            state, pools = self._state(), bridge_pools(IPv4Network(subnet, strict=False))
            owner = owner_of(state, allocation)
            return self.leases.acquire(owner, allocation, pools, state.allocations, in_use=in_use, existing=existing)

        address = acquire()
        if address is None:
            silent = await self._release(self._releasable())
            if (address := acquire()) is None:
                raise _no_free_address(subnet, silent)
        try:
            await self.save()
        except OSError as error:
            if not self._is_stored(address):
                raise RuntimeFailedError(
                    f"cannot record the replica's address in {self._path}: {error}",
                    hint="Free disk space on this node.",
                ) from error
        return address

    async def adopt(self, allocation: AllocationId, addresses: Collection[str]) -> str:
        """Record the addresses of a running container. Return one that belongs to another service, if any."""
        state = self._state()
        if allocation not in state.allocations:
            return ""  # it is about to be removed
        owner, subnets = owner_of(state, allocation), self._subnets()
        for address in addresses:
            is_managed = any(IPv4Address(address) in one for one in subnets)
            if is_managed and not self.leases.record(owner, allocation, address, state.allocations):
                return address
        try:
            await self.save()
        except OSError as error:  # the container runs regardless, and the next save includes it
            _log.warning("cannot record container addresses", path=str(self._path), reason=str(error))
        return ""

    async def save(self) -> None:
        """Return once the leases are on disk. Raises OSError."""
        async with self._saving:
            changes, leases = self.leases.changes, dict(self.leases.leases)
            if changes != self._saved:
                await trio.to_thread.run_sync(write_durably, self._path, msgspec.json.encode(_File(leases)))
                self._saved = changes

    async def run(self) -> None:
        """Release leases in time, so that a subnet does not run full while a node is down and cannot confirm it."""
        earlier: dict[str, Lease] = {}
        while True:
            await trio.sleep(RELEASE_INTERVAL_S)
            unused = self._releasable()
            await self._release({address: one for address, one in unused.items() if earlier.get(address) == one})
            earlier = unused

    def _releasable(self) -> dict[str, Lease]:
        state = self._state()
        upcoming = (one.id for record in state.services.values() for one in record.rollout.upcoming)
        return self.leases.releasable({*state.allocations, *upcoming})

    async def _release(self, leases: dict[str, Lease]) -> list[str]:
        """Return the nodes that prevent it."""
        if not leases:
            return []
        silent = await self._confirm_unused()
        if not silent:
            self.leases.release(leases)
        return silent

    def _is_stored(self, address: str) -> bool:
        """A service that already has its address on disk still starts when the disk is full."""
        stored = _load(self._path).get(address)
        return stored is not None and stored.owner == self.leases.leases[address].owner

    def _subnets(self) -> list[IPv4Network]:
        record = self._state().nodes.get(self._own)
        return [] if record is None else [IPv4Network(one) for one in record.subnets]


def _load(path: Path) -> dict[str, Lease]:
    try:
        leases = msgspec.json.decode(path.read_bytes(), type=_File).leases
    except FileNotFoundError:
        return {}
    except (OSError, *UNREADABLE) as error:
        _log.warning("cannot read the address leases; rebuilding them", path=str(path), reason=str(error))
        return {}
    return {address: one for address, one in leases.items() if one.holders}


def _no_free_address(subnet: str, silent: list[str]) -> RuntimeFailedError:
    if not silent:
        return RuntimeFailedError(
            f"all addresses of the network {subnet} are taken", hint="Give the network a larger `ipam` subnet."
        )
    return RuntimeFailedError(
        f"the free addresses of the network {subnet} belonged to other services, and {', '.join(silent)} may still "
        "send to them",
        hint="Start or upgrade that node. If it is gone for good, `orca nodes rm` gives it up with its volumes.",
    )
