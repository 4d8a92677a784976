"""Derive lease claims from allocations, and Raft commands from lease requests. No I/O."""

from collections.abc import Sequence

from consensus.state.cluster import ClusterState, Outcome
from consensus.state.commands import AcquireLease, LeaseRef, ReleaseLeases, RenewLeases
from node.workloads.singletons.lease_machine import Claim
from node.workloads.singletons.messages import (
    REFS_MAX,
    LeaseGiven,
    LeaseRequest,
    LeasesDone,
    LeasesHeld,
    LeasesKept,
    LeaseWanted,
    authorize_peer,
)
from orca.errors import ConflictError, InvalidRequestError
from orca.model.ids import NodeId, singleton_lease
from orca.model.replicas.allocation import Allocation, DesiredStatus
from orca.model.spec.service import RuntimeKind
from orca.model.units import WallMs

type LeaseCommand = AcquireLease | RenewLeases | ReleaseLeases


def claims_of(state: ClusterState, replicas: Sequence[Allocation]) -> tuple[Claim, ...]:
    """Return the lease claims of one node's singleton allocations."""
    found = []
    for one in replicas:
        spec = state.spec_of(one)
        assert spec.singleton is not None, f"{one.id} is not a singleton"
        held = state.leases.get(singleton_lease(one.service))
        is_taken = held is not None and held.holder != one.id
        found.append(
            Claim(
                allocation=one.id,
                lease=singleton_lease(one.service),
                lease_s=spec.singleton.lease_s,
                stop_s=spec.stop_timeout_s,
                is_wanted=one.desired is DesiredStatus.RUNNING,
                taken_by=f"{held.holder} on {held.node}" if held is not None and is_taken else "",
                is_guarded=spec.runtime is RuntimeKind.DOCKER,
            )
        )
    return tuple(found)


def command_of(state: ClusterState, peer: NodeId, question: LeaseRequest, clock_ms: int, at_ms: WallMs) -> LeaseCommand:
    """Return the command that the leader proposes for a request from `peer`, at lease time `clock_ms`.

    Raises ForbiddenError, or ConflictError if another allocation holds the lease, which needs no log entry.
    """
    match question:
        case LeaseWanted():
            allocation = authorize_peer(state, peer, question)
            singleton, name = state.spec_of(allocation).singleton, singleton_lease(allocation.service)
            assert singleton is not None, "checked by authorize_peer"
            held = state.leases.get(name)
            if held is not None and held.holder != allocation.id:
                raise ConflictError(f"{held.holder} on {held.node} holds it")
            return AcquireLease(
                lease=name,
                node=peer,
                holder=str(allocation.id),
                ttl_ms=round(singleton.lease_s * 1000),
                clock_ms=clock_ms,
                at_ms=at_ms,
            )
        case LeasesHeld(leases=leases):
            return RenewLeases(node=peer, leases=_check_count(leases), clock_ms=clock_ms, at_ms=at_ms)
        case LeasesDone(leases=leases):
            return ReleaseLeases(node=peer, leases=_check_count(leases), at_ms=at_ms)


def response_of(question: LeaseRequest, outcome: Outcome) -> LeaseGiven | LeasesKept:
    """Build the response from the outcome of the command."""
    match question:
        case LeaseWanted():
            return LeaseGiven(epoch=outcome.leases[0].epoch)
        case LeasesHeld():
            return LeasesKept(leases=tuple(LeaseRef(lease=one.name, epoch=one.epoch) for one in outcome.leases))
        case LeasesDone():
            return LeasesKept()


def _check_count(leases: tuple[LeaseRef, ...]) -> tuple[LeaseRef, ...]:
    if len(leases) > REFS_MAX:
        raise InvalidRequestError(f"too many leases in one request: {len(leases)}, the limit is {REFS_MAX}")
    return leases
