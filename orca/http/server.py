"""HTTP/1.1 server for handlers that take a `Request` and return a `Reply`."""

from collections.abc import AsyncIterator, Awaitable, Callable

import trio

from orca.errors import InvalidRequestError, OrcaError
from orca.http.fast_parser import RawHeaders
from orca.http.messages import Headers, HttpLimits, Reply, Request, Response, StreamResponse, Upgrade, error_response
from orca.http.server_connection import ClientGoneError, RequestHead, ServerConnection

type Handler = Callable[[Request], Awaitable[Reply]]
type OnError = Callable[[Request | None, Exception], Response]
"""Builds the response for a handler's exception, and logs it if necessary."""


def default_on_error(request: Request | None, error: Exception) -> Response:
    """Map an OrcaError to its response and anything else to 500. This is the default `OnError`."""
    return error_response(error if isinstance(error, OrcaError) else OrcaError("internal server error"))


async def serve_http(
    stream: trio.abc.Stream,
    handler: Handler,
    *,
    limits: HttpLimits | None = None,
    peer: str = "",
    on_error: OnError = default_on_error,
) -> None:
    """Serve one connection until either side closes it.

    Client and handler errors produce a response or close the connection. Only cancellation propagates.
    """
    connection = ServerConnection(stream, limits or HttpLimits())
    responder = _Responder(stream, connection, handler, peer, on_error)
    await connection.serve(responder.respond, responder.reject)


class _Responder:
    """Calls the handler for each request of a connection, and sends its reply."""

    def __init__(
        self, stream: trio.abc.Stream, connection: ServerConnection, handler: Handler, peer: str, on_error: OnError
    ) -> None:
        self._stream = stream
        self._connection = connection
        self._handler = handler
        self._peer = peer
        self._on_error = on_error

    async def reject(self, status: int, reason: str) -> None:
        await self._send_whole(error_response(InvalidRequestError(reason), status=status))

    async def respond(self, head: RequestHead) -> None:
        headers = tuple((name.decode("ascii"), value.decode("latin-1")) for name, value in head.headers)
        request: Request | None = None
        reply: Reply
        try:
            request = Request(head.method, head.target.decode("ascii"), headers, self._peer, _Body(self._connection))
            reply = await self._handler(request)
        except ClientGoneError:
            raise
        except Exception as error:  # noqa: BLE001 - every handler error becomes a response
            reply = self._on_error(request, error)

        match reply:
            case Response():
                await self._send_whole(reply)
            case StreamResponse():
                await self._send_stream(request, reply, head.method)
            case Upgrade():
                await self._upgrade(request, reply)

    async def _send_whole(self, reply: Response) -> None:
        await self._connection.drain()
        await self._connection.send_response(reply.status, _encoded(reply.headers), reply.body)

    async def _send_stream(self, request: Request | None, reply: StreamResponse, method: str) -> None:
        is_begun = False
        failure: Exception | None = None
        try:
            async with reply.content as pieces:
                # Do not raise through the context from here on: a nursery inside it would wrap our error in a group and
                # expose it to the context's owner.
                is_begun = True
                failure = await self._pump(reply, pieces, method)
        except Exception as error:  # noqa: BLE001 - the boundary, as above
            if not is_begun:
                await self._send_whole(self._on_error(request, error))
                return
            failure = error
        if failure is None:
            await self._connection.send_end()
            return
        if not isinstance(failure, ClientGoneError):
            self._on_error(request, failure)
        raise ClientGoneError from failure

    async def _pump(self, reply: StreamResponse, pieces: AsyncIterator[bytes], method: str) -> Exception | None:
        """Send the head and all chunks. Return the exception that stopped it, or None."""
        failure: Exception | None = ClientGoneError()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._connection.cancel_on_disconnect, nursery.cancel_scope)
            try:
                await self._connection.invite_body()
                await self._connection.send_head(reply.status, _encoded((*reply.headers, *reply.late_headers())))
                if method != "HEAD":
                    async for piece in pieces:
                        await self._connection.send_piece(piece)
                failure = None
            except Exception as error:  # noqa: BLE001 - handed to `on_error`
                failure = error
            nursery.cancel_scope.cancel()
        return failure

    async def _upgrade(self, request: Request | None, reply: Upgrade) -> None:
        try:
            await reply.run(_PrefixedStream(self._connection.hand_over(), self._stream))
        except Exception as error:  # noqa: BLE001 - the boundary, as above
            self._on_error(request, error)


def _encoded(headers: Headers) -> RawHeaders:
    return [(name.encode("ascii"), value.encode("latin-1")) for name, value in headers]


class _Body(AsyncIterator[bytes]):
    def __init__(self, connection: ServerConnection) -> None:
        self._connection = connection

    async def __anext__(self) -> bytes:
        piece = await self._connection.body_piece()
        if not piece:
            raise StopAsyncIteration
        return piece


class _PrefixedStream(trio.abc.Stream):
    """Stream that yields `first` before the data of `stream`."""

    def __init__(self, first: bytes, stream: trio.abc.Stream) -> None:
        self._first = first
        self._stream = stream

    async def receive_some(self, max_bytes: int | None = None) -> bytes | bytearray:
        if not self._first:
            return await self._stream.receive_some(max_bytes)
        await trio.lowlevel.checkpoint()
        size = len(self._first) if max_bytes is None else max_bytes
        piece, self._first = self._first[:size], self._first[size:]
        return piece

    async def send_all(self, data: bytes | bytearray | memoryview) -> None:
        await self._stream.send_all(data)

    async def wait_send_all_might_not_block(self) -> None:
        await self._stream.wait_send_all_might_not_block()

    async def aclose(self) -> None:
        await self._stream.aclose()
