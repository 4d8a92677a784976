"""Connect to a container from the address of the client of its published port.

Many servers trust private addresses: a mail server relays for them. Through an ordinary proxy, everyone would have one.

The socket binds the client's address with `IP_TRANSPARENT`. The container sends its replies to that address through
this host, where a connection mark and a routing rule deliver them to the socket. Without those rules no connection is
established, so a failure never hides the client or lets output past the ingress.
"""

import hashlib
import math
import re
import socket
import struct
from collections.abc import Callable
from contextlib import suppress
from functools import lru_cache
from ipaddress import IPv4Address, IPv4Network, ip_address
from typing import Final

import psutil
import structlog
import trio

from node.core.network.packet_mark import FOR_REPLICA, FROM_CLIENT_ADDRESS
from node.core.network.replica_connection import replica_socket
from node.network.host_commands import run_command, succeeds
from orca.errors import RuntimeUnavailableError

_log = structlog.get_logger("orca.network")
SILENCE_S: Final = 0.5
"""A container that does not respond within this time suggests that a firewall reload has removed the rules."""
RECHECK_S: Final = 2.0
VERIFY_S: Final = 5.0
IPV6_STAND_INS: Final = IPv4Network("240.0.0.0/5")
"""Reserved addresses that no real client has, and that are outside the private ranges of RFC 1918."""

_MARK: Final = f"{FROM_CLIENT_ADDRESS:#x}/{FROM_CLIENT_ADDRESS:#x}"
_SO_ORIGINAL_DST: Final = 80
_IP_BIND_ADDRESS_NO_PORT: Final = 24
_IP_LOCAL_PORT_RANGE: Final = 51
_DOCKER_BRIDGE: Final = re.compile(r"docker0|br-[0-9a-f]{12}")
_TABLE: Final = "6880"
_MANGLE: Final = ("iptables", "--wait", "-t", "mangle")
_MARKING_RULES: Final = (
    ("OUTPUT", "-m", "mark", "--mark", _MARK, "-j", "CONNMARK", "--set-xmark", _MARK),
    ("PREROUTING", "-m", "connmark", "--mark", _MARK, "-j", "MARK", "--set-xmark", _MARK),
)
_ROUTING_RULES: Final = (
    # The socket's own packets carry the mark too, and must still reach the container.
    ("priority", "68", "iif", "lo", "fwmark", _MARK, "lookup", "main"),
    ("priority", "69", "fwmark", _MARK, "lookup", _TABLE),
)
_ROUTE: Final = ("local", "default", "dev", "lo", "table", _TABLE)
_PROTOCOL: Final = ("protocol", "kernel")
"""When systemd-networkd restarts, it deletes the rules and routes that it does not know, unless they have this."""


class ClientAddresses:
    """Opens such connections, and installs the host's rules when the first needs them. `failure` says why it cannot."""

    def __init__(self) -> None:
        self._installed_at = -math.inf
        self._installing = trio.Lock()
        self.failure = ""

    async def connect(self, client: str, host: str, port: int) -> trio.SocketStream:
        """Connect to a replica on this host as `client`. Raises OSError or RuntimeUnavailableError."""
        source = source_address(client, host)
        if source is None:
            return await _connect_from(None, host, port)

        if self._installed_at > -math.inf:
            with trio.move_on_after(SILENCE_S):
                return await _connect_from(source, host, port)
        await self._install()
        return await _connect_from(source, host, port)

    async def keep_rules(self, is_needed: Callable[[], bool]) -> None:
        """Restore the rules that another program has removed, until cancelled. Open connections hang without them."""
        while True:
            await trio.sleep(VERIFY_S)
            if self.failure or (self._installed_at > -math.inf and is_needed()):
                with suppress(RuntimeUnavailableError):
                    await self._install()

    async def uninstall(self) -> None:
        """Remove the rules, if they exist."""
        for rule in _MARKING_RULES:
            await succeeds([*_MANGLE, "-D", *rule])
        for selector in _ROUTING_RULES:
            await succeeds(["ip", "rule", "del", *selector, *_PROTOCOL])
            await succeeds(["ip", "rule", "del", *selector])  # that of an earlier release
        await succeeds(["ip", "route", "del", *_ROUTE])

    async def _install(self) -> None:
        async with self._installing:
            if trio.current_time() < self._installed_at + RECHECK_S:
                return
            try:
                await _add_missing_rules()
            except RuntimeUnavailableError as error:
                if error.message != self.failure:
                    _log.error("cannot keep client addresses, so published ports are refused", reason=error.message)
                self.failure = error.message
                raise
            self.failure = ""
            self._installed_at = trio.current_time()


def source_address(client: str, replica: str) -> str | None:
    """Return the address from which to connect to `replica`; None for that of this host, as Docker would use."""
    address = ip_address(client.partition("%")[0])
    if address.is_loopback or ip_address(replica).is_loopback:
        return None
    if not isinstance(address, IPv4Address):
        # Replicas are reached over IPv4. One client has a whole /64, so only that part identifies it.
        digest = hashlib.sha256(address.packed[:8]).digest()
        return str(IPV6_STAND_INS[int.from_bytes(digest[:4]) % IPV6_STAND_INS.num_addresses])

    # Docker hides a container of this host too, and its rules may drop a reply to one from another bridge.
    is_container = _is_of_docker_bridge(_own_address_towards(client))
    return None if is_container or is_neighbour(client, replica) else client


def is_neighbour(client: str, replica: str) -> bool:
    """Return whether two addresses are on one bridge, so that the replica would reply to the client directly."""
    own_address = _own_address_towards(client)
    return own_address is not None and own_address == _own_address_towards(replica)


@lru_cache(maxsize=1024)
def _is_of_docker_bridge(own_address: str | None) -> bool:
    for interface, addresses in psutil.net_if_addrs().items():
        if _DOCKER_BRIDGE.fullmatch(interface) and any(found.address == own_address for found in addresses):
            return True
    return False


def original_destination(connected: socket.socket | trio.socket.SocketType) -> tuple[IPv4Address, int]:
    """Return the address and port of a connection before the host's rules redirected it. Raises OSError."""
    found = connected.getsockopt(socket.SOL_IP, _SO_ORIGINAL_DST, 16)
    port, address = struct.unpack_from("!2xH4s", found)
    return IPv4Address(address), port


def use_whole_port_range(unconnected: socket.socket | trio.socket.SocketType) -> None:
    """Keep `connect` fast beyond 14,000 connections to one address. By default, it first tries every even port."""
    with suppress(OSError):  # before Linux 6.3
        unconnected.setsockopt(socket.SOL_IP, _IP_LOCAL_PORT_RANGE, struct.pack("I", 0xFFFF << 16))


def _own_address_towards(destination: str) -> str | None:
    """Ask the routing table. Connecting a UDP socket sends nothing."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe, suppress(OSError):
        probe.connect((destination, 9))
        return str(probe.getsockname()[0])
    return None


async def _add_missing_rules() -> None:
    await run_command(["ip", "route", "replace", *_ROUTE, *_PROTOCOL])
    for selector in _ROUTING_RULES:
        if not await run_command(["ip", "rule", "list", *selector, *_PROTOCOL]):
            await run_command(["ip", "rule", "add", *selector, *_PROTOCOL])
    for rule in _MARKING_RULES:
        if not await succeeds([*_MANGLE, "-C", *rule]):
            await run_command([*_MANGLE, "-I", *rule])


async def _connect_from(source: str | None, host: str, port: int) -> trio.SocketStream:
    connection = replica_socket(socket.AF_INET)
    try:
        use_whole_port_range(connection)
        if source is not None:
            connection.setsockopt(socket.SOL_IP, socket.IP_TRANSPARENT, 1)
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_MARK, FOR_REPLICA | FROM_CLIENT_ADDRESS)
            # A port that `bind` chooses is lost to all other connections of the host.
            connection.setsockopt(socket.SOL_IP, _IP_BIND_ADDRESS_NO_PORT, 1)
            connection.bind((source, 0))
        await _establish(connection, host, port)
        return trio.SocketStream(trio.socket.from_stdlib_socket(connection))
    except BaseException:
        connection.close()
        raise


async def _establish(connection: socket.socket, host: str, port: int) -> None:
    """A server may send its reason and reset at once. The usual check would call that a failure, and lose it."""
    with suppress(BlockingIOError):
        connection.connect((host, port))
    await trio.lowlevel.wait_writable(connection)
    with suppress(BlockingIOError):
        connection.recv(1, socket.MSG_PEEK)  # raises the socket's error unless something has arrived
