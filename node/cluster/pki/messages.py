"""Wire messages for joining and for PKI requests over the mesh. No I/O.

A join runs over TLS without a client certificate: `Offer`, `JoinRequest`, then `JoinResponse` or `ErrorResponse`. The
offer comes first, so that the joiner can authenticate the server before sending anything.

On the mesh (purpose `trust`) the peer is already authenticated. `RenewRequest` gets `Renewed`, `KeysRequest` gets
`GossipKeys`, `SeatRequest` gets `Seat`, and `LeaveRequest` gets `Left`; any of them may get `ErrorResponse`.
"""

from typing import Final

import msgspec

from orca.errors import UNREADABLE, OrcaError, PeerProtocolError, error_classes
from orca.model.ids import ClusterId, NodeId, TokenId
from orca.model.nodes.facts import NodeAddresses
from orca.model.units import WallMs

JOIN_VERSION: Final = 1
REQUEST_BYTES_MAX: Final = 32 * 1024
RESPONSE_BYTES_MAX: Final = 1024 * 1024
PEERS_MAX: Final = 16


class _Message(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """Base class. Unknown fields are ignored; unknown tags are rejected."""


class Offer(_Message, frozen=True, kw_only=True, tag="offer"):
    """The server's cluster, CA certificates (DER) and wall clock."""

    version: int = JOIN_VERSION
    cluster: ClusterId
    authorities: tuple[bytes, ...]
    cross: tuple[bytes, ...] = ()
    wall_ms: WallMs


class JoinRequest(_Message, frozen=True, kw_only=True, tag="join"):
    """The joiner's identity and token secret."""

    version: int = JOIN_VERSION
    token: TokenId
    secret: str
    csr: bytes
    wrap_key: bytes
    node: NodeId
    name: str
    addresses: NodeAddresses
    schema: int
    release: str
    wall_ms: WallMs

    def __repr__(self) -> str:
        return f"JoinRequest(node={self.node}, name={self.name!r}, token={self.token})"


class PeerAddress(_Message, frozen=True, kw_only=True):
    """A node's addresses, used to find it again after a restart."""

    node: NodeId
    mesh: str = ""
    gossip: str = ""


class JoinResponse(_Message, frozen=True, kw_only=True, tag="joined"):
    """Everything a new node needs. Its certificate is already committed."""

    cluster: ClusterId
    certificate: bytes
    authorities: tuple[bytes, ...]
    cross: tuple[bytes, ...] = ()
    gossip_keys: tuple[bytes, ...] = ()
    gossip_key_version: int = 0
    peers: tuple[PeerAddress, ...] = ()
    identifies_local_users: bool = False

    def __repr__(self) -> str:
        return f"JoinAnswer(cluster={self.cluster}, peers={len(self.peers)})"


class ErrorResponse(_Message, frozen=True, kw_only=True, tag="refused"):
    """A rejection with an `orca.errors` code, a message and a hint."""

    code: str
    message: str
    hint: str = ""


class RenewRequest(_Message, frozen=True, kw_only=True, tag="renew"):
    """Requests a new certificate for the sender."""

    csr: bytes
    node: NodeId | None = None
    """Set for a join listener, which does not know its peer."""


class Renewed(_Message, frozen=True, kw_only=True, tag="renewed"):
    """The new certificate, already committed."""

    certificate: bytes


class KeysRequest(_Message, frozen=True, kw_only=True, tag="gossip_keys"):
    """Requests the current gossip keys."""


class GossipKeys(_Message, frozen=True, kw_only=True, tag="keys"):
    """The gossip keys, primary first."""

    keys: tuple[bytes, ...]
    version: int

    def __repr__(self) -> str:
        return f"GossipKeys({len(self.keys)}, version={self.version})"


class SeatRequest(_Message, frozen=True, kw_only=True, tag="give_up_seat"):
    """Asks the leader to replace the sender in the Raft group, because it is about to leave."""


class Seat(_Message, frozen=True, kw_only=True, tag="seat"):
    """Whether the sender of a `SeatRequest` is still in the Raft group."""

    is_seated: bool


class LeaveRequest(_Message, frozen=True, kw_only=True, tag="leave"):
    """Requests the sender's removal from the cluster."""

    is_forced: bool = False


class Left(_Message, frozen=True, kw_only=True, tag="left"):
    """Confirms a `LeaveRequest`."""


type Message = (
    Offer
    | JoinRequest
    | JoinResponse
    | ErrorResponse
    | RenewRequest
    | Renewed
    | KeysRequest
    | GossipKeys
    | SeatRequest
    | Seat
    | LeaveRequest
    | Left
)

_encoder = msgspec.msgpack.Encoder()
_decoder: msgspec.msgpack.Decoder[Message] = msgspec.msgpack.Decoder(Message)


def encode_message(message: Message) -> bytes:
    """Encode a message as a frame payload."""
    return _encoder.encode(message)


def decode_message(payload: bytes) -> Message:
    """Decode a frame payload. Raises PeerProtocolError."""
    try:
        return _decoder.decode(payload)
    except UNREADABLE as error:
        raise PeerProtocolError(f"cannot decode PKI message: {error}") from error


def error_response(error: OrcaError) -> ErrorResponse:
    """Convert an error to its wire form."""
    return ErrorResponse(code=error.code, message=error.message, hint=error.hint)


def error_of(refused: ErrorResponse) -> OrcaError:
    """Convert a rejection back to an error."""
    return error_classes().get(refused.code, OrcaError)(refused.message, hint=refused.hint)
