"""Redirect port 53 of the node's address to the DNS server's sockets.

A socket on port 53 of one address would keep the ingress, or a program such as dnsmasq, from binding it on all.
"""

from ipaddress import IPv4Address
from typing import Final

from node.network.dns.sockets import PORT
from node.network.host_commands import run_command, succeeds
from node.network.iptables.listings import RuleListings

_IPTABLES: Final = ("iptables", "--wait", "-t", "nat")


class PortRedirect:
    """The iptables chain for the node's `address`."""

    def __init__(self, address: str) -> None:
        self._address = address
        self._chain = f"ORCA-DNS-{int(IPv4Address(address)):08X}"
        self._hook = ("PREROUTING", "-d", address, "-j", self._chain)
        self._listings = RuleListings()

    async def install(self) -> None:
        """Write and attach the chain. Raises RuntimeUnavailableError."""
        rules = [
            f"-A {self._chain} -p {protocol} --dport 53 -j DNAT --to-destination {self._address}:{PORT}"
            for protocol in ("udp", "tcp")
        ]
        text = "\n".join(("*nat", f":{self._chain} - [0:0]", *rules, "COMMIT\n"))
        await run_command(["iptables-restore", "--wait", "--noflush"], text)
        if not await self.is_installed():
            await run_command([*_IPTABLES, "-I", *self._hook])

    async def is_installed(self) -> bool:
        """Return whether the chain is attached."""
        return await self._listings.succeeds([*_IPTABLES, "-C", *self._hook])

    async def uninstall(self) -> None:
        """Remove the chain, if it exists."""
        for arguments in (("-D", *self._hook), ("-F", self._chain), ("-X", self._chain)):
            await succeeds([*_IPTABLES, *arguments])
