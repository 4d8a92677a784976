"""Make the ports that Docker publishes obey this host's firewall. `firewall.mirror_rules` has the rules.

The copy of the firewall is in place before a container starts, follows each change within seconds, and stays in the
kernel while the daemon is down. If the firewall cannot be copied, the ports are closed.
"""

import hashlib
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Final, NamedTuple

import msgspec
import structlog
import trio

from node.core.state.observed_state_watch import WatchedObservedTable
from node.network.firewall.host_rules import is_native_input, list_nft
from node.network.firewall.mirror_rules import Document, closed_to_all, iptables_mirror, nft_mirror
from node.network.host_commands import run_command, succeeds
from node.network.iptables.commands import Kernel
from node.network.iptables.port_access import filter_program
from orca.errors import RuntimeUnavailableError
from orca.model.spec.service import PortSpec

_log = structlog.get_logger("orca.network")
WATCH_S: Final = 3.0
PAUSE_S: Final = 0.25
SETTLE_S: Final = 1.0
"""A firewall that reloads has no rules for a moment, so a change counts only once it has lasted this long."""


class _Mirror(NamedTuple):
    """The `chains` of the mangle table by IP version, and the commands that create the `tables` of nftables."""

    chains: dict[int, dict[str, list[str]]]
    tables: Document


class FirewallMirror:
    """`ports` returns those of this node's replicas. `owner` tells its rules from those of other nodes on the host.

    Until `knows_state`, the node is still replaying its log, and may not know all of its containers.
    """

    def __init__(
        self,
        owner: str,
        ports: Callable[[], Sequence[PortSpec]],
        knows_state: Callable[[], bool],
        observed: WatchedObservedTable,
    ) -> None:
        suffix = hashlib.sha256(owner.encode()).hexdigest()[:8]
        self._entry = f"ORCA-FW-{suffix}"
        self._table_prefix = f"orca-firewall-{suffix}-"
        self._ports = ports
        self._knows_state = knows_state
        self._observed = observed
        self._lock = trio.Lock()
        self._written: _Mirror | None = None
        self._written_ports: Sequence[PortSpec] | None = None
        self._listed: object = None
        self.failure = ""
        """Why the ports are closed to everyone; normally empty."""

    async def run(self) -> None:
        """Follow the ports and the firewall until cancelled."""
        while not self._knows_state():  # noqa: ASYNC110 - it has no event
            await trio.sleep(PAUSE_S)

        due_at = 0.0
        while not Kernel.unsupported_reason():
            seen, ports = self._observed.changes, self._ports()
            if ports != self._written_ports or (ports and trio.current_time() >= due_at):
                with suppress(RuntimeUnavailableError):  # `failure` has it
                    await self._update(ports)
                due_at = trio.current_time() + WATCH_S
            await trio.sleep(WATCH_S if self.failure else PAUSE_S)
            with trio.move_on_after(WATCH_S if ports else float("inf")):
                await self._observed.wait_change(seen)
        await trio.sleep_forever()

    async def prepare_run(self) -> None:
        """Return once the firewall applies to a container that starts now. Raises RuntimeUnavailableError."""
        ports = self._ports()
        if ports and ports != self._written_ports and not Kernel.unsupported_reason():
            await self._update(ports)

    async def uninstall(self) -> None:
        """Remove the copy."""
        with suppress(RuntimeUnavailableError):
            await self._update(())

    async def _update(self, ports: Sequence[PortSpec]) -> None:
        async with self._lock:
            try:
                await self._copy(ports)
                self.failure = ""
            except RuntimeUnavailableError as error:
                if ports and error.message != self.failure:
                    _log.error("cannot copy the host's firewall for published ports", reason=error.message)
                self.failure = error.message if ports else ""
                self._written = None
                for version in (4, 6):
                    if closed := closed_to_all(_of_version(ports, version), self._entry):
                        await self._write_chains(version, closed)
            self._written_ports = ports

    async def _copy(self, ports: Sequence[PortSpec]) -> None:
        mirror = await self._read(ports)
        if ports == self._written_ports and self._written is not None:
            if mirror == self._written and await self._list_own(mirror) == self._listed:
                return
            if mirror != self._written:
                await trio.sleep(SETTLE_S)
                mirror = await self._read(ports)

        await self._write_tables(mirror.tables)
        for version, chains in mirror.chains.items():
            try:
                await self._write_chains(version, chains)
            except RuntimeUnavailableError:
                if chains:  # otherwise there is nothing to remove either, as on a host without ip6tables
                    raise
        self._written, self._listed = mirror, await self._list_own(mirror)

    async def _read(self, ports: Sequence[PortSpec]) -> _Mirror:
        chains: dict[int, dict[str, list[str]]] = {4: {}, 6: {}}
        for version in chains:
            own = _of_version(ports, version)
            # Without ip6tables, Docker serves a port with a process of its own, whose clients pass the firewall.
            if own and (version == 4 or await succeeds(["ip6tables", "--wait", "-S", "INPUT"])):
                listing = await run_command([filter_program(version), "--wait", "-S"])
                chains[version] = iptables_mirror(listing, own, self._entry)

        inputs: dict[tuple[str, str], list[str]] = {}
        for item in await list_nft("list", "chains") if ports else ():
            chain = item.get("chain", {})
            if is_native_input(chain) and chain["type"] == "filter" and not chain["table"].startswith("orca"):
                inputs.setdefault((chain["family"], chain["table"]), []).append(chain["name"])

        tables: Document = []
        for number, (table, names) in enumerate(inputs.items()):
            content = await list_nft("--stateless", "list", "table", *table)
            if not content:
                raise RuntimeUnavailableError(f"`nft --json list table {' '.join(table)}` has failed")
            tables += nft_mirror(content, names, ports, f"{self._table_prefix}{number}")
        return _Mirror(chains, tables)

    async def _list_own(self, mirror: _Mirror) -> object:
        """Return what the kernel has of `mirror`, which a reload of the firewall may have removed."""
        rules = [await self._own_rules(version) for version, chains in mirror.chains.items() if chains]
        return rules, await self._own_tables() if mirror.tables else []

    async def _own_rules(self, version: int) -> list[str]:
        listing = await run_command([filter_program(version), "--wait", "-t", "mangle", "-S"])
        return [line for line in listing.splitlines() if self._entry in line]

    async def _own_tables(self) -> Document:
        tables = (item["table"] for item in await list_nft("list", "tables"))
        own = (table for table in tables if table["name"].startswith(self._table_prefix))
        return [{"table": {"family": table["family"], "name": table["name"]}} for table in own]

    async def _write_chains(self, version: int, chains: dict[str, list[str]]) -> None:
        """Replace the copy in one step. It comes last in PREROUTING, because its ACCEPT ends that chain."""
        present = await self._own_rules(version)
        stale = [name for line in present if line.startswith("-N ") and (name := line[3:]) not in chains]
        lines = [f":{chain} - [0:0]" for chain in (*chains, *stale)]
        lines += [f"-D{line[2:]}" for line in present if line.startswith("-A PREROUTING ")]
        lines += [f"-A {chain} {rule}" for chain, rules in chains.items() for rule in rules]
        lines += [f"-A PREROUTING -j {self._entry}"] * bool(chains)
        lines += [f"-X {chain}" for chain in stale]
        if lines:
            command = [f"{filter_program(version)}-restore", "--wait", "--noflush"]
            await run_command(command, "\n".join(["*mangle", *lines, "COMMIT", ""]))

    async def _write_tables(self, tables: Document) -> None:
        commands = [*({"delete": table} for table in await self._own_tables()), *tables]
        if commands:
            await run_command(["nft", "--json", "--file", "-"], msgspec.json.encode({"nftables": commands}).decode())


def _of_version(ports: Sequence[PortSpec], version: int) -> list[PortSpec]:
    return [port for port in ports if (":" in port.host_ip) == (version == 6)]
