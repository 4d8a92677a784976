"""Messages and timeouts of the cluster-wide drain protocol. No I/O."""

from typing import Final

import msgspec

from node.mesh.message_decoder import reader
from orca.model.ids import AllocationId, LogIndex

UNROUTED_S: Final = 3.0
"""Time for a node to learn that the replica is stopping; replication normally takes milliseconds."""
GRACE_S: Final = 2.0
TIMEOUT_S_MAX: Final = 3600.0
NO_REPLICA: Final = AllocationId("")
"""Stands in a request that only asks a node to catch up."""
UNROUTED: Final = b"\x01"
"""First acknowledgement: no new requests go to the replica."""
DRAINED: Final = b"\x02"
"""Second acknowledgement: no requests to the replica are in flight."""


class DrainRequest(msgspec.Struct, frozen=True, kw_only=True):
    """A request to stop routing to a replica and finish its requests within `timeout_s`.

    Log entry `after` stops the replica. A node that is behind may not know the replica yet, and could start routing to
    it after acknowledging. A node that shuts down lists its other replicas in `also`.
    """

    allocation: AllocationId
    timeout_s: float
    after: LogIndex = LogIndex(0)
    also: tuple[AllocationId, ...] = ()

    @property
    def allowed_s(self) -> float:
        """The timeout that the receiver applies, clamped to a valid range."""
        return min(max(0.0, self.timeout_s), TIMEOUT_S_MAX)

    @property
    def more_s(self) -> float:
        """The time the sender waits after the first acknowledgement."""
        return self.timeout_s + GRACE_S


_encoder = msgspec.msgpack.Encoder()
read_drain_request: Final = reader(msgspec.msgpack.Decoder(DrainRequest), "drain request")


def encode_drain_request(drain_request: DrainRequest) -> bytes:
    """Encode the request as a frame payload."""
    return _encoder.encode(drain_request)
