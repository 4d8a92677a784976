"""Program the kernel with `ip` and `iptables`.

Chains belong to a range of addresses and are replaced whole, so repeating a step, even after a crash, is harmless.
"""

import contextlib
import os
import shutil
import socket
from collections.abc import Callable
from ipaddress import IPv4Address, IPv4Network
from typing import Final

from node.network.bridge_setup import Bridges
from node.network.forwarding_table import Inherited, Table
from node.network.host_commands import run_command, succeeds
from node.network.iptables.listings import RuleListings
from node.network.iptables.port_bindings import PortBindings
from node.network.iptables.rules import Chains, restore_input
from node.network.iptables.verification import RulesByChain, has_rules, read_chains, stale_filters, with_checksum
from orca.errors import RuntimeUnavailableError
from orca.model.units import WallMs

_RESTORE: Final = ["iptables-restore", "--wait", "--noflush"]


class Kernel:
    """The rules of this host for the range `own`, in which the node has the address `node`.

    `tunnel` is the interface that leads to the rest of the range that `cluster` returns.
    """

    def __init__(self, own: IPv4Network, node: IPv4Address, tunnel: str, cluster: Callable[[], IPv4Network]) -> None:
        self._cluster = cluster
        self._relay_port = 0
        self._relay_rules: dict[str, RulesByChain] = {}
        self._written: dict[str, RulesByChain] = {}
        self._listings = RuleListings()
        self.bridges = Bridges()
        self._own = own
        self._node = node
        self._chains = chains = Chains(own, node, tunnel)
        self.ports = PortBindings(chains.ports)
        self._hooks = (
            ("filter", "INPUT", chains.input),
            ("filter", "DOCKER-USER", chains.forward),  # Docker keeps it ahead of its own isolation rules
            ("filter", "FORWARD", chains.forward),  # with Docker's nftables backend, nothing jumps to DOCKER-USER
            ("nat", "POSTROUTING", chains.source),
            ("nat", "PREROUTING", chains.entry),
            ("nat", "PREROUTING", chains.direct),
        )

    @staticmethod
    def unsupported_reason() -> str:
        """Return why this host cannot be programmed; empty if it can."""
        if os.geteuid() != 0:
            return "the node is not running as root"
        missing = [program for program in ("ip", "iptables-restore", "iptables") if shutil.which(program) is None]
        return f"{missing[0]} is not installed" if missing else ""

    async def add_address(self) -> None:
        """Add the node's address to the loopback interface. Raises RuntimeUnavailableError."""
        await run_command(["ip", "address", "replace", f"{self._node}/32", "dev", "lo"])

    async def inherited(self, now_ms: WallMs) -> Inherited:
        """Return the state that the previous daemon left."""
        listing = ""
        for chain in (self._chains.entry, self._chains.local, self._chains.direct):
            with contextlib.suppress(RuntimeUnavailableError):  # there is no such chain yet
                listing += await run_command(_iptables("nat", "-S", chain))
        return self._chains.inherited(listing, now_ms)

    async def install(self, relay_port: int, upgraded_at_ms: WallMs) -> None:
        """Create and attach the chains; rules for replicas are kept. Raises RuntimeUnavailableError."""
        chains, self._relay_port = self._chains, relay_port
        self._relay_rules = chains.relay_rules(relay_port, upgraded_at_ms)
        self._written = {}
        self.ports.forget()
        nat = (chains.local, chains.source, chains.direct)
        for table, names in (("nat", nat), ("filter", (chains.forward, chains.sealed, chains.calls, "DOCKER-USER"))):
            for chain in names:
                await succeeds(_iptables(table, "-N", chain))
        await run_command(_RESTORE, restore_input(self._relay_rules))
        with contextlib.suppress(RuntimeUnavailableError):  # everything else works on a kernel without xt_hashlimit
            await run_command(_RESTORE, restore_input({"filter": chains.call_rules()}))
            self._relay_rules["filter"] = {**self._relay_rules["filter"], **chains.call_rules()}
        for table, hook, chain in self._hooks:
            if not await succeeds(_iptables(table, "-C", hook, "-j", chain)):
                await run_command(_iptables(table, "-A" if hook == "FORWARD" else "-I", hook, "-j", chain))

    async def precede_docker(self) -> None:
        """Keep Docker from masquerading clients and dropping tunnel traffic. Raises RuntimeUnavailableError."""
        chains = self._chains
        # Any write makes the node write its nftables tables again, since it could have been a reload.
        first_rule = await self._listings.read(_iptables("nat", "-S", "POSTROUTING", "1"))
        if first_rule.split()[-2:] != ["-j", chains.source]:
            await run_command(_RESTORE, chains.priority_rules())

        # On a kernel without the raw table, Docker has no rules there either.
        if not await self._listings.succeeds(_iptables("raw", "-C", "PREROUTING", "-j", chains.raw)):
            await succeeds(_RESTORE, chains.raw_rules())
            await succeeds(_iptables("raw", "-I", "PREROUTING", "-j", chains.raw))

    async def remove_stale_filters(self) -> None:
        """Delete Docker's rules that let only a bridge that is gone reach an address.

        Saved rules bring them back, and Docker has forgotten them. A replica that gets the address on a new bridge
        would never hear from its neighbours.
        """
        for program in ("iptables", "ip6tables"):
            raw = [program, "--wait", "-t", "raw"]
            with contextlib.suppress(RuntimeUnavailableError):  # without that table, there are no such rules
                listing = await run_command([*raw, "-S", "PREROUTING"])
                bridges = {name for _, name in socket.if_nameindex()}
                for rule in stale_filters(listing, bridges):
                    await succeeds([*raw, "-D", "PREROUTING", *rule.split()])

    async def is_intact(self) -> bool:
        """Return whether every chain is attached, and has the rules last written. Raises RuntimeUnavailableError."""
        found = {table: read_chains(await self._listings.read(_iptables(table, "-S"))) for table in ("filter", "nat")}
        if not all(f"-j {chain}" in found[table].get(hook, ()) for table, hook, chain in self._hooks):
            return False
        return all(has_rules(found[table], chains, self._chains.checksum) for table, chains in self._written.items())

    async def forward(self, table: Table) -> None:
        """Replace the rules for replicas. Raises RuntimeUnavailableError."""
        async with self.ports.binding(table.reusable) as bound:
            rules = self._chains.table_rules(table, self._relay_port, unfiltered=self.bridges.unfiltered, bound=bound)
            # The relay's rules are written again too. The new checksum would hide that a reload has replaced them.
            for name, chains in rules.items():
                rules[name] = with_checksum({**chains, **self._relay_rules[name]}, self._chains.checksum)
            await run_command(_RESTORE, restore_input(rules))
            self._written = rules

    async def clear_local(self) -> bool:
        """Remove the rules for replicas, which leaves TCP to the relay. Return whether that succeeded."""
        return all([await succeeds(_iptables("nat", "-F", one)) for one in (self._chains.local, self._chains.direct)])

    async def add_route(self, namespace: str) -> None:
        """Route cluster addresses to this host in a container. Newer engines give internal networks no gateway."""
        routes = "".join(
            f"route replace {one} via {self._node} dev eth0 onlink\n" for one in (self._own, self._cluster())
        )
        await succeeds(["nsenter", f"--net={namespace}", "ip", "-batch", "-"], routes)  # the container may have exited

    async def uninstall(self) -> None:
        """Remove the chains and the node's address, if they exist."""
        for table, hook, chain in (*self._hooks, ("raw", "PREROUTING", self._chains.raw)):
            for arguments in (["-D", hook, "-j", chain], ["-F", chain], ["-X", chain]):
                await succeeds(_iptables(table, *arguments))
        chains = self._chains
        inner = [("nat", chains.local), ("filter", chains.sealed), ("filter", chains.calls)]
        inner += [(table, chains.checksum) for table in ("nat", "filter")]
        for table, chain in inner:
            await succeeds(_iptables(table, "-F", chain))
            await succeeds(_iptables(table, "-X", chain))
        await self.ports.uninstall()
        await succeeds(["ip", "address", "del", f"{self._node}/32", "dev", "lo"])


def _iptables(table: str, *arguments: str) -> list[str]:
    return ["iptables", "--wait", "-t", table, *arguments]
