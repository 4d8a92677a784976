"""Wire messages for lease requests to the leader. No I/O."""

from typing import Final

import msgspec

from consensus.state.cluster import ClusterState
from consensus.state.commands import LeaseRef
from node.mesh.message_decoder import reader
from orca.errors import ErrorBody, ForbiddenError
from orca.model.ids import AllocationId, LeaseEpoch, NodeId
from orca.model.replicas.allocation import Allocation, DesiredStatus

REFS_MAX = 10_000


class LeaseWanted(msgspec.Struct, frozen=True, kw_only=True, tag="wanted"):
    """Requests the service's lease for `allocation`, which is assigned to the sender."""

    allocation: AllocationId


class LeasesHeld(msgspec.Struct, frozen=True, kw_only=True, tag="held"):
    """Requests the renewal of these leases."""

    leases: tuple[LeaseRef, ...]


class LeasesDone(msgspec.Struct, frozen=True, kw_only=True, tag="done"):
    """Releases these leases; nothing runs under them."""

    leases: tuple[LeaseRef, ...]


class LeaseGiven(msgspec.Struct, frozen=True, kw_only=True, tag="given"):
    """The epoch of the granted lease."""

    epoch: LeaseEpoch


class LeasesKept(msgspec.Struct, frozen=True, kw_only=True, tag="kept"):
    """The requested leases that the node now holds."""

    leases: tuple[LeaseRef, ...] = ()


class LeaseRefused(msgspec.Struct, frozen=True, kw_only=True, tag="refused"):
    """A rejection."""

    error: ErrorBody


type LeaseRequest = LeaseWanted | LeasesHeld | LeasesDone
type LeaseResponse = LeaseGiven | LeasesKept | LeaseRefused
_questions: msgspec.msgpack.Decoder[LeaseRequest] = msgspec.msgpack.Decoder(LeaseRequest)
_answers: msgspec.msgpack.Decoder[LeaseResponse] = msgspec.msgpack.Decoder(LeaseResponse)
encode = msgspec.msgpack.encode
read_request: Final = reader(_questions, "lease request")
read_response: Final = reader(_answers, "lease response")


def authorize_peer(state: ClusterState, peer: NodeId, wanted: LeaseWanted) -> Allocation:
    """Return the requested allocation. Raises ForbiddenError unless it is a singleton assigned to `peer`."""
    allocation = state.allocations.get(wanted.allocation)
    if allocation is None or allocation.node != peer or allocation.desired is not DesiredStatus.RUNNING:
        raise ForbiddenError(f"{peer} may not get a lease for {wanted.allocation}: it is not assigned to run it")
    if state.spec_of(allocation).singleton is None:
        raise ForbiddenError(f"{allocation.service} is not a singleton and needs no lease")
    return allocation
