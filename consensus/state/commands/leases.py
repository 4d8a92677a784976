"""Lease commands. The leader stamps `clock_ms`, the lease clock; see `consensus.state.handlers.leases`."""

from consensus.state.commands.base import CommandPart, SystemCommand
from orca.model.ids import LeaseEpoch, LeaseName, NodeId


class LeaseRef(CommandPart, frozen=True, kw_only=True):
    """One grant of a lease, which is invalid once the lease changes hands."""

    lease: LeaseName
    epoch: LeaseEpoch


class AcquireLease(SystemCommand, frozen=True, kw_only=True, tag="acquire_lease"):
    """Grant a free lease to `holder` on `node` for `ttl_ms`, with a new epoch.

    `holder` identifies one incarnation (an allocation and its start). The same holder keeps its epoch when it asks
    again; another must wait until the lease is released or expires.
    """

    lease: LeaseName
    node: NodeId
    holder: str
    ttl_ms: int
    clock_ms: int


class RenewLeases(SystemCommand, frozen=True, kw_only=True, tag="renew_leases"):
    """Renew the leases of `node`. The outcome lists those that it still holds."""

    node: NodeId
    leases: tuple[LeaseRef, ...]
    clock_ms: int


class ReleaseLeases(SystemCommand, frozen=True, kw_only=True, tag="release_leases"):
    """Release leases that `node` no longer uses, making them available immediately."""

    node: NodeId
    leases: tuple[LeaseRef, ...]


class ExpireLeases(SystemCommand, frozen=True, kw_only=True, tag="expire_leases"):
    """Expire leases that have timed out on the leader, except those renewed since."""

    leases: tuple[LeaseRef, ...]
    clock_ms: int


LeaseCommand = AcquireLease | RenewLeases | ReleaseLeases | ExpireLeases
