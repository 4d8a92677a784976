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
_FAMILIES: Final = ("iptables", "ip6tables", "arptables")


class Bridges:
    """The bridges with replicas on this host. Packets between the ports of the `unfiltered` ones bypass iptables."""

    def __init__(self) -> None:
        self.unfiltered: frozenset[str] = frozenset()
        self._filtered: set[str] = set()

    async def prepare(self, changed: Set[str], used: Set[str]) -> None:
        """Configure the bridges that have `changed` ports. Raises RuntimeUnavailableError."""
        unfiltered = (self.unfiltered & used) - changed
        self._filtered &= used
        if changed:
            await _enable_hairpin(changed)
            unfiltered |= {one for one in changed - self._filtered if not await _filter(one)}
            self._filtered |= changed - unfiltered
        self.unfiltered = frozenset(unfiltered)


class HeldBridges:
    """The bridges whose packets must pass the host's rules, even on their way to another port of the same bridge."""

    def __init__(self) -> None:
        self._reasons: dict[str, str] = {}

    async def prepare(self, bridges: Set[str]) -> dict[str, str]:
        """Configure the new ones among `bridges`. Return those that can get past the rules, with the reason."""
        self._reasons = {bridge: reason for bridge, reason in self._reasons.items() if bridge in bridges}
        for bridge in bridges - self._reasons.keys():
            self._reasons[bridge] = await _bypass_reason(bridge)
        return {bridge: reason for bridge, reason in self._reasons.items() if reason}


def has_ipv6() -> bool:
    """Return whether the kernel has IPv6."""
    return IPV6_ADDRESSES.exists()


async def _bypass_reason(bridge: str) -> str:
    try:
        socket.if_nametoindex(bridge)
    except OSError:
        return "the network is not a bridge, or has a custom bridge name"
    if not await _filter(bridge):
        return "the kernel module br_netfilter is not loaded"
    await succeeds(["ip", "link", "set", bridge, "type", "bridge", "nf_call_ip6tables", "1"])
    return ""


async def _filter(bridge: str) -> bool:
    """Pass a bridge's packets through iptables, which translates responses back without hiding the client."""
    if not SYSCTLS.exists():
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
