"""Resolve a name once, apply the egress policy to its addresses, and connect to one that passed."""

import errno
import re
import socket
import struct
from collections.abc import Callable
from ipaddress import ip_address
from typing import Final

import trio

from node.core.network.egress_policy import Route
from orca.model.network.allowed_hosts import Address, canonical_address

type Guard = Callable[[Address, int, str], str]
"""Takes an address, a port and the name that resolved to it; returns an objection, or an empty string."""

ATTEMPT_S: Final = 3.0
"""Time for an address before the next one is tried."""
_CONTAINER_INTERFACE: Final = re.compile(r"br-[0-9a-f]{12}|(docker|podman|orca)[0-9]+")
_RTM_NEWROUTE, _RTM_GETROUTE, _NLM_F_REQUEST, _RTA_DST, _RTA_OIF, _RTN_LOCAL = 24, 26, 1, 1, 4, 2
_LOOKUPS: Final = trio.lowlevel.RunVar[trio.CapacityLimiter]("egress lookups")
_LOOKUPS_MAX: Final = 16


class DeniedError(OSError):
    """The egress policy forbids the destination."""


def denial(name: str, address: Address, port: int, reason: str) -> DeniedError:
    """Return the error for a denied destination."""
    host = f"{name[:255]} ({address})" if name and name != str(address) else address
    return DeniedError(errno.EACCES, f"denied access to {host} port {port}: {reason}")


def look_up(name: str) -> list[Address]:
    """Return the addresses of a name or IP literal. Blocks. Raises `socket.gaierror`."""
    try:
        found = socket.getaddrinfo(name, None, type=socket.SOCK_STREAM)
    except ValueError as error:  # an empty or overlong label
        raise socket.gaierror(socket.EAI_NONAME, "the name is invalid") from error
    return list(dict.fromkeys(canonical_address(ip_address(one[4][0])) for one in found))


def allowed_addresses(name: str, port: int, guard: Guard) -> list[Address]:
    """Return the addresses of `name` that `guard` allows. Blocks. Raises `DeniedError` or `socket.gaierror`."""
    reasons = {address: guard(address, port, name) for address in look_up(name)}
    if all(reasons.values()):
        address = next(iter(reasons))
        raise denial(name, address, port, reasons[address])
    return [address for address, reason in reasons.items() if not reason]


def check_name(name: str, port: int, guard: Guard) -> None:
    """Raise `DeniedError` if any address of `name` is denied. Blocks.

    This is for early errors, and for programs that do their own lookup. Those may use a proxy, so a name that does not
    resolve here passes.
    """
    try:
        addresses = look_up(name)
    except socket.gaierror:
        return
    for address in addresses:
        if reason := guard(address, port, name):
            raise denial(name, address, port, reason)


async def problem_with(name: str, port: int, guard: Guard) -> str:
    """Return the message of the error that `check_name` raises, or an empty string."""
    try:
        await trio.to_thread.run_sync(check_name, name, port, guard, limiter=_lookups(), abandon_on_cancel=True)
    except DeniedError as error:
        return str(error.strerror)
    return ""


async def connect(name: str, port: int, guard: Guard) -> trio.SocketStream:
    """Connect to the first allowed address of `name` that responds. Raises OSError, which may be `DeniedError`."""
    *others, last = await trio.to_thread.run_sync(
        allowed_addresses, name, port, guard, limiter=_lookups(), abandon_on_cancel=True
    )
    for address in others:
        with trio.move_on_after(ATTEMPT_S):
            try:
                return await trio.open_tcp_stream(str(address), port)
            except OSError:
                continue
    return await trio.open_tcp_stream(str(last), port)


def _lookups() -> trio.CapacityLimiter:
    """Projects choose the names, so their slow lookups must not take the node's other threads."""
    try:
        return _LOOKUPS.get()
    except LookupError:
        _LOOKUPS.set(trio.CapacityLimiter(_LOOKUPS_MAX))
        return _LOOKUPS.get()


def route_to(address: Address) -> Route:
    """Ask the kernel for its route, as `ip route get` does; `LOCAL` if it cannot be asked. Sends no packet.

    A list of interfaces would miss local prefixes, and a trial `bind` always succeeds with `ip_nonlocal_bind`.
    """
    family, packed = socket.AF_INET if address.version == 4 else socket.AF_INET6, address.packed
    body = struct.pack("=BB10xHH", family, len(packed) * 8, 4 + len(packed), _RTA_DST) + packed
    try:
        with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, socket.NETLINK_ROUTE) as kernel:
            kernel.send(struct.pack("=IHH8x", 16 + len(body), _RTM_GETROUTE, _NLM_F_REQUEST) + body)
            return _read_route(kernel.recv(4096, socket.MSG_DONTWAIT))
    except OSError:
        return Route.LOCAL


def _read_route(reply: bytes) -> Route:
    """Read a 16-byte netlink header, a 12-byte `rtmsg` and its attributes. Any other reply means no route."""
    if struct.unpack_from("=H", reply, 4)[0] != _RTM_NEWROUTE:
        return Route.OUTSIDE
    if reply[23] == _RTN_LOCAL:
        return Route.LOCAL
    offset = 28
    while offset + 8 <= len(reply):
        length, kind, value = struct.unpack_from("=HHI", reply, offset)
        if kind == _RTA_OIF and _CONTAINER_INTERFACE.fullmatch(socket.if_indextoname(value)):
            return Route.CONTAINER
        offset += (length + 3) & ~3
    return Route.OUTSIDE
