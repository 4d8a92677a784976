"""The API's listeners and connection handling."""

import contextlib
import os
import socket
import ssl
import struct
from collections import Counter
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final

import msgspec
import trio

from node.api.authentication import Authenticator, ClientAuth, ConnectionAuth, DelegatedAuth, ForwardedAuth
from node.api.browser_guard import BrowserGuard, make_guard
from node.api.caller import Caller, Peer, PeerKind
from node.api.dispatcher import Dispatcher
from node.api.error_responses import failure_response
from node.api.forwarded_identity import decode_identity
from orca.errors import AddressInUseError, NotAvailableError
from orca.http import HttpLimits, error_response, listen_unix, serve_http
from orca.model.access.sessions import RELAY_ALPN
from orca.model.ids import NodeId

CONNECTIONS_MAX: Final = 512
REFUSAL_TIMEOUT_S: Final = 1.0
HANDSHAKE_S: Final = 5.0
CATCH_UP_S: Final = 3.0
_PEER_CREDENTIALS: Final = struct.Struct("3i")


class ApiAddresses(msgspec.Struct, frozen=True, kw_only=True):
    """The addresses on which the API listens."""

    tcp: tuple[tuple[str, int], ...]
    socket_path: str = ""


class ApiListen(msgspec.Struct, frozen=True, kw_only=True):
    """Listener settings: TCP on `host`:`port`, a unix socket, or both.

    `names` are additional host names of this node, and `cluster_names` returns those of the dashboard; a loopback
    listener rejects all others. Connections beyond `connections_max` get 503. `tls` is called for each TCP connection,
    so that a renewed certificate takes effect immediately; None means plain HTTP.

    A listener that `is_for_ingress` serves the dashboard's domain. It admits nobody without a token.
    """

    host: str | None = None
    port: int = 0
    socket_path: str | None = None
    names: tuple[str, ...] = ()
    connections_max: int = CONNECTIONS_MAX
    tls: Callable[[], ssl.SSLContext] | None = None
    cluster_names: Callable[[], tuple[str, ...]] = tuple
    is_for_ingress: bool = False


class Api:
    """A node's API server, for all transports."""

    def __init__(self, dispatcher: Dispatcher, trust: Authenticator, *, limits: HttpLimits | None = None) -> None:
        self._dispatcher = dispatcher
        self.trust = trust
        self._limits = limits or HttpLimits()
        # Each listener has its own count, so that visitors of the domain cannot lock local admins out.
        self._connections = Counter[ApiListen]()

    async def serve(
        self, listen: ApiListen, *, task_status: trio.TaskStatus[ApiAddresses] = trio.TASK_STATUS_IGNORED
    ) -> None:
        """Serve until cancelled, reporting the addresses through `task_status`. Raises AddressInUseError."""
        serving: list[tuple[trio.SocketListener, Callable[[trio.SocketStream], Awaitable[None]]]] = []
        tcp: list[tuple[str, int]] = []
        has_socket = False
        try:
            if listen.host is not None:
                for listener in await _listen_tcp(listen.host, listen.port):
                    tcp.append(_address(listener))
                    serving.append((listener, partial(self._serve_tcp, listen, tcp[-1][0])))
            if listen.socket_path is not None:
                serving.append((await listen_unix(listen.socket_path), partial(self._serve_unix, listen)))
                has_socket = True
            async with trio.open_nursery() as nursery:
                for listener, serve in serving:
                    await nursery.start(partial(trio.serve_listeners, serve, [listener]))
                task_status.started(ApiAddresses(tcp=tuple(tcp), socket_path=listen.socket_path or ""))
        finally:
            if has_socket and listen.socket_path is not None:
                with contextlib.suppress(OSError):  # the directory may already be gone
                    os.unlink(listen.socket_path)  # noqa: PTH108
            for listener, _ in serving:
                listener.socket.close()

    async def serve_node(self, node: NodeId, stream: trio.abc.Stream, subject: bytes) -> None:
        """Serve the requests that `node` forwards on a mesh stream, until it closes.

        Raises PeerProtocolError if `subject` is not a valid identity.
        """
        passport = decode_identity(subject)
        with trio.move_on_after(CATCH_UP_S):  # the caller's token may not have replicated here yet
            await self._dispatcher.reader.wait_state(passport.revision)
        await self.serve_connection(stream, ForwardedAuth(self.trust, node, passport))

    async def serve_as(
        self, caller: Caller, path: str, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED
    ) -> None:
        """Serve the unix socket `path` until cancelled, treating every client as `caller`."""
        door = DelegatedAuth(self.trust, caller)
        listener = await listen_unix(path)
        task_status.started()
        await trio.serve_listeners(partial(self.serve_connection, entrance=door), [listener])

    async def _serve_tcp(self, listen: ApiListen, address: str, stream: trio.SocketStream) -> None:
        try:
            name = stream.socket.getpeername()
        except OSError:  # already disconnected
            await trio.aclose_forcefully(stream)
            return
        peer = Peer(kind=PeerKind.TCP, address=str(name[0]), port=int(name[1]), is_ingress=listen.is_for_ingress)
        guarded_as = peer.address if self.trust.may_trust(peer) else address
        names = listen.names if listen.host is None else (*listen.names, listen.host)

        def guard() -> BrowserGuard:
            return make_guard(guarded_as, (*names, *listen.cluster_names()))

        await self._serve(stream, ClientAuth(self.trust, peer, guard, stream.socket), listen)

    async def _serve_unix(self, listen: ApiListen, stream: trio.SocketStream) -> None:
        raw = stream.socket.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _PEER_CREDENTIALS.size)
        pid, uid, _ = _PEER_CREDENTIALS.unpack(raw)
        peer = Peer(kind=PeerKind.UNIX, uid=uid, pid=pid)
        await self._serve(stream, ClientAuth(self.trust, peer, connection=stream.socket), listen)

    async def _serve(self, stream: trio.SocketStream, door: ClientAuth, listen: ApiListen) -> None:
        tls = listen.tls if door.peer.kind is PeerKind.TCP else None
        if self._connections[listen] >= listen.connections_max:
            if tls is None:
                await _reject_over_limit(stream, listen.connections_max)
            else:
                await trio.aclose_forcefully(stream)
            return
        self._connections[listen] += 1
        try:
            if tls is None:
                await self.serve_connection(stream, door)
            elif (secured := await _tls_handshake(stream, tls())) is not None:
                if secured.selected_alpn_protocol() == RELAY_ALPN:
                    door.mark_relayed()
                await self.serve_connection(secured, door)
        finally:
            self._connections[listen] -= 1

    async def serve_connection(self, stream: trio.abc.Stream, entrance: ConnectionAuth) -> None:
        """Serve one connection of any transport, authenticated by `entrance`."""
        await serve_http(
            stream,
            partial(self._dispatcher.dispatch, entrance),
            limits=self._limits,
            peer=str(entrance.peer),
            on_error=failure_response,
        )


async def _tls_handshake(
    stream: trio.SocketStream, context: ssl.SSLContext
) -> trio.SSLStream[trio.SocketStream] | None:
    """Perform the TLS handshake. On failure, close `stream` and return None."""
    secured = trio.SSLStream(stream, context, server_side=True, https_compatible=True)
    try:
        with trio.fail_after(HANDSHAKE_S):
            await secured.do_handshake()
    except trio.TooSlowError, trio.BrokenResourceError:
        await trio.aclose_forcefully(stream)
        return None
    return secured


async def _reject_over_limit(stream: trio.SocketStream, connections_max: int) -> None:
    """Respond with 503 without parsing the request, and close the connection."""
    error = NotAvailableError(f"too many API connections (maximum {connections_max})", hint="retry in a moment")
    answer = error_response(error)
    head = f"HTTP/1.1 503 Service Unavailable\r\ncontent-length: {len(answer.body)}\r\nretry-after: 1\r\n"
    head += "content-type: application/json\r\nconnection: close\r\n\r\n"
    try:
        with trio.move_on_after(REFUSAL_TIMEOUT_S):
            await stream.send_all(head.encode("ascii") + answer.body)
            await stream.send_eof()
            # Drain the request: closing now would reset the connection and discard the response.
            while await stream.receive_some():
                pass
    except trio.BrokenResourceError, trio.ClosedResourceError:
        pass
    finally:
        await trio.aclose_forcefully(stream)


async def _listen_tcp(host: str, port: int) -> list[trio.SocketListener]:
    try:
        return await trio.open_tcp_listeners(port, host=host)
    except OSError as error:
        raise AddressInUseError(
            f"cannot listen on {host}:{port} for the API: {error.strerror or error}",
            hint="another node or program is using the port; choose a different one with --api or --port-offset",
        ) from error


def _address(listener: trio.SocketListener) -> tuple[str, int]:
    name = listener.socket.getsockname()
    return str(name[0]), int(name[1])
