"""The VXLAN transport. Forwarding and neighbour entries are static, so nothing is learned or flooded."""

from ipaddress import IPv4Address
from typing import Final

from consensus.state.records.nodes import TunnelEndpoint
from node.network.host_commands import run_command
from node.network.tunnel.interface import Interface, Link, is_local_address, read_json, run_batch
from node.network.tunnel.peer_planning import PeerPlan
from node.network.tunnel.vxlan_firewall import VxlanFirewall

NETWORK_ID: Final = 79


class Vxlan:
    """Runs `interface` as the endpoint `own` with the tunnel `address`. Methods raise RuntimeUnavailableError."""

    OVERHEAD_BYTES: Final = 30
    """UDP, VXLAN and Ethernet."""

    def __init__(
        self, interface: Interface, own: TunnelEndpoint, address: IPv4Address, firewall: VxlanFirewall
    ) -> None:
        self._name = interface.name
        self._own = own
        self._mac = _mac_of(address)
        self._firewall = firewall

    def can_adopt(self, link: Link) -> bool:
        """Return whether the existing interface can be kept."""
        source = link.settings.get("local") or link.settings.get("local6")
        is_same = (link.kind, link.mac, link.settings.get("port")) == ("vxlan", self._mac, self._own.port)
        return is_same and source == self._source()

    async def create(self) -> None:
        """Create the interface. Its port opens only when it is brought up."""
        source = self._source() or ("::" if ":" in self._own.host else "0.0.0.0")  # noqa: S104 - any source address
        settings = f"id {NETWORK_ID} dstport {self._own.port} local {source} nolearning"
        await run_command(["ip", "link", "add", self._name, "address", self._mac, "type", "vxlan", *settings.split()])

    async def configure(self, plan: PeerPlan) -> None:
        """Admit exactly the peers of `plan`."""
        await self._firewall.admit(self._own, self._source(), plan)
        peers, device = plan.peers, f"dev {self._name}"
        rows = await read_json("bridge", "-json", "fdb", "show", "dev", self._name)
        present = {row["mac"]: (row["dst"], row.get("port", self._own.port)) for row in rows if "dst" in row}
        wanted = {_mac_of(peer.address): (peer.endpoint.host, peer.endpoint.port) for peer in peers}
        changes = [f"fdb del {mac} {device}" for mac in present if mac not in wanted]
        for mac, (host, port) in wanted.items():
            if present.get(mac) != (host, port):
                changes.append(f"fdb replace {mac} {device} dst {host} port {port}")
        await run_batch("bridge", changes)
        rows = await read_json("ip", "-4", "-json", "neighbour", "show", "dev", self._name, "nud", "permanent")
        known, addresses = {IPv4Address(row["dst"]) for row in rows}, {peer.address for peer in peers}
        changes = [f"neighbour del {one} {device}" for one in sorted(known - addresses)]
        changes += [f"neighbour replace {one} lladdr {_mac_of(one)} {device}" for one in sorted(addresses - known)]
        await run_batch("ip", changes)

    def _source(self) -> str | None:
        """Peers accept only the advertised address, which the routes of a multihomed host might not choose."""
        return self._own.host if is_local_address(self._own.host) else None


def _mac_of(address: IPv4Address) -> str:
    return f"02:4f:{address.packed.hex(':')}"
