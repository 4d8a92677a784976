"""The cluster addresses of replicas. No I/O."""

from collections.abc import Collection, Mapping
from ipaddress import IPv4Address, IPv4Network

from consensus.state.cluster import ClusterState
from consensus.state.records.nodes import NodeRecord
from node.network.address_leases import DYNAMIC_ADDRESSES, AddressLeases, owner_of
from node.network.forwarding_table import AddressMapping, Container
from node.network.subnet_plan import mapped_addresses
from node.runtime.network_attachment_types import Attachment
from orca.model.ids import AllocationId
from orca.model.replicas.allocation import AllocationStatus, Phase


class LocalAddresses:
    """Gives each container of this node one address that other hosts can route to.

    It is the address on the network with the container's default route, so that responses return the way that
    requests came. If that network is outside the node's subnets, the host translates one of its `leases` to it.
    """

    def __init__(self, leases: AddressLeases, mapped: Mapping[AllocationId, str]) -> None:
        self._leases = leases
        self._mapped = dict(mapped)

    def assign(
        self, state: ClusterState, node: NodeRecord, containers: Collection[Container]
    ) -> tuple[AddressMapping, ...]:
        """Return the translations for `containers`. Each keeps its address for as long as it is among them."""
        outside = {one.allocation: one for one in containers if not routed_address(node.subnets, one)}
        spare = mapped_addresses(node) if outside else []
        self._mapped = {
            one: address
            for one, address in self._mapped.items()
            if one in outside
            and address in spare
            and self._leases.record(owner_of(state, one), one, address, state.allocations)
        }
        for one in sorted(outside.keys() - self._mapped.keys()):
            in_use = set(self._mapped.values())
            if address := self._leases.acquire(owner_of(state, one), one, [spare], state.allocations, in_use=in_use):
                self._mapped[one] = address
        return tuple(
            AddressMapping(one, address, outside[one].attachments[0].address)
            for one, address in sorted(self._mapped.items())
        )


def routed_address(subnets: Collection[str], container: Container) -> str:
    """Return a container's own address if other hosts can route to it; otherwise an empty string."""
    own = container.attachments[0].address
    return own if any(IPv4Address(own) in IPv4Network(one) for one in subnets) else ""


def is_reusable(subnets: Collection[str], attachment: Attachment) -> bool:
    """Return whether Docker may give the address to any container once this one has exited."""
    address = IPv4Address(attachment.address)
    is_leased = attachment.is_static and any(address in IPv4Network(one) for one in subnets)
    return not is_leased or address.packed[-1] <= DYNAMIC_ADDRESSES + 1  # the first is the gateway


class RemoteAddresses:
    """Remembers the addresses of other nodes' replicas, which keep running while their daemon is down or starting."""

    def __init__(self, known: Mapping[AllocationId, str]) -> None:
        self._known = dict(known)

    def address_of(self, allocation: AllocationId, status: AllocationStatus | None) -> str:
        """Return a replica's last known address; empty if it has none or is no longer running."""
        if status is not None and status.address:
            self._known[allocation] = status.address
        elif status is not None and status.phase not in {Phase.PENDING, Phase.RUNNING}:
            self._known.pop(allocation, None)
        return self._known.get(allocation, "")

    def keep_only(self, allocations: Collection[AllocationId]) -> None:
        """Forget all other replicas."""
        self._known = {one: address for one, address in self._known.items() if one in allocations}
