"""Put Docker's firewall rules back after a reload of the host's firewall, without restarting a container.

Without them, containers reach nothing outside their host, networks are not isolated, and no network can be created.
Docker rewrites them only when it restarts. `iptables_sync` restores Orca's own rules.
"""

import re
import socket
from collections.abc import Awaitable, Callable, Collection
from contextlib import suppress
from pathlib import Path
from typing import Final

import structlog
import trio

from node.core.clock.polling import next_poll_at
from node.core.state.observed_state_watch import WatchedObservedTable
from node.network.host_commands import run_command
from node.network.iptables.engine_rules import (
    EngineRules,
    on_interfaces,
    read_engine_rules,
    restore_input,
    unserved_bridges,
    was_flushed,
)
from node.network.iptables.listings import RuleListings
from node.runtime.network_attachment_types import PublishedPort
from orca.errors import RuntimeUnavailableError

_log = structlog.get_logger("orca.network")
VERIFY_S: Final = 10.0
RETRY_S: Final = 2.0
PAUSE_S: Final = 0.25
"""Minimum time between two copies of the rules while containers come and go."""
ENGINE_CONFIG: Final = Path("/etc/docker/daemon.json")
_IPV4: Final = "iptables"
_IPV6: Final = "ip6tables"


class EngineFirewall:
    """Keeps a copy of Docker's rules, and restores it. `problem` describes what could not be restored.

    `users` returns the bridges and the containers of this node, or None while it does not program the network.
    """

    def __init__(
        self,
        observed: WatchedObservedTable,
        users: Callable[[], tuple[frozenset[str], frozenset[str]] | None],
        published_ports: Callable[[], Awaitable[Collection[PublishedPort]]],
        uses_nftables: Callable[[], Awaitable[bool]],
    ) -> None:
        self._observed = observed
        self._users = users
        self._published_ports = published_ports
        self._uses_nftables = uses_nftables
        self._saved = {_IPV4: EngineRules(), _IPV6: EngineRules()}
        self._listings = RuleListings()
        self.problem = ""

    async def run(self) -> None:
        """Check the rules regularly, and whenever Docker has changed them for this node, until cancelled."""
        checked, due_at = None, 0.0
        while True:
            seen, users = self._observed.changes, self._users()
            if users != checked or trio.current_time() >= due_at:
                problem = "" if users is None else await self._check(users[0])
                if problem and problem != self.problem:
                    _log.error("cannot restore Docker's firewall rules", reason=problem)
                is_new_problem, self.problem = problem != self.problem and bool(problem), problem
                checked = users
                due_at = trio.current_time() + RETRY_S if is_new_problem else next_poll_at(VERIFY_S)
            await trio.sleep(PAUSE_S)
            with trio.move_on_at(due_at):
                await self._observed.wait_change(seen)

    async def _check(self, bridges: Collection[str]) -> str:
        interfaces = {name for _, name in socket.if_nameindex()}
        try:
            current = await self._keep(_IPV4, interfaces)
            await self._keep(_IPV6, interfaces)
        except RuntimeUnavailableError as error:
            return f"a firewall reload removed Docker's rules, and they cannot be restored: {error.message}"
        if current is None:
            return ""
        unserved = unserved_bridges(current, interfaces.intersection(bridges))
        if unserved and await self._uses_nftables():
            listing = await _output(["nft", "list", "chains"])
            unserved = [bridge for bridge in unserved if listing is not None and bridge not in listing]
        if not unserved or await trio.to_thread.run_sync(_are_rules_disabled):
            return ""
        return f"Docker's firewall rules are missing for {', '.join(unserved)}, as after a reload of the firewall"

    async def _keep(self, program: str, interfaces: Collection[str]) -> EngineRules | None:
        """Restore or copy the rules of one address family, and return them; None if they cannot be listed."""
        try:
            listing = await self._listings.read([f"{program}-save"])
        except RuntimeUnavailableError:
            return None
        current, saved = read_engine_rules(listing), on_interfaces(self._saved[program], interfaces)
        if was_flushed(saved, current) and not await self._uses_nftables():
            published = await self._published_ports()
            # Listed again, because an engine that was starting has written its rules by the time that it responds.
            current = read_engine_rules(await run_command([f"{program}-save"]))
            if was_flushed(saved, current):
                commands = restore_input(saved, current, published)
                await run_command([f"{program}-restore", "--wait", "--noflush"], commands)
                _log.warning("restored Docker's firewall rules after a reload of the firewall", program=program)
                return saved  # the next check takes a new copy; this one could miss a second reload
        self._saved[program] = current
        return current


async def _output(command: list[str]) -> str | None:
    with suppress(RuntimeUnavailableError):
        return await run_command(command)
    return None


def _are_rules_disabled() -> bool:
    """Return whether the administrator has told Docker to write no rules. Blocks."""
    with suppress(OSError):
        return re.search(rb'"iptables"\s*:\s*false', ENGINE_CONFIG.read_bytes()) is not None
    return False
