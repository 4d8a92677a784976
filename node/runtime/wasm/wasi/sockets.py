# ruff: noqa: D102, D103 - documented by the WIT
"""`wasi:sockets` for clients: name lookup, outgoing TCP, and UDP to peers that the guest addresses first."""

import errno
import socket
import struct
from collections import deque
from collections.abc import Callable
from ipaddress import IPv4Address, IPv6Address, ip_address
from typing import Any, Final

import trio

from node.runtime.wasm.guest_network import ConnectionLimitError, GuestNetwork, Stream
from node.runtime.wasm.wasi.host import running
from node.runtime.wasm.wasi.registry import Interface, Resource, WasiError, exported
from node.runtime.wasm.wasi.streams import CHUNK_BYTES, InputStream, OutputStream, PipeInput, PipeOutput, Pollable
from orca.model.network.allowed_hosts import Address

_LINGER_S: Final = 10.0
"""Time to send what a guest wrote before it closed its socket."""
_DATAGRAMS_MAX: Final = 16
_REMEMBERED_MAX: Final = 4096
_NAME_CHARS_MAX: Final = 254
_ERROR_CODES: Final = {
    errno.EACCES: "access-denied", errno.EPERM: "access-denied", errno.EAFNOSUPPORT: "not-supported",
    errno.EINVAL: "invalid-argument", errno.ETIMEDOUT: "timeout", errno.EAGAIN: "would-block",
    errno.EMFILE: "new-socket-limit", errno.ENETUNREACH: "remote-unreachable", errno.EHOSTUNREACH: "remote-unreachable",
    errno.ECONNREFUSED: "connection-refused", errno.ECONNRESET: "connection-reset",
    errno.EMSGSIZE: "datagram-too-large",
}  # fmt: skip
_TCP_OPTIONS: Final = {
    "keep-alive-enabled": False, "keep-alive-idle-time": 7200 * 10**9, "keep-alive-interval": 75 * 10**9,
    "keep-alive-count": 9, "hop-limit": 64, "receive-buffer-size": CHUNK_BYTES, "send-buffer-size": CHUNK_BYTES,
}  # fmt: skip
_UDP_OPTIONS: Final = {"unicast-hop-limit": 64, "receive-buffer-size": CHUNK_BYTES, "send-buffer-size": CHUNK_BYTES}

_Endpoint = tuple[Address, int]
_WitAddress = tuple[str, Any]


def _error_code(error: OSError) -> str:
    if isinstance(error, ConnectionLimitError):
        return "new-socket-limit"
    if isinstance(error, socket.gaierror):
        return "temporary-resolver-failure" if error.errno == socket.EAI_AGAIN else "name-unresolvable"
    return _ERROR_CODES.get(error.errno or 0, "unknown")


_network = Interface("wasi:sockets/network", _error_code)
_instance_network = Interface("wasi:sockets/instance-network", _error_code)
_lookup = Interface("wasi:sockets/ip-name-lookup", _error_code)
_tcp = Interface("wasi:sockets/tcp", _error_code)
_create_tcp = Interface("wasi:sockets/tcp-create-socket", _error_code)
_udp = Interface("wasi:sockets/udp", _error_code)
_create_udp = Interface("wasi:sockets/udp-create-socket", _error_code)
INTERFACES: Final = (_network, _instance_network, _lookup, _tcp, _create_tcp, _udp, _create_udp)


def _to_wit(address: Address) -> _WitAddress:
    return f"ipv{address.version}", struct.unpack("4B" if address.version == 4 else "!8H", address.packed)


def _endpoint_to_wit(endpoint: _Endpoint) -> _WitAddress:
    family, parts = _to_wit(endpoint[0])
    return family, {"address": parts, "port": endpoint[1], "flow-info": 0, "scope-id": 0}


@_network.resource("network")
class Network(Resource):
    """The only network, which carries no rights of its own."""


@_instance_network.function
def instance_network() -> Network:
    return Network()


@_lookup.resource("resolve-address-stream")
class Lookup(Resource):
    """A name lookup."""

    def __init__(self, name: str) -> None:
        self._host = running.host
        self._name = name
        self._result: list[Address] | str | None = None
        self._cancel = self._host.network.start(self._run)

    async def _run(self, network: GuestNetwork) -> None:
        try:
            self._result = await network.resolve(self._name)
        except OSError as error:
            self._result = _error_code(error)
        self._host.call.wakeup.set()

    @exported
    def resolve_next_address(self) -> _WitAddress | None:
        if not isinstance(self._result, list):
            raise WasiError(self._result or "would-block")
        if not self._result:
            return None
        address = self._result.pop(0)
        _remember(self._host.names, address, self._name)
        return _to_wit(address)

    @exported
    def subscribe(self) -> Pollable:
        return Pollable(lambda: self._result is not None)

    def close(self) -> None:
        self._cancel()


@_lookup.function
def resolve_addresses(_network: Network, name: str) -> Lookup:
    if not 0 < len(name) <= _NAME_CHARS_MAX or not name.isprintable() or " " in name:
        raise WasiError("invalid-argument")
    return Lookup(name)


def _remember(recent: dict[Any, Any], key: object, value: object) -> None:
    recent.pop(key, None)
    recent[key] = value
    if len(recent) > _REMEMBERED_MAX:
        del recent[next(iter(recent))]


class _Socket(Resource):
    """What TCP and UDP sockets have in common. Options are stored and have no effect."""

    def __init__(self, family: str, options: dict[str, int]) -> None:
        self.host = running.host
        self.options = dict(options)
        self.remote: _Endpoint | None = None
        self._family = family
        self._is_binding = False
        self._is_bound = False

    def endpoint(self, given: _WitAddress) -> _Endpoint:
        """Convert a socket address of this socket's family."""
        family, fields = given
        if family != self._family:
            raise WasiError("invalid-argument")
        parts = fields["address"]
        address = IPv4Address(bytes(parts)) if family == "ipv4" else IPv6Address(struct.pack("!8H", *parts))
        return address, int(fields["port"])

    @exported
    def start_bind(self, _network: Network, local: _WitAddress) -> None:
        """Accept only the binding that clients ask for: any address and any port."""
        if self._is_binding or self._is_bound:
            raise WasiError("invalid-state")
        address, port = self.endpoint(local)
        if port or not address.is_unspecified:
            raise WasiError("access-denied")
        self._is_binding = True

    @exported
    def finish_bind(self) -> None:
        if not self._is_binding:
            raise WasiError("not-in-progress")
        self._is_binding, self._is_bound = False, True

    @exported
    def local_address(self) -> _WitAddress:
        if not self._is_bound:
            raise WasiError("invalid-state")
        return _endpoint_to_wit((IPv4Address(0) if self._family == "ipv4" else IPv6Address(0), 0))

    @exported
    def remote_address(self) -> _WitAddress:
        if self.remote is None:
            raise WasiError("invalid-state")
        return _endpoint_to_wit(self.remote)

    @exported
    def address_family(self) -> str:
        return self._family


@_tcp.resource("tcp-socket")
class TcpSocket(_Socket):
    """An outgoing TCP connection, which a task relays through two pipes."""

    def __init__(self, family: str) -> None:
        super().__init__(family, _TCP_OPTIONS)
        self._target: _Endpoint | None = None
        self._is_open = False
        self._received, self._sent = self.host.new_pipe(), self.host.new_pipe()
        self._cancel: Callable[[], None] = lambda: None
        self._relaying = trio.CancelScope()

    async def _run(self, network: GuestNetwork, target: _Endpoint, name: str) -> None:
        try:
            async with network.connect(*target, name) as stream:
                self._is_open = True
                self.host.call.wakeup.set()
                with self._relaying:
                    async with trio.open_nursery() as nursery:
                        nursery.start_soon(self._receive, stream)
                        await self._send(stream)
                        await self._sent.until(lambda: self._sent.is_abandoned)
                        nursery.cancel_scope.cancel()
        except OSError as error:
            self._received.end(_error_code(error))
        finally:
            self._received.end("connection-aborted")
            self._sent.abandon()

    async def _receive(self, stream: Stream) -> None:
        try:
            while piece := await stream.receive_some(CHUNK_BYTES):
                await self._received.send(bytes(piece))
            self._received.end()
        except trio.BrokenResourceError, trio.ClosedResourceError:
            self._received.end("connection-reset")

    async def _send(self, stream: Stream) -> None:
        try:
            while piece := await self._sent.receive():
                await stream.send_all(piece)
            await stream.send_eof()
        except trio.BrokenResourceError, trio.ClosedResourceError:
            self._sent.abandon()
            await self._sent.until(lambda: self._received.is_abandoned)

    @exported
    def start_connect(self, _network: Network, remote: _WitAddress) -> None:
        if self._target is not None:
            raise WasiError("invalid-state")
        target = self.endpoint(remote)
        name = self.host.names.get(target[0], "")
        self._cancel = self.host.network.start(lambda network: self._run(network, target, name))
        self._target = target

    def _is_ready(self) -> bool:
        return self._target is None or self._is_open or self._received.is_ended

    @exported
    def finish_connect(self) -> tuple[InputStream, OutputStream]:
        if self._target is None or self.remote is not None:
            raise WasiError("not-in-progress")
        if not self._is_ready():
            raise WasiError("would-block")
        if not self._is_open:
            raise WasiError(self._received.error)
        self.remote, self._is_bound = self._target, True
        return PipeInput(self._received, _tcp.name), PipeOutput(self._sent, self._sent.write)

    @exported
    def start_listen(self) -> None:
        raise WasiError("access-denied")

    @exported
    def finish_listen(self) -> None:
        raise WasiError("not-in-progress")

    @exported
    def accept(self) -> None:
        raise WasiError("invalid-state")

    @exported
    def is_listening(self) -> bool:
        return False

    @exported
    def set_listen_backlog_size(self, _size: int) -> None:
        raise WasiError("not-supported")

    @exported
    def subscribe(self) -> Pollable:
        return Pollable(self._is_ready)

    @exported
    def shutdown(self, direction: str) -> None:
        if self.remote is None:
            raise WasiError("invalid-state")
        if direction != "send":
            self._received.abandon()
        if direction != "receive":
            self._sent.end()

    def close(self) -> None:
        if not self._is_open:
            self._cancel()
            return
        self._received.abandon()
        self._sent.end()
        self._sent.abandon()
        self.host.network.call_soon(self._linger)

    def _linger(self) -> None:
        self._relaying.deadline = trio.current_time() + _LINGER_S


@_create_tcp.function
def create_tcp_socket(family: str) -> TcpSocket:
    return TcpSocket(family)


@_udp.resource("udp-socket")
class UdpSocket(_Socket):
    """A UDP socket. The guest's thread sends, and a task receives."""

    def __init__(self, family: str) -> None:
        super().__init__(family, _UDP_OPTIONS)
        self.received: deque[tuple[bytes, _Endpoint]] = deque()
        self._peers: dict[_Endpoint, None] = {}
        self._is_closed = False
        self._sock = socket.socket(socket.AF_INET if family == "ipv4" else socket.AF_INET6, socket.SOCK_DGRAM)
        self._sock.setblocking(False)
        try:
            self._cancel = self.host.network.start(self._run)
        except ConnectionLimitError:
            self._sock.close()
            raise

    async def _run(self, _network: GuestNetwork) -> None:
        with trio.socket.from_stdlib_socket(self._sock) as sock:
            while True:
                content, sender = await sock.recvfrom(CHUNK_BYTES)
                peer = ip_address(sender[0]), sender[1]
                if peer in self._peers and self.remote in (None, peer) and len(self.received) < _DATAGRAMS_MAX:
                    self.received.append((content, peer))
                    self.host.call.wakeup.set()

    def send_to(self, content: bytes, remote: _WitAddress | None) -> None:
        """Send one datagram. Raises OSError or WasiError."""
        peer = self.remote if remote is None else self.endpoint(remote)
        if peer is None or self.remote not in (None, peer) or self._is_closed:
            raise WasiError("invalid-argument")
        name = self.host.names.get(peer[0], "")
        self.host.network.check(*peer, name)
        if self.host.network.may_wait():
            self._wait_for_release(peer, name)
        _remember(self._peers, peer, None)
        self._sock.sendto(content, (str(peer[0]), peer[1]))

    def _wait_for_release(self, peer: _Endpoint, name: str) -> None:
        """Block the guest instead of queueing its datagram, which would be lost when the guest ends. Raises OSError."""
        outcomes: list[OSError | None] = []

        async def release(network: GuestNetwork) -> None:
            try:
                await network.release(*peer, name)
                outcomes.append(None)
            except OSError as error:
                outcomes.append(error)
            self.host.call.wakeup.set()

        cancel = self.host.network.start(release)
        try:
            self.host.wait(lambda: outcomes)
        finally:
            cancel()
        if outcomes[0] is not None:
            raise outcomes[0]

    @exported
    def stream(self, remote: _WitAddress | None) -> tuple[IncomingDatagrams, OutgoingDatagrams]:
        if not self._is_bound:
            raise WasiError("invalid-state")
        self.remote = None if remote is None else self.endpoint(remote)
        return IncomingDatagrams(self), OutgoingDatagrams(self)

    @exported
    def subscribe(self) -> Pollable:
        return Pollable(lambda: True)

    def close(self) -> None:
        self._is_closed = True
        self._cancel()


@_udp.resource("incoming-datagram-stream")
class IncomingDatagrams(Resource):
    """The receiving half of a UDP socket."""

    def __init__(self, udp: UdpSocket) -> None:
        self._received = udp.received

    @exported
    def receive(self, count_max: int) -> list[dict[str, Any]]:
        taken = [self._received.popleft() for _ in range(min(count_max, len(self._received)))]
        return [{"data": content, "remote-address": _endpoint_to_wit(peer)} for content, peer in taken]

    @exported
    def subscribe(self) -> Pollable:
        return Pollable(lambda: bool(self._received))


@_udp.resource("outgoing-datagram-stream")
class OutgoingDatagrams(Resource):
    """The sending half of a UDP socket."""

    def __init__(self, udp: UdpSocket) -> None:
        self._udp = udp

    @exported
    def check_send(self) -> int:
        return _DATAGRAMS_MAX

    @exported
    def send(self, datagrams: list[dict[str, Any]]) -> int:
        for sent, datagram in enumerate(datagrams):
            try:
                self._udp.send_to(datagram["data"], datagram["remote-address"])
            except (OSError, WasiError) as error:
                if sent or isinstance(error, BlockingIOError):
                    return sent
                raise
        return len(datagrams)

    @exported
    def subscribe(self) -> Pollable:
        return Pollable(lambda: True)


@_create_udp.function
def create_udp_socket(family: str) -> UdpSocket:
    return UdpSocket(family)


def _export_option(interface: Interface, resource: str, name: str) -> None:
    def set_option(sock: _Socket, value: int) -> None:
        if not value and not isinstance(value, bool):
            raise WasiError("invalid-argument")
        sock.options[name] = int(value)

    interface.functions[f"[method]{resource}.{name}"] = lambda sock: sock.options[name]
    interface.functions[f"[method]{resource}.set-{name}"] = set_option


for _name in _TCP_OPTIONS:
    _export_option(_tcp, "tcp-socket", _name)
for _name in _UDP_OPTIONS:
    _export_option(_udp, "udp-socket", _name)
