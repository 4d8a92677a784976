"""Open or inherit the listening sockets of the ingress."""

import errno
import socket
from typing import Final

import structlog
import trio

from node.proxy.transport.socket_handoff import socket_handoff
from orca.errors import AddressInUseError

_log = structlog.get_logger("orca.proxy")
_BACKLOG: Final = 1024
ANY_IPV4: Final = "0.0.0.0"  # noqa: S104 - the ingress is public
ANY_IPV6: Final = "::"


async def open_listeners(
    host: str | None, port: int, fallback_port: int | None = None
) -> tuple[list[trio.SocketListener], int]:
    """Listen on `port`, or on `fallback_port` if it is privileged or in use; return the listeners and their port.

    Port 0 picks a free port. Inherited sockets are preferred. Raises AddressInUseError if no port is available.
    `ANY_IPV4` also listens on IPv6 where it can, with a socket of its own, so that IPv4 addresses are not mapped.
    """
    problems: list[str] = []
    for candidate in (port, *(() if fallback_port is None else (fallback_port,))):
        try:
            listeners = await (_listen_on_any(candidate) if host == ANY_IPV4 else _listen(host, candidate))
        except OSError as error:
            passed = ", ".join(socket_handoff().unclaimed(candidate))
            mismatch = passed and f" (the socket unit listens on {passed}; set ListenStream= and --http to one address)"
            problems.append(f"port {candidate}: {error.strerror or error}{mismatch}")
            continue
        for listener in listeners:
            listener.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return listeners, int(listeners[0].socket.getsockname()[1])
    raise AddressInUseError(
        f"the proxy cannot listen on {host or 'any address'}: {'; '.join(problems)}",
        hint="stop the process that uses the port, or configure another proxy port",
    )


def close_unused_sockets() -> None:
    """Close the inherited sockets that nothing has claimed, with a warning for each."""
    for address in socket_handoff().close_rest():
        _log.warning(
            "inherited socket is not used",
            address=address,
            hint="a socket unit must listen on the address of --http, --https or a service's TCP port",
        )


def report_no_ipv6(port: int, error: BaseException | None) -> None:
    """Log that `port` is open only on IPv4, unless the host has no IPv6."""
    if isinstance(error, OSError) and error.errno not in {errno.EAFNOSUPPORT, errno.EADDRNOTAVAIL}:
        _log.warning("ingress port is open only on IPv4", port=port, reason=error.strerror)


async def _listen(host: str | None, port: int) -> list[trio.SocketListener]:
    return await _inherited(host, port) or await trio.open_tcp_listeners(port, host=host, backlog=_BACKLOG)


async def _listen_on_any(port: int) -> list[trio.SocketListener]:
    ipv6 = await _inherited(ANY_IPV6, port)
    if any(not one.socket.getsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY) for one in ipv6):
        return ipv6  # systemd's `ListenStream=PORT` is one socket for both families
    ipv4 = await _listen(ANY_IPV4, port)
    port = ipv4[0].socket.getsockname()[1]
    try:
        ipv6 = ipv6 or await _listen(ANY_IPV6, port)
    except OSError as error:
        report_no_ipv6(port, error)
    return [*ipv4, *ipv6]


async def _inherited(host: str | None, port: int) -> list[trio.SocketListener]:
    """Take the inherited listeners for this address."""
    found = await trio.socket.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE)
    taken = socket_handoff().take((str(address[0]), port) for *_, address in found)
    return [trio.SocketListener(trio.socket.from_stdlib_socket(one)) for one in taken]
