"""Run DNS in the daemon, and keep the fallback server ready to replace it."""

import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterator
from functools import partial
from importlib import import_module
from pathlib import Path
from typing import TYPE_CHECKING, Final

import structlog
import trio

from node.core.clock.polling import sleep_until_poll
from node.core.state.observed_state_watch import WatchedObservedTable
from node.network.dns.fallback_launcher import FallbackLauncher
from node.network.dns.forwarder import BEHIND_STUB, RESOLV_CONF, domains_in, reachable, read_text, servers_in
from node.network.dns.names import most_dots, search_domain
from node.network.dns.port_redirect import PortRedirect
from node.network.dns.snapshot import DnsSnapshot
from node.network.dns.snapshot_builder import SnapshotBuilder
from node.network.dns.snapshot_file import FILE_NAME, load_snapshot, save_snapshot
from node.network.dns.sockets import DnsSockets, acquire_sockets
from node.runtime.interface import DnsConfig
from orca.errors import RuntimeUnavailableError
from orca.model.spec.service import ServiceSpec

if TYPE_CHECKING:
    from node.network.dns.server import DnsServer

_log = structlog.get_logger("orca.names")
DOMAINS_MAX: Final = 6
SERVERS_MAX: Final = 3
"""The limits that every libc resolver supports."""
CALLER_WAIT_S: Final = 2.0
"""A container may send queries before the engine has reported its address."""
SAVE_INTERVAL_S: Final = 0.1
SAVE_INTERVAL_S_MAX: Final = 0.5
SAVE_PER_REPLICA_S: Final = 0.02
"""A larger snapshot is saved less often. The daemon itself always answers from the current state."""
VERIFY_S: Final = 10.0
"""Interval between checks that the fallback server is ready and that a firewall reload has not removed the redirect."""


class DnsService:
    """DNS at the node's `address`. For `lacks_rules_for`, see `DnsServer`."""

    def __init__(
        self,
        address: str,
        data_path: Path,
        builder: SnapshotBuilder,
        observed: WatchedObservedTable,
        lacks_rules_for: Callable[[Collection[str]], bool],
    ) -> None:
        self._lacks_rules_for = lacks_rules_for
        self.address = address
        self._path = data_path.absolute() / FILE_NAME
        self._builder = builder
        self._observed = observed
        self._redirect = PortRedirect(address)
        self._fallback = FallbackLauncher(self._path)
        self._inherited: DnsSnapshot | None = None
        self._saved: DnsSnapshot | None = None
        self._failures: dict[str, str] = {}

    def settings(self, spec: ServiceSpec) -> DnsConfig:
        """Return the DNS settings of a new container of `spec`."""
        text = read_text(RESOLV_CONF)
        behind = reachable(servers_in(text)) or reachable(servers_in(read_text(BEHIND_STUB)))
        own_domains = tuple(search_domain(spec.project, network) for network in spec.networks)
        return DnsConfig(
            servers=(self.address, *behind)[:SERVERS_MAX],
            domains=(*own_domains, *domains_in(text))[:DOMAINS_MAX],
            dots_max=most_dots(spec, self._builder.current().services),
        )

    @contextlib.asynccontextmanager
    async def listening(self) -> AsyncIterator[Callable[[], Awaitable[None]]]:
        """Take the sockets, and yield the function to run once the service addresses are known.

        Until then the previous daemon's snapshot is served, and afterwards the fallback server takes over. Raises
        RuntimeUnavailableError or OSError, perhaps in a group.
        """
        await trio.to_thread.run_sync(import_module, "node.network.dns.server")  # the import takes 150 ms
        from node.network.dns.server import DnsServer

        self._inherited = await trio.to_thread.run_sync(load_snapshot, self._path)
        sockets = await acquire_sockets(self.address)
        server = DnsServer(
            sockets, lambda: self._inherited or self._builder.current(), CALLER_WAIT_S, self._lacks_rules_for
        )
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(sockets.refuse_handovers)
                nursery.start_soon(self._fallback.send_heartbeats)
                if self._inherited is not None:
                    nursery.start_soon(server.serve)
                    await self._arm_fallback(sockets)
                await self._redirect.install()
                yield partial(self._run, sockets, server)
                nursery.cancel_scope.cancel()
        finally:
            sockets.close()
            self._fallback.release()

    async def uninstall(self) -> None:
        """Leave nothing behind when the daemon stops: no container needs DNS."""
        self._fallback.dismiss()
        self._saved = None
        with contextlib.suppress(OSError):
            await trio.Path(self._path).unlink()
        await self._redirect.uninstall()

    async def _run(self, sockets: DnsSockets, server: DnsServer) -> None:
        async with trio.open_nursery() as nursery:
            if self._inherited is None:
                nursery.start_soon(server.serve)
            else:
                self._builder.inherit(self._inherited)
                self._inherited = None
            nursery.start_soon(self._keep_redirect)
            while True:
                seen = self._observed.changes
                await self._prepare_fallback(sockets)
                replicas = sum(len(one.replicas) for one in (self._saved or DnsSnapshot()).services)
                await trio.sleep(min(max(SAVE_INTERVAL_S, replicas * SAVE_PER_REPLICA_S), SAVE_INTERVAL_S_MAX))
                with trio.move_on_after(VERIFY_S):
                    await self._observed.wait_change(seen)

    async def _prepare_fallback(self, sockets: DnsSockets) -> None:
        snapshot = self._builder.current()
        if snapshot is not self._saved:
            with self._reporting("save the DNS snapshot"):
                await trio.to_thread.run_sync(save_snapshot, self._path, snapshot)
                self._saved = snapshot
        if snapshot.containers:
            await self._arm_fallback(sockets)
        else:
            self._fallback.dismiss()

    async def _arm_fallback(self, sockets: DnsSockets) -> None:
        with self._reporting("start the fallback DNS server"):
            await self._fallback.arm(sockets)

    async def _keep_redirect(self) -> None:
        while True:
            await sleep_until_poll(VERIFY_S)
            if not await self._redirect.is_installed():
                with self._reporting("redirect port 53 to the DNS server"):
                    await self._redirect.install()

    @contextlib.contextmanager
    def _reporting(self, action: str) -> Iterator[None]:
        """Log a failure that is retried, unless it is the same as last time."""
        try:
            yield
        except (OSError, RuntimeUnavailableError) as error:
            if self._failures.get(action) != str(error):
                _log.warning(f"cannot {action}; retrying", reason=str(error))
            self._failures[action] = str(error)
        else:
            self._failures.pop(action, None)
