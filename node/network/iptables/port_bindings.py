"""Bind the addresses that Docker reuses to the bridge ports of their replicas.

A replica may exit while the daemon is down, and a container that someone else starts then gets its address. The port is
new for each run of a container, so a packet that Orca's rules or its proxy have marked reaches that run or nothing.
Other traffic is left alone. iptables cannot do this: it does not know the port of a routed packet.
"""

import re
import socket
from collections.abc import AsyncIterator, Collection, Sequence
from contextlib import asynccontextmanager
from typing import Final

from node.network.host_commands import run_command, succeeds
from node.network.iptables.rules import BOUND
from node.runtime.network_attachment_types import Attachment
from orca.errors import RuntimeUnavailableError

_EBTABLES: Final = ("ebtables-nft", "-t", "nat")
"""It comes with iptables, and works beside either backend of that."""
_IPV4: Final = "0x0800"
"""The name would need /etc/ethertypes."""


class PortBindings:
    """The ebtables `chain`. `failure` says why the current addresses are not bound."""

    def __init__(self, chain: str) -> None:
        self._chain = chain
        self._ports: dict[Attachment, str] = {}
        self._written: dict[str, str] | None = None
        self.failure = ""

    def forget(self) -> None:
        """Write the chain again at the next change: a firewall reload may have removed it."""
        self._written = None

    @asynccontextmanager
    async def binding(self, attachments: Sequence[Attachment]) -> AsyncIterator[Collection[str]]:
        """Yield the addresses that are bound. The former ones stay bound until the caller has withdrawn them."""
        self.failure = ""
        self._ports = {one: port for one in attachments if (port := self._ports.get(one) or await self._port_of(one))}
        wanted = {one.address: port for one, port in self._ports.items()}
        is_bound = await self._write((self._written or {}) | wanted)
        yield wanted.keys() if is_bound else ()
        await self._write(wanted)

    async def uninstall(self) -> None:
        """Remove the chain, if it exists."""
        for arguments in (("-D", "POSTROUTING", "-j"), ("-F",), ("-X",)):
            await succeeds([*_EBTABLES, *arguments, self._chain])

    async def _write(self, ports: dict[str, str]) -> bool:
        if ports == self._written:
            return True
        if not ports:
            await succeeds([*_EBTABLES, "-F", self._chain])  # most hosts never have the chain
            self._written = ports
            return True
        rules = (
            f"-A {self._chain} -p {_IPV4} --ip-dst {address} --mark {BOUND} ! -o {port} -j DROP\n"
            for address, port in sorted(ports.items())
        )
        try:
            await run_command(["ebtables-nft-restore", "--noflush"], f"*nat\n:{self._chain} RETURN\n{''.join(rules)}")
            if not self._written and self._chain not in await run_command([*_EBTABLES, "-L", "POSTROUTING"]):
                await run_command([*_EBTABLES, "-I", "POSTROUTING", "-j", self._chain])
        except RuntimeUnavailableError as error:
            self.failure = error.message
            return False
        self._written = ports
        return True

    async def _port_of(self, attachment: Attachment) -> str:
        """Return the host's end of the container's link; empty if it has none, as with macvlan, or has exited."""
        try:
            socket.if_nametoindex(attachment.bridge)
            listing = await run_command(
                ["nsenter", f"--net={attachment.namespace}", "ip", "address", "show", "to", attachment.address]
            )
            peer = re.match(r"\d+: \S+@if(\d+):", listing)
            return "" if peer is None else socket.if_indextoname(int(peer[1]))
        except RuntimeUnavailableError as error:
            self.failure = error.message
        except OSError:
            pass
        return ""
