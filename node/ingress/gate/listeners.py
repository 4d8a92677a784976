"""Open and close the listeners on which a gate accepts."""

import errno
import socket
from collections.abc import Callable, Collection
from typing import Final

import trio

from node.ingress.gate.messages import FOR_CLIENTS, FOR_HOST, Entrance
from node.proxy.transport.listening_sockets import ANY_IPV4, ANY_IPV6
from node.proxy.transport.socket_handoff import socket_handoff

BACKLOG: Final = 4096
HANDOVER_S: Final = 120.0
"""A published port is in use until the container that had it from Docker is replaced, so that is not reported."""
SETTLE_S: Final = 5.0
HOSTS: Final = {4: ANY_IPV4, 6: ANY_IPV6}
_IP_FREEBIND: Final = 15


class Listeners:
    """Keeps `sockets` in line with what is wanted. `report` gets a port and why it cannot be opened, or nothing."""

    def __init__(
        self, sockets: dict[Entrance, socket.socket], port_offset: int, report: Callable[[int, str], None]
    ) -> None:
        self._sockets = sockets
        self._port_offset = port_offset
        self._report = report
        self._failing_since: dict[Entrance, float] = {}
        self._reported: set[Entrance] = set()

    @property
    def needs_retry(self) -> bool:
        """Whether some listener could not be opened."""
        return bool(self._failing_since)

    def update(self, wanted: Collection[Entrance], is_handed_over: Callable[[int], bool]) -> None:
        """Open the `wanted` listeners, and close all others. `is_handed_over` says if Docker may still have a port."""
        for entrance in self._sockets.keys() - wanted:
            self._sockets.pop(entrance).close()

        now = trio.current_time()
        failing_before = self._failing_since
        self._failing_since = {}
        for entrance in wanted:
            if entrance in self._sockets or not (reason := self._try_to_open(entrance)):
                continue
            since = self._failing_since[entrance] = failing_before.get(entrance, now)
            is_expected = now < since + (HANDOVER_S if is_handed_over(entrance.port) else SETTLE_S)
            if not is_expected and entrance not in self._reported:
                self._reported.add(entrance)
                self._report(entrance.port, reason)

        for entrance in self._reported - self._failing_since.keys():
            self._reported.remove(entrance)
            self._report(entrance.port, "")

    def _try_to_open(self, entrance: Entrance) -> str:
        """Return why the listener cannot be opened; empty if it is open now, or the host has no such addresses."""
        port = entrance.port + (self._port_offset if entrance.kind == FOR_CLIENTS else 0)
        try:
            self._sockets[entrance] = _listen(entrance.host, port, is_for_host=entrance.kind == FOR_HOST)
        except OverflowError:
            return f"port_offset moves it to {port}, which is out of range"
        except OSError as error:
            return "" if error.errno == errno.EAFNOSUPPORT else str(error.strerror)
        return ""


def _listen(host: str, port: int, *, is_for_host: bool) -> socket.socket:
    # A socket unit may have it, or the previous daemon may have passed it on.
    for inherited in socket_handoff().take([(host, port)]):
        inherited.listen(BACKLOG)
        inherited.setblocking(False)
        return inherited

    is_ipv6 = ":" in host
    with socket.socket(socket.AF_INET6 if is_ipv6 else socket.AF_INET) as listener:
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        listener.setsockopt(socket.SOL_IP, _IP_FREEBIND, 1)  # the tunnel's interface comes and goes
        if is_ipv6:
            listener.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        if is_for_host:
            # With `route_localnet`, which Docker may set on its bridges, neighbours could reach 127.0.0.1 too.
            listener.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, b"lo")
        listener.bind((host, port))
        listener.listen(BACKLOG)
        listener.setblocking(False)
        return listener.dup()
