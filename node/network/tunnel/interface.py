"""The tunnel's network interface, its addresses and its routes, whatever the transport.

Functions that run `ip` raise RuntimeUnavailableError.
"""

import contextlib
import json
import socket
from collections.abc import Iterable
from ipaddress import IPv4Address
from typing import Any, Final

import msgspec
import psutil

from node.network.host_commands import run_command
from node.network.tunnel.peer_planning import PeerPlan
from orca.errors import RuntimeUnavailableError

MASQUERADE_ADDRESS: Final = "169.254.79.1"
"""The interface's first address, and so the one that Docker masquerades to. Peers drop it, so containers on a host that
has lost Orca's rules cannot pose as the node."""
_GUARD_METRIC: Final = 790_000
_DEFAULT_MTU: Final = 1500
_IP_MTU: Final = 14
_IPV6_MTU: Final = 24


class Link(msgspec.Struct, frozen=True, kw_only=True):
    """An interface as `ip` reports it. `settings` are specific to its `kind`."""

    kind: str = ""
    settings: dict[str, Any] = {}
    mac: str = ""
    mtu: int = 0
    is_up: bool = False
    addresses: tuple[str, ...] = ()


class Interface:
    """The interface of the node with `port_offset`."""

    def __init__(self, port_offset: int) -> None:
        self.name = f"orca{port_offset}"
        self._guard_metric = _GUARD_METRIC + port_offset

    def exists(self) -> bool:
        """Return whether the interface exists."""
        try:
            socket.if_nametoindex(self.name)
        except OSError:
            return False
        return True

    async def read(self) -> Link | None:
        """Return the interface's configuration; None if it does not exist."""
        if not self.exists():
            return None
        (link,) = await read_json("ip", "-json", "-details", "address", "show", "dev", self.name)
        details = link.get("linkinfo", {})
        if details.get("info_kind") not in {"vxlan", "wireguard", "tun"}:
            raise RuntimeUnavailableError(f"the interface {self.name} belongs to something else; rename it")
        return Link(
            kind=details["info_kind"],
            settings=details.get("info_data", {}),
            mac=link.get("address", ""),
            mtu=link["mtu"],
            is_up="UP" in link["flags"],
            addresses=tuple(one["local"] for one in link["addr_info"] if one["family"] == "inet"),
        )

    async def bring_up(self, link: Link, address: IPv4Address, mtu: int) -> None:
        """Set the addresses and the MTU."""
        changes, wanted = [], (MASQUERADE_ADDRESS, str(address))
        if link.addresses != wanted:
            changes += [f"address del {one}/32 dev {self.name}" for one in link.addresses]
            changes += [f"address add {one}/32 dev {self.name}" for one in wanted]
        if link.mtu != mtu or not link.is_up:
            changes.append(f"link set {self.name} mtu {mtu} up")
        await run_batch("ip", changes)

    async def routed_subnets(self) -> set[str]:
        """Return the subnets that are routed through the interface."""
        return (await self._routes())[0]

    async def route(self, plan: PeerPlan, source: IPv4Address | None, *, has_gateways: bool = False) -> None:
        """Route exactly the subnets of `plan`. With `has_gateways`, each peer's address is the next hop.

        A guarded subnet also has an `unreachable` route of lower priority. Without it, packets would leave unencrypted
        by the default route when the interface disappears.
        """
        routed, guarded = await self._routes()
        wanted = {subnet: peer.address for peer in plan.peers for subnet in peer.subnets}
        guard = f"metric {self._guard_metric}"
        changes = [f"route replace unreachable {one} {guard}" for one in plan.guarded if one not in guarded]
        changes += [f"route del {one} dev {self.name}" for one in sorted(routed - wanted.keys())]
        changes += [f"route del unreachable {one} {guard}" for one in sorted(guarded.difference(plan.guarded))]
        for subnet, gateway in wanted.items():
            if subnet not in routed:
                via = f" via {gateway} onlink" if has_gateways else ""
                changes.append(f"route replace {subnet} dev {self.name} src {source}{via}")
        await run_batch("ip", changes)

    async def delete(self) -> None:
        """Delete the interface, and with it its addresses and the routes through it."""
        await run_command(["ip", "link", "delete", self.name])

    async def _routes(self) -> tuple[set[str], set[str]]:
        routes = await read_json("ip", "-4", "-json", "route", "show")
        guards = (one for one in routes if one.get("type") == "unreachable" and one.get("metric") == self._guard_metric)
        return {one["dst"] for one in routes if one.get("dev") == self.name}, {one["dst"] for one in guards}


async def read_json(*command: str) -> list[dict[str, Any]]:
    """Return the rows that an iproute2 command prints."""
    output = await run_command(list(command))
    try:
        return [row for row in json.loads(output or "[]") if row]
    except ValueError:
        raise RuntimeUnavailableError(f"`{' '.join(command)}` printed no valid JSON: {output[:200]}") from None


async def run_batch(program: str, commands: list[str]) -> None:
    """Run the `commands` of an iproute2 program in one process. A failure does not skip the rest."""
    if commands:
        await run_command([program, "-force", "-batch", "-"], "\n".join(commands) + "\n")


def tunnel_mtu(hosts: Iterable[str], overhead_bytes: int) -> int:
    """Return the largest packet that fits the routes to all `hosts`, after the IP header and `overhead_bytes`."""
    sizes = []
    for host in hosts:
        option = (socket.IPPROTO_IPV6, _IPV6_MTU) if ":" in host else (socket.IPPROTO_IP, _IP_MTU)
        with contextlib.suppress(OSError), _udp_socket(host) as probe:
            probe.connect((host, 9))  # sends nothing: the kernel only looks up the route
            sizes.append(probe.getsockopt(*option) - (40 if ":" in host else 20))
    return min(sizes, default=_DEFAULT_MTU - 40) - overhead_bytes


def is_local_address(host: str) -> bool:
    """Return whether an interface of this host has the address `host`. Behind NAT, the advertised address is not."""
    return any(one.address == host for addresses in psutil.net_if_addrs().values() for one in addresses)


def _udp_socket(host: str) -> socket.socket:
    return socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET, socket.SOCK_DGRAM)
