"""Read-only API calls without an event loop, using one blocking connection per call.

For simple commands, importing trio would take longer than everything else. The calls are `async` to match the full
client, but they never suspend, so they need no loop. They use h11 directly, because importing httpcore imports trio.
"""

import os
import socket
import time
from collections.abc import Sequence
from typing import Final, NamedTuple

import h11

from orca.client.credentials import NO_CREDENTIALS, Credentials
from orca.client.node_discovery import NodeAddress
from orca.client.reads import NodeReads
from orca.client.responses import decode_error, lost, reason_of, unreachable
from orca.errors import NodeUnreachableError, NotLeaderError, PeerProtocolError
from orca.release import USER_AGENT

TIMEOUT_S: Final = 30.0
CONNECT_TIMEOUT_S: Final = 5.0
TRIES: Final = 2
RETRY_PAUSE_S: Final = 0.1
RESPONSE_BYTES_MAX: Final = 64 * 2**20
_HEAD_BYTES_MAX: Final = 32 * 1024
_RECEIVE_BYTES: Final = 256 * 1024
_UNIX_PATH_BYTES_MAX: Final = 107


class _Response(NamedTuple):
    status: int
    body: bytes


class BlockingReader:
    """Blocking transport for reads. Retries once if the node is unreachable or not the leader."""

    def __init__(
        self,
        address: NodeAddress,
        timeout_s: float = TIMEOUT_S,
        credentials: Credentials = NO_CREDENTIALS,
        *,
        tries: int = TRIES,
    ) -> None:
        self._tries = tries
        self._address = address
        self._credentials = credentials
        self._timeout_s = timeout_s

    async def call(self, method: str, target: str) -> _Response:
        """Return the response. Raises the node's error for a status of 400 or more."""
        return self.request(method, target)

    def request(self, method: str, target: str) -> _Response:
        """Do the same as `call`, as a plain function."""
        for attempt in range(1, self._tries + 1):
            try:
                return self._try(method, target)
            except NodeUnreachableError, NotLeaderError:
                if attempt == self._tries:
                    raise
            time.sleep(RETRY_PAUSE_S)
        raise AssertionError("the loop returns or raises")

    def _try(self, method: str, target: str) -> _Response:
        try:
            connection = self._connect()
        except OSError as error:
            raise unreachable(self._address, reason_of(error)) from error
        headers = (("host", self._address.authority), *self._credentials.headers)
        with connection:
            try:
                answer = exchange(connection, method, target, headers, self._timeout_s)
            except TimeoutError as error:
                why = f"no response within {self._timeout_s:g} s"
                raise lost(self._address, why, is_write=False) from error
            except OSError as error:
                raise lost(self._address, reason_of(error), is_write=False) from error
        if answer.status >= 400:
            raise decode_error(answer.status, answer.body, f"{method} {target}")
        return answer

    def _connect(self) -> socket.socket:
        address = self._address
        if address.ssh is not None:
            from orca.client import ssh_tunnel

            timeout_s = min(self._timeout_s, ssh_tunnel.CONNECT_TIMEOUT_S)
            return ssh_tunnel.connect(address.ssh, address.socket_path, timeout_s)
        if not address.socket_path:
            plain = socket.create_connection((address.host, address.port), min(self._timeout_s, CONNECT_TIMEOUT_S))
            if not address.is_tls:
                return plain
            try:
                return self._credentials.tls().wrap_socket(plain, server_hostname=address.host)
            except BaseException:
                plain.close()
                raise
        connection = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        connection.settimeout(CONNECT_TIMEOUT_S)
        try:
            _connect_unix(connection, address.socket_path)
        except OSError:
            connection.close()
            raise
        return connection


def exchange(
    connection: socket.socket,
    method: str,
    target: str,
    headers: Sequence[tuple[str, str]],
    timeout_s: float,
    bytes_max: int = RESPONSE_BYTES_MAX,
) -> _Response:
    """Make the only request of `connection`. Raises OSError or PeerProtocolError."""
    deadline = time.monotonic() + timeout_s
    parser = h11.Connection(h11.CLIENT, max_incomplete_event_size=_HEAD_BYTES_MAX)
    fields = [*headers, ("connection", "close"), USER_AGENT]
    request = parser.send(h11.Request(method=method, target=target, headers=fields)) or b""
    connection.settimeout(_left(deadline))
    connection.sendall(request + (parser.send(h11.EndOfMessage()) or b""))
    status, size = 0, 0
    pieces: list[bytes] = []
    while True:
        try:
            event = parser.next_event()
        except h11.RemoteProtocolError as error:
            raise PeerProtocolError(f"the response is not valid HTTP/1.1: {error}") from error
        if event is h11.NEED_DATA:
            connection.settimeout(_left(deadline))
            data = connection.recv(_RECEIVE_BYTES)
            if not data and not status:
                raise ConnectionResetError("the connection was closed before a response")
            parser.receive_data(data)
        elif isinstance(event, h11.Response):
            status = event.status_code
        elif isinstance(event, h11.Data):
            pieces.append(bytes(event.data))
            size += len(event.data)
            if size > bytes_max:
                raise PeerProtocolError(f"the response is larger than {bytes_max} bytes")
        elif isinstance(event, h11.EndOfMessage):
            return _Response(status, b"".join(pieces))


def plain_reads(
    address: NodeAddress, *, timeout_s: float = TIMEOUT_S, credentials: Credentials = NO_CREDENTIALS
) -> NodeReads:
    """Return a blocking read-only client for `address`. Its coroutines never suspend."""
    return NodeReads(address, BlockingReader(address, timeout_s, credentials))


def _connect_unix(connection: socket.socket, path: str) -> None:
    if len(os.fsencode(path)) <= _UNIX_PATH_BYTES_MAX or not hasattr(os, "O_PATH"):  # macOS lacks it
        connection.connect(path)
        return
    # Too long for a socket address: connect through the directory's descriptor.
    directory = os.open(os.path.dirname(path), os.O_PATH | os.O_DIRECTORY)  # noqa: PTH120
    try:
        connection.connect(f"/proc/self/fd/{directory}/{os.path.basename(path)}")  # noqa: PTH119
    finally:
        os.close(directory)


def _left(deadline: float) -> float:
    left_s = deadline - time.monotonic()
    if left_s <= 0:
        raise TimeoutError
    return left_s
