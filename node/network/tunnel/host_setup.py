"""Make this host's end of the tunnel match a plan, changing only what differs."""

import os
import shutil
from ipaddress import IPv4Address, ip_address
from pathlib import Path
from typing import Final

import trio

from consensus.state.records.nodes import TunnelEndpoint
from node.network.tunnel.interface import Interface, Link, tunnel_mtu
from node.network.tunnel.peer_planning import Obstacle, PeerPlan
from node.network.tunnel.vxlan import Vxlan
from node.network.tunnel.vxlan_firewall import VxlanFirewall
from node.network.tunnel.wireguard import WireGuard, load_private_key, public_key, wait_for_exit
from orca.config import NodeConfig
from orca.errors import RuntimeUnavailableError
from orca.model.monitoring.doctor import PathKind
from orca.model.nodes.facts import Transport

KEY_FILE: Final = "tunnel.key"
_KINDS: Final = {"wireguard": PathKind.WIREGUARD, "tun": PathKind.WIREGUARD_GO, "vxlan": PathKind.VXLAN}
_PACKAGES: Final = {
    Transport.WIREGUARD: {"ip": "iproute2", "wg": "wireguard-tools"},
    Transport.VXLAN: {"ip": "iproute2", "bridge": "iproute2", "iptables": "iptables", "iptables-restore": "iptables"},
}


class TunnelDevice:
    """The interface with its key, peers, routes and rules. Methods raise RuntimeUnavailableError and OSError."""

    def __init__(self, config: NodeConfig, data_path: Path) -> None:
        self._config = config
        self.interface = Interface(config.port_offset)
        self._firewall = VxlanFirewall(config.port_offset)
        self._key_path = data_path / KEY_FILE
        self._private_key = ""
        self._transport: WireGuard | Vxlan | None = None
        self.kind = PathKind.RELAY
        self.mtu = 0
        """0 until the interface is set up."""

    def is_owned(self) -> bool:
        """Return whether this node has set anything up. If not, an interface of that name is another node's."""
        return os.geteuid() == 0 and self._key_path.exists()

    def missing_requirement(self) -> Obstacle | None:
        """Return why this host cannot have a tunnel, if that is known without trying."""
        if os.geteuid() != 0:
            return Obstacle("the node is not running as root", "run it as root")
        for program, package in _PACKAGES[self._config.network.transport].items():
            if shutil.which(program) is None:
                return Obstacle(f"`{program}` is not installed", f"install {package}")
        return None

    async def endpoint(self) -> TunnelEndpoint:
        """Return what peers must know. The key is created for either transport, since it also marks ownership."""
        self._private_key = self._private_key or await trio.to_thread.run_sync(load_private_key, self._key_path)
        network = self._config.network
        return TunnelEndpoint(
            transport=network.transport,
            host=str(ip_address(self._config.gossip.advertise)),
            port=network.port + self._config.port_offset,
            public_key=public_key(self._private_key) if network.transport is Transport.WIREGUARD else "",
        )

    async def apply(self, own: TunnelEndpoint, address: IPv4Address, plan: PeerPlan, hosts: list[str]) -> None:
        """Set up, adopt or repair everything. The MTU fits the routes to `hosts`."""
        is_vxlan = own.transport is Transport.VXLAN
        transport = self._transport = self._transport or (
            Vxlan(self.interface, own, address, self._firewall)
            if is_vxlan
            else WireGuard(self.interface, own, self._private_key)
        )
        link = await self.interface.read()
        if link is None or not transport.can_adopt(link):
            await self._delete(link)
            await transport.create()
            link = await self.interface.read()
        if link is None:
            raise RuntimeUnavailableError(f"the interface {self.interface.name} disappeared after it was created")
        await transport.configure(plan)
        mtu = tunnel_mtu(hosts, transport.OVERHEAD_BYTES)
        await self.interface.bring_up(link, address, mtu)
        await self.interface.route(plan, address, has_gateways=is_vxlan)
        self.kind, self.mtu = _KINDS[link.kind], mtu

    async def remove(self) -> None:
        """Remove everything that this node has set up, including its key."""
        if self.is_owned():
            await self._delete(await self.interface.read())
            await self.interface.route(PeerPlan(), None)
            await self._firewall.remove()
            self._key_path.unlink()
        self._private_key, self._transport, self.mtu = "", None, 0

    async def _delete(self, link: Link | None) -> None:
        if link is None:
            return
        await self.interface.delete()
        if link.kind == "tun":
            await wait_for_exit(self.interface)
        elif link.kind == "vxlan":
            await self._firewall.remove()
