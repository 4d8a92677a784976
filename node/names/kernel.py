"""Program the kernel with `ip` and `iptables`.

Chains belong to a range of addresses and are replaced whole, so repeating a step, even after a crash, is harmless.
"""

import contextlib
import os
import re
import shutil
import subprocess
from collections.abc import Collection
from ipaddress import IPv4Address, IPv4Network
from pathlib import Path
from typing import Final

import trio

from node.names.rules import Chains, Inherited, Table
from node.names.upstream import read_text
from orca.errors import RuntimeUnavailableError
from orca.model.units import WallMs

CALL_S: Final = 10.0
WORDS_MAX: Final = 300
BRIDGE_FILTER: Final = Path("/proc/sys/net/bridge/bridge-nf-call-iptables")
_RESTORE: Final = ["iptables-restore", "--wait", "--noflush"]


class Kernel:
    """The rules of this host for the range `own`, in which the node has the address `node`."""

    def __init__(self, own: IPv4Network, node: IPv4Address) -> None:
        self._node = node
        self._chains = chains = Chains(own, node)
        self._hooks = (
            ("filter", "INPUT", chains.input),
            ("filter", "DOCKER-USER", chains.forward),  # Docker keeps it ahead of its own isolation rules
            ("nat", "POSTROUTING", chains.source),
            ("nat", "PREROUTING", chains.entry),
        )

    @staticmethod
    def objection() -> str:
        """Why nothing can be done here; empty when it can."""
        if os.geteuid() != 0:
            return "the node does not run as root"
        missing = [program for program in ("ip", "iptables-restore", "iptables") if shutil.which(program) is None]
        return f"{missing[0]} is not installed" if missing else ""

    async def have_address(self) -> None:
        """Have the node's own address. Raises RuntimeUnavailableError."""
        await run_command(["ip", "address", "replace", f"{self._node}/32", "dev", "lo"])

    async def inherited(self, now_ms: WallMs) -> Inherited:
        """The state that the previous daemon left."""
        listing = ""
        for chain in (self._chains.entry, self._chains.local):
            with contextlib.suppress(RuntimeUnavailableError):  # there is no such chain yet
                listing += await run_command(_iptables("nat", "-S", chain))
        return self._chains.inherited(listing, now_ms)

    async def install(self, relay_port: int, upgraded_at_ms: WallMs) -> None:
        """Create and attach the chains; rules for local replicas are kept. Raises RuntimeUnavailableError."""
        chains = self._chains
        for table, names in (("nat", (chains.local, chains.source)), ("filter", (chains.forward, "DOCKER-USER"))):
            for chain in names:
                await _succeeds(_iptables(table, "-N", chain))
        await run_command(_RESTORE, chains.relay_rules(relay_port, upgraded_at_ms))
        for table, hook, chain in self._hooks:
            if not await _succeeds(_iptables(table, "-C", hook, "-j", chain)):
                await run_command(_iptables(table, "-I", hook, "-j", chain))

    async def is_installed(self) -> bool:
        """Whether every chain is still attached."""
        return all([await _succeeds(_iptables(table, "-C", hook, "-j", chain)) for table, hook, chain in self._hooks])

    async def forward(self, table: Table) -> None:
        """Replace the rules for local replicas. Raises RuntimeUnavailableError."""
        filters_bridges = read_text(BRIDGE_FILTER).strip() == "1"
        await run_command(_RESTORE, self._chains.local_rules(table, filters_bridges=filters_bridges))

    async def clear_local(self) -> None:
        """Remove the rules for local replicas if possible, which leaves TCP to the relay."""
        await _succeeds(_iptables("nat", "-F", self._chains.local))

    async def enable_hairpin(self, bridges: Collection[str]) -> None:
        """Let `bridges` return a packet to its sender: a replica that calls its own service may be chosen itself."""
        if not bridges:
            return
        links = await run_command(["ip", "-oneline", "-details", "link", "show", "type", "veth"])
        ports = re.findall(r"^\d+: ([^@:]+).* master (\S+) .* hairpin off ", links, re.MULTILINE)
        batch = "".join(
            f"link set {port} type bridge_slave hairpin on\n" for port, bridge in ports if bridge in bridges
        )
        if batch:
            await _succeeds(["ip", "-force", "-batch", "-"], batch)  # a port may have gone with its container

    async def forget(self) -> None:
        """Remove the chains and the node's address, if they exist."""
        for table, hook, chain in self._hooks:
            for arguments in (["-D", hook, "-j", chain], ["-F", chain], ["-X", chain]):
                await _succeeds(_iptables(table, *arguments))
        await self.clear_local()
        await _succeeds(_iptables("nat", "-X", self._chains.local))
        await _succeeds(["ip", "address", "del", f"{self._node}/32", "dev", "lo"])


def _iptables(table: str, *arguments: str) -> list[str]:
    return ["iptables", "--wait", "-t", table, *arguments]


async def _succeeds(command: list[str], text: str = "") -> bool:
    try:
        await run_command(command, text)
    except RuntimeUnavailableError:
        return False
    return True


async def run_command(command: list[str], text: str = "") -> str:
    """Run `command` with the input `text` and return its output. Raises RuntimeUnavailableError."""
    try:
        with trio.fail_after(CALL_S):
            done = await trio.run_process(
                command, stdin=text.encode(), capture_stdout=True, stderr=subprocess.STDOUT, check=False
            )
    except (OSError, trio.TooSlowError) as error:
        raise RuntimeUnavailableError(f"{command[0]} does not work: {str(error) or 'it does not end'}") from error
    if done.returncode:
        said = done.stdout.decode(errors="replace").strip()[-WORDS_MAX:]
        raise RuntimeUnavailableError(f"`{' '.join(command)}` ended with {done.returncode}: {said}")
    return done.stdout.decode(errors="replace")
