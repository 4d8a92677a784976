"""Probe a peer's ports from dedicated sockets."""

import secrets
from typing import Final

import trio

from gossip.codec import CodecError, PacketCodec, StreamReader
from gossip.codec.frames import encode_message
from gossip.codec.streams import encode_stream
from gossip.swim_and_serf_messages import Ack, Address, Ping
from node.cluster.membership import dial_back
from node.core.network.listen_addresses import split_host_port
from node.mesh.driver import MeshAddress
from orca.config import MESH_PORT

TRY_S: Final = 2.0
UDP_TRIES: Final = 3
"""A healthy link may lose one datagram, but rarely three in a row."""
_RECEIVE_BYTES: Final = 65_536


async def ping_udp(peer: str, address: Address, codec: PacketCodec) -> tuple[float | None, str]:
    """Ping `peer` over UDP. Return the round-trip time in milliseconds, or None and the reason."""
    family = trio.socket.AF_INET6 if ":" in address.host else trio.socket.AF_INET
    with trio.socket.socket(family, trio.socket.SOCK_DGRAM) as socket:
        try:
            await socket.connect((address.host, address.port))
            for _ in range(UDP_TRIES):
                sequence = secrets.randbits(32)
                began = trio.current_time()
                await socket.send(codec.pack([encode_message(Ping(sequence=sequence, node=peer))]))
                with trio.move_on_after(TRY_S / UDP_TRIES):
                    while True:
                        messages, _ = codec.unpack(await socket.recv(_RECEIVE_BYTES))
                        if any(isinstance(one, Ack) and one.sequence == sequence for one in messages):
                            return (trio.current_time() - began) * 1000, ""
        except OSError as error:
            return None, error.strerror or str(error)
    return None, f"no response to {UDP_TRIES} pings within {TRY_S:g}s"


async def ping_tcp(peer: str, address: Address, codec: PacketCodec) -> tuple[float | None, str]:
    """Ping `peer` over TCP. Return the round-trip time in milliseconds, or None and the reason."""
    reader = StreamReader(codec)
    sequence = secrets.randbits(32)
    try:
        with trio.fail_after(TRY_S):
            async with await _connect(address) as stream:
                began = trio.current_time()  # the connection has taken a round trip of its own
                await stream.send_all(encode_stream(Ping(sequence=sequence, node=peer), codec))
                while data := await stream.receive_some(_RECEIVE_BYTES):
                    message = reader.feed(bytes(data))
                    if isinstance(message, Ack) and message.sequence == sequence:
                        return (trio.current_time() - began) * 1000, ""
    except trio.TooSlowError:
        return None, f"no response within {TRY_S:g}s"
    except (OSError, trio.BrokenResourceError) as error:
        return None, getattr(error, "strerror", None) or str(error)
    except CodecError as error:
        return None, f"cannot decode the response ({error.cause}); the peer may use a different gossip key"
    return None, "connection closed without a response; the peer may use a different gossip key or be a different node"


async def dial(address: str) -> str:
    """Try a TCP connection to `address`; return the error, or an empty string on success."""
    target = split_host_port(address, MESH_PORT)
    if target is None:
        return f"invalid address {address!r}"
    return await dial_back.dial(MeshAddress(*target), TRY_S)


async def _connect(address: Address) -> trio.SocketStream:
    family = trio.socket.AF_INET6 if ":" in address.host else trio.socket.AF_INET
    socket = trio.socket.socket(family, trio.socket.SOCK_STREAM)
    try:
        await socket.connect((address.host, address.port))
    except BaseException:
        socket.close()
        raise
    return trio.SocketStream(socket)
