"""Prepare Docker's bridges for connections that leave and enter by the same one."""

import contextlib
import re
import socket
from collections.abc import Collection, Set
from pathlib import Path
from typing import Final

from node.network.host_commands import run_command, succeeds

SYSCTLS: Final = Path("/proc/sys/net/bridge")
"""Exists while the module br_netfilter is loaded."""
IPV6_ADDRESSES: Final = Path("/proc/net/if_inet6")
_GLOBAL_SCOPE: Final = "00"
_FAMILIES: Final = ("iptables", "ip6tables", "arptables")


class Bridges:
    """The bridges with replicas on this host. Packets between the ports of the `unfiltered` ones bypass iptables."""

    def __init__(self) -> None:
        self.unfiltered: frozenset[str] = frozenset()
        self._filtered: set[str] = set()
        self._has_tried_module = False

    async def prepare(self, changed: Set[str], used: Set[str]) -> None:
        """Configure the bridges that have `changed` ports. Raises RuntimeUnavailableError."""
        unfiltered = (self.unfiltered & used) - changed
        self._filtered &= used
        if changed:
            await _enable_hairpin(changed)
            unfiltered |= {one for one in changed - self._filtered if not await self._filter(one)}
            self._filtered |= changed - unfiltered
        self.unfiltered = frozenset(unfiltered)

    def bypass_reason(self, bridge: str) -> str:
        """Return why calls on the network of `bridge` can get past iptables; empty if they cannot."""
        try:
            socket.if_nametoindex(bridge)
        except OSError:
            return "the network is not a bridge, or has a custom bridge name"
        if bridge in self.unfiltered:
            return "the kernel module br_netfilter is not loaded"

        with contextlib.suppress(FileNotFoundError):  # the kernel has no IPv6
            for line in IPV6_ADDRESSES.read_text().splitlines():
                *_, scope, _, interface = line.split()
                if interface == bridge and scope == _GLOBAL_SCOPE:
                    return "the network has IPv6"
        return ""

    async def _filter(self, bridge: str) -> bool:
        """Pass a bridge's packets through iptables, which translates responses back without hiding the client."""
        if not (SYSCTLS.exists() or self._has_tried_module):
            self._has_tried_module = True
            await _load_module()
        if not SYSCTLS.exists():
            return False
        is_set = await succeeds(["ip", "link", "set", bridge, "type", "bridge", "nf_call_iptables", "1"])
        return is_set or (SYSCTLS / "bridge-nf-call-iptables").read_text().strip() == "1"


async def _load_module() -> None:
    """Docker 28 no longer does. By default the module filters all bridges, which could cut off virtual machines."""
    if await succeeds(["modprobe", "br_netfilter"]):
        for family in _FAMILIES:
            with contextlib.suppress(OSError):
                (SYSCTLS / f"bridge-nf-call-{family}").write_text("0")


async def _enable_hairpin(bridges: Collection[str]) -> None:
    """Let `bridges` return a packet to its sender: a replica that calls its own service may be chosen itself."""
    links = await run_command(["ip", "-oneline", "-details", "link", "show", "type", "veth"])
    ports = re.findall(r"^\d+: ([^@:]+).* master (\S+) .* hairpin off ", links, re.MULTILINE)
    batch = "".join(f"link set {port} type bridge_slave hairpin on\n" for port, bridge in ports if bridge in bridges)
    if batch:
        await succeeds(["ip", "-force", "-batch", "-"], batch)  # a port may have disappeared with its container
