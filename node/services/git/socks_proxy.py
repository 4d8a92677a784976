"""A SOCKS4a proxy for one run of git, so that every connection that git opens passes a guard."""

import socket
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from functools import partial
from typing import Final

import trio

from node.core.network.egress_connector import Guard, connect
from node.proxy.transport.mesh_tunnels import pass_bytes

_CONNECT: Final = b"\x04\x01"
_GRANTED: Final = b"\x00\x5a" + bytes(6)
_REJECTED: Final = b"\x00\x5b" + bytes(6)
_HEADER_BYTES: Final = 8
_REQUEST_BYTES_MAX: Final = 1024


@asynccontextmanager
async def socks_proxy(guard: Guard, failures: list[OSError], may_receive: Callable[[int], bool]) -> AsyncIterator[str]:
    """Yield the proxy's URL. Git reports only that the proxy refused, so `failures` collects the reasons.

    `may_receive` gets the size of each chunk for git, which has no limit of its own for a fetch.
    """
    async with trio.open_nursery() as nursery:
        serve = partial(trio.serve_tcp, partial(_serve, guard, failures, may_receive), 0, host="127.0.0.1")
        (listener,) = await nursery.start(serve)
        yield f"socks4a://127.0.0.1:{listener.socket.getsockname()[1]}"
        nursery.cancel_scope.cancel()


async def _serve(
    guard: Guard, failures: list[OSError], may_receive: Callable[[int], bool], near: trio.SocketStream
) -> None:
    with suppress(OSError, trio.BrokenResourceError):
        try:
            far = await connect(*await _read_request(near), guard)
        except OSError as error:
            failures.append(error)
            await near.send_all(_REJECTED)
            return
        async with far:
            await near.send_all(_GRANTED)
            await pass_bytes(near, trio.StapledStream(far, _LimitedStream(far, may_receive)))


@dataclass
class _LimitedStream(trio.abc.ReceiveStream):
    stream: trio.SocketStream
    may_receive: Callable[[int], bool]

    async def receive_some(self, max_bytes: int | None = None) -> bytes:
        chunk = await self.stream.receive_some(max_bytes)
        if not self.may_receive(len(chunk)):
            raise trio.BrokenResourceError
        return chunk

    async def aclose(self) -> None:
        await self.stream.aclose()


async def _read_request(near: trio.SocketStream) -> tuple[str, int]:
    """Read the command, port, address and user. A name follows if the address is 0.0.0.x."""
    request = b""
    while len(request) < _REQUEST_BYTES_MAX and (chunk := await near.receive_some(_REQUEST_BYTES_MAX)):
        request += chunk
        has_name, texts = request[4:7] == bytes(3), request[_HEADER_BYTES:].split(b"\0")[:-1]
        if request.startswith(_CONNECT) and len(texts) > has_name:
            host = texts[1].decode("latin-1") if has_name else socket.inet_ntoa(request[4:_HEADER_BYTES])
            return host, int.from_bytes(request[2:4])
    raise ConnectionError("invalid SOCKS request")
