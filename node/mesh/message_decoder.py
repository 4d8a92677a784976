"""Decode typed msgpack messages from peers. No I/O."""

from collections.abc import Callable

import msgspec

from orca.errors import UNREADABLE, PeerProtocolError
from orca.model.ids import NodeId


def reader[T](
    decoder: msgspec.msgpack.Decoder[T], says: str, *, is_secret: bool = False
) -> Callable[[bytes, NodeId], T]:
    """Return a function that decodes a payload from a peer, or raises PeerProtocolError.

    `says` names the message in the error, as in "invalid message from n-1 (drain request)". With `is_secret`, the error
    omits the decoder's details, which could quote the payload.
    """

    def read(payload: bytes, peer: NodeId) -> T:
        try:
            return decoder.decode(payload)
        except UNREADABLE as error:
            message = f"invalid message from {peer} ({says})"
            if is_secret:
                raise PeerProtocolError(message) from None
            raise PeerProtocolError(f"{message}: {error}") from error

    return read
