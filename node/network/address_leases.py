"""Which service each of a node's container addresses belongs to. No I/O.

Another node may send to an address long after its container has gone: its daemon may be down, or gossip late. An
address therefore stays with one replica number of one service, its *owner*, until it is released. A stale view then
reaches that service or nothing.
"""

import hashlib
from collections import Counter
from collections.abc import Container, Iterable, Mapping, Sequence
from ipaddress import IPv4Network
from typing import Final

import msgspec

from consensus.state.cluster import ClusterState
from orca.model.ids import AllocationId
from orca.model.spec.job_derivation import DEPLOY_JOB, ONE_OFF, SCHEDULED, is_run

DYNAMIC_ADDRESSES: Final = 62
"""The lowest addresses of a network are leased last, because Docker gives them to containers without a static one."""
CROWDED_LEASES: Final = 128
"""Per /24. Below that nothing is released, which also protects clients that cache a replica's address for good."""


class Lease(msgspec.Struct, frozen=True):
    """`holders` are the allocations that have had the address and that other nodes may still know; the latest last."""

    owner: str
    holders: tuple[AllocationId, ...]


def owner_of(state: ClusterState, allocation: AllocationId) -> str:
    """Return the owner of an allocation's addresses. The runs of one job share theirs, or they would use up all."""
    upcoming = (one for record in state.services.values() for one in record.rollout.upcoming if one.id == allocation)
    placed = state.allocations.get(allocation) or next(upcoming, None)
    record = None if placed is None else state.services.get(placed.service)
    if placed is None or record is None:
        return allocation
    if is_run(record.spec):
        labels = record.spec.labels
        source = next(labels[one] for one in (SCHEDULED, ONE_OFF, DEPLOY_JOB) if one in labels)
        return f"runs of {record.spec.project}/{source}"
    return f"{placed.service}.{placed.slot + 1}"


def bridge_pools(subnet: IPv4Network) -> list[list[str]]:
    """Return the addresses for containers in a Docker network, in pools of falling preference."""
    addresses = [str(one) for one in subnet.hosts()][1:]  # the first is the gateway
    return [addresses[DYNAMIC_ADDRESSES:], addresses[:DYNAMIC_ADDRESSES]]


class AddressLeases:
    """The leases of one node, by address. `changes` counts those that have to be stored before an address is used.

    `placed` is always the set of allocations in the cluster state.
    """

    def __init__(self, leases: Mapping[str, Lease] | None = None) -> None:
        self.leases = dict(leases or {})
        self.changes = 0

    def acquire(
        self,
        owner: str,
        allocation: AllocationId,
        pools: Iterable[Sequence[str]],
        placed: Container[AllocationId],
        *,
        in_use: Container[str] = (),
        existing: Container[AllocationId] = (),
    ) -> str | None:
        """Lease an address that is not `in_use`; None if there is none.

        The owner's earlier addresses come first, except those of its `existing` containers, which may start again.
        """
        for pool in pools:
            usable = [one for one in _rotated(pool, owner) if one not in in_use]
            last = {
                one: lease.holders[-1] for one in usable if (lease := self.leases.get(one)) and lease.owner == owner
            }
            candidates = (
                *(one for one, holder in last.items() if holder == allocation),
                *(one for one, holder in last.items() if holder not in existing),
                *(one for one in usable if one not in self.leases),
            )
            if candidates:
                self.record(owner, allocation, candidates[0], placed)
                return candidates[0]
        return None

    def record(self, owner: str, allocation: AllocationId, address: str, placed: Container[AllocationId]) -> bool:
        """Note that `allocation` has `address`. Return False, and change nothing, if that has another owner."""
        lease = self.leases.get(address, Lease(owner, ()))
        if lease.holders[-1:] == (allocation,):
            return True
        if lease.owner != owner:
            return False
        earlier = (one for one in lease.holders if one in placed and one != allocation)
        self.leases[address] = Lease(owner, (*earlier, allocation))
        self.changes += 1
        return True

    def releasable(self, placed: Container[AllocationId]) -> dict[str, Lease]:
        """Return the leases in crowded subnets whose holders have all left the cluster state."""
        counts = Counter(map(_subnet_key, self.leases))
        return {
            address: lease
            for address, lease in self.leases.items()
            if counts[_subnet_key(address)] > CROWDED_LEASES and not any(one in placed for one in lease.holders)
        }

    def release(self, leases: Mapping[str, Lease]) -> None:
        """End `leases`, whose holders no node sends to any more, unless they have been renewed meanwhile."""
        for address, lease in leases.items():
            if self.leases.get(address) == lease:
                del self.leases[address]
                self.changes += 1


def _subnet_key(address: str) -> str:
    return address.rpartition(".")[0]


def _rotated(pool: Sequence[str], owner: str) -> list[str]:
    """Start at a hash of `owner`, so that a node that has lost its leases mostly arrives at the same ones."""
    start = int.from_bytes(hashlib.blake2b(owner.encode(), digest_size=8).digest()) % max(1, len(pool))
    return [*pool[start:], *pool[:start]]
