"""Requests to other nodes that take one frame each way: to one node, to all at once, or to the first that succeeds."""

import random
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from dataclasses import KW_ONLY, dataclass

import msgspec
import trio

from node.mesh.driver import Mesh
from node.mesh.length_prefixed_stream import FrameStream
from node.mesh.stream_purpose import Purpose
from orca.errors import ErrorBody, NodeUnreachableError, NotAvailableError, OrcaError, from_body, to_body
from orca.model.ids import NodeId


@dataclass(frozen=True)
class Rpc[Request, Response]:
    """Client and server of a protocol with msgpack messages. `handle` gets the authenticated sender and its request.

    Both sides give up after `timeout_s`. An error of `handle` resets the stream, which carries only its code and
    message. With `refusal`, it is sent whole instead, in the `error` field of the response that `refusal` builds.
    """

    mesh: Mesh
    purpose: Purpose
    handle: Callable[[NodeId, Request], Awaitable[Response]]
    read_request: Callable[[bytes, NodeId], Request]
    read_response: Callable[[bytes, NodeId], Response]
    _: KW_ONLY
    timeout_s: float
    refusal: Callable[[ErrorBody], Response] | None = None

    async def call(self, node: NodeId, request: Request) -> Response:
        """Return the response of `node`, which may be this one. Raises its error, or NodeUnreachableError."""
        if node == self.mesh.node:
            with trio.move_on_after(self.timeout_s):
                return await self.handle(node, request)
            raise _timeout_error(node, self.timeout_s)
        payload = await exchange(self.mesh, node, self.purpose, msgspec.msgpack.encode(request), self.timeout_s)
        response = self.read_response(payload, node)
        if isinstance(error := getattr(response, "error", None), ErrorBody):
            raise from_body(error)
        return response

    async def call_all(self, nodes: Iterable[NodeId], request: Request) -> dict[NodeId, Response]:
        """Return the responses of those `nodes` that succeed in time."""
        return await ask_all(nodes, lambda node: self.call(node, request), self.timeout_s)

    async def serve(self, peer: NodeId, frames: FrameStream) -> None:
        """Serve one request. This is the mesh handler for `purpose`."""
        with trio.move_on_after(self.timeout_s):
            request = self.read_request(await frames.receive(), peer)
            try:
                response = await self.handle(peer, request)
            except OrcaError as error:
                if self.refusal is None:
                    raise
                response = self.refusal(to_body(error))
            await frames.send((msgspec.msgpack.encode(response),))


async def exchange(mesh: Mesh, node: NodeId, purpose: Purpose, request: bytes | None, timeout_s: float) -> bytes:
    """Send `request` to another node and return its first frame. With None, opening the stream is the request.

    Raises the node's error, or NodeUnreachableError. The time limit includes dialing.
    """
    with trio.move_on_after(timeout_s):
        async with mesh.connect(node, purpose) as frames:
            if request is not None:
                await frames.send((request,))
            return await frames.receive()
    raise _timeout_error(node, timeout_s)


async def ask_all[Response](
    nodes: Iterable[NodeId],
    ask: Callable[[NodeId], Awaitable[Response]],
    timeout_s: float,
    *,
    until: Callable[[Response], bool] = lambda _response: False,
) -> dict[NodeId, Response]:
    """Ask `nodes` concurrently, and stop early at a response that satisfies `until`.

    A node is absent from the result if it takes too long or if `ask` raises an OrcaError.
    """
    responses: dict[NodeId, Response] = {}

    async def collect(node: NodeId) -> None:
        with suppress(OrcaError):
            responses[node] = await ask(node)
            if until(responses[node]):
                scope.cancel()

    with trio.move_on_after(timeout_s) as scope:
        async with trio.open_nursery() as nursery:
            for node in nodes:
                nursery.start_soon(collect, node)
    return responses


async def ask_any[Response](
    nodes: Iterable[NodeId], ask: Callable[[NodeId], Awaitable[Response]], describe: Callable[[list[str]], str]
) -> tuple[NodeId, Response]:
    """Ask `nodes` one after the other, in random order, and return the first that succeeds with its response.

    If none does, raises NotAvailableError with the message that `describe` makes of each node's reason.
    """
    reasons = []
    for node in sorted(nodes, key=lambda _node: random.random()):
        try:
            return node, await ask(node)
        except OrcaError as error:
            reasons.append(f"{node}: {error.message}")
    raise NotAvailableError(describe(reasons))


def _timeout_error(node: NodeId, timeout_s: float) -> NodeUnreachableError:
    return NodeUnreachableError(f"{node} did not respond within {timeout_s:g} s")
