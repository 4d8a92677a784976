"""Keep the kernel's forwarding rules in sync with the replicas of the cluster."""

import contextlib
from collections.abc import Awaitable, Callable, Collection
from functools import partial
from typing import Final

import structlog
import trio
from msgspec.structs import replace

from node.core.clock.polling import next_poll_at
from node.core.state.observed_state_watch import WatchedObservedTable
from node.core.tasks.callback_hooks import Hook
from node.network.cached_address_redirects import redirect
from node.network.connection_reset import reset_connections
from node.network.conntrack import Flow, delete_flows, list_flows
from node.network.container_lookup_interface import LocalContainers
from node.network.forwarding_table import Container, Table
from node.network.iptables.commands import Kernel
from node.network.replica_addresses import routed_address
from node.network.service_directory import Attachments, Directory
from node.network.subnet_plan import mapped_range
from node.network.tunnel.controller import Tunnels
from orca.errors import RuntimeUnavailableError
from orca.model.ids import AllocationId, ProjectName
from orca.timing.clock_rng_ids import Clock

_log = structlog.get_logger("orca.names")
ADOPTION_S: Final = 10.0
"""The previous daemon's rules stay until its containers are adopted, but no longer than this."""
BATCH_S: Final = 0.02
"""Changes come in bursts: a replica runs, is ready, and replaces another within this time."""
PAUSE_PER_BACKEND_S: Final = 0.01
PAUSE_S_MAX: Final = 0.3
"""Every write replaces all rules, so a larger table is written less often. Drains and `catch_up` do not wait."""
BUSY_SHARE_MAX: Final = 0.2
"""The share of the time that may go into recomputing the table during a large deploy."""
VERIFY_S: Final = 4.0
"""Interval between checks that a firewall reload has not changed the rules."""
RETRY_S: Final = 2.0
DRAIN_POLL_S: Final = 0.2


class Forwarding:
    """Writes the table of `directory` to `kernel` whenever it changes.

    `addresses_changed` is called when containers that are already running may have got a cluster address.
    `save_leases` stores the mapped addresses, or raises OSError. `uses_nftables` queries Docker's firewall backend.
    """

    def __init__(  # noqa: PLR0913 - injected dependencies
        self,
        directory: Directory,
        neighbours: LocalContainers,
        kernel: Kernel,
        tunnels: Tunnels,
        beliefs: WatchedObservedTable,
        clock: Clock,
        *,
        save_leases: Callable[[], Awaitable[None]],
        uses_nftables: Callable[[], Awaitable[bool]],
    ) -> None:
        self._save_leases = save_leases
        self._uses_nftables = uses_nftables
        self._can_cross_bridges = True
        self._directory = directory
        self._neighbours = neighbours
        self._kernel = kernel
        self._observed = beliefs
        self._clock = clock
        self._written: Table | None = None
        self._published: Table | None = None
        self._writing = trio.Lock()
        self._relay_port = 0
        self._failure = ""
        self._tunnels = tunnels
        self._is_adopted = trio.Event()
        self._is_installed = False
        self._table_s = 0.0
        self.addresses_changed = Hook[[]]()

    @property
    def failure(self) -> str:
        """The reason why the rules cannot be written; empty if the last attempt succeeded."""
        return self._failure

    def cluster_address(self, allocation: AllocationId) -> str:
        """Return the address at which other hosts reach a running container; empty until the rules let them."""
        if self._published is None or not self._published.subnets:
            return ""
        attachments = self._neighbours.attachments().get(allocation)
        if not attachments:
            return ""
        mapped = (one.cluster for one in self._published.mappings if one.allocation == allocation)
        return routed_address(self._published.subnets, Container(allocation, attachments)) or next(mapped, "")

    def lacks_rules_for(self, addresses: Collection[str]) -> bool:
        """Return whether the container with `addresses` is on several networks, and its rules are still to be written.

        Until then, the relay would take its calls, and the servers would not see its address.
        """
        if len(addresses) < 2 or self._published is None or self._failure:
            return False
        return not any(client.attachments[0].address in addresses for client in self._published.multihomed)

    async def catch_up(self) -> None:
        """Return once no rule is older than this call. Raises RuntimeUnavailableError."""
        await self._is_adopted.wait()
        if not (await self._update() or await self._kernel.clear_local()):
            raise RuntimeUnavailableError(f"cannot remove stopped replicas from iptables: {self._failure}")

    async def prepare_start(self, project: ProjectName) -> None:
        """Write the rules for a new network before its first container sends anything.

        Raises RuntimeUnavailableError if `project` is a preview that would start without those that seal it.
        """
        if self._directory.is_sealed(project):
            if self._is_installed:
                await self._is_adopted.wait()
            if not (self._is_installed and await self._update()):
                reason = self._failure or "that takes root and iptables"
                raise RuntimeUnavailableError(f"cannot keep a preview from connecting to its host: {reason}")
        if not (self._is_installed and self._tunnels.reachable):
            return
        with trio.move_on_after(ADOPTION_S):
            await self._is_adopted.wait()
        if self._published is None or not self.bridges().keys() <= self._published.bridges:
            await self._update()

    async def install(self, relay_port: int) -> None:
        """Take over from the previous daemon without interrupting traffic. Raises RuntimeUnavailableError."""
        self._relay_port, self._written = relay_port, None
        self._directory.inherit(await self._kernel.inherited(self._clock.wall()))
        await self._kernel.install(relay_port, self._directory.upgraded_at_ms)
        self._is_installed = True

    async def run(self) -> None:
        """Update the rules until cancelled."""
        with trio.move_on_after(ADOPTION_S):
            await self._tunnels.adopted.wait()
            while self._directory.is_adopting():
                await self._observed.wait_change(self._observed.changes)
        self._is_adopted.set()
        verify_at = next_poll_at(VERIFY_S)
        while True:
            seen, before = self._observed.changes, self._published
            is_due = trio.current_time() >= verify_at
            if not await self._update(verify=is_due):
                await trio.sleep(RETRY_S)
                continue
            if is_due:
                verify_at = next_poll_at(VERIFY_S)
            written = 0 if self._published is None or self._published is before else len(self._published.backends)
            await trio.sleep(max(min(written * PAUSE_PER_BACKEND_S, PAUSE_S_MAX), self._table_s / BUSY_SHARE_MAX))
            with trio.move_on_at(verify_at):
                await self._observed.wait_change(seen)
            await trio.sleep(BATCH_S)

    async def drain(self, allocation: AllocationId, timeout_s: float) -> None:
        """Send no new connection to a stopping replica, then give its open ones up to `timeout_s`."""
        deadline = trio.current_time() + timeout_s
        addresses = {self._directory.remote_address(allocation)} - {""}
        if self._is_adopted.is_set():
            await self._update()
        containers = self._neighbours.attachments()
        if allocation in containers:
            replica = Container(allocation, containers[allocation])
            addresses = set(replica.addresses.values())
            await self._redirect_caching_clients(replica, containers)
        if not addresses:
            return
        with trio.move_on_at(deadline), contextlib.suppress(OSError):  # `_move_flows` has reported it
            # With no other replica to take over, waiting would only lengthen the outage.
            while self._directory.has_substitute(allocation):
                if not any(flow.is_open and flow.backend in addresses for flow in await self._flows()):
                    return
                await trio.sleep(DRAIN_POLL_S)

    async def _redirect_caching_clients(self, replica: Container, containers: Attachments) -> None:
        for client, service in self._directory.clients_caching(replica.allocation, containers):
            try:
                await redirect(client, replica, service)
            except RuntimeUnavailableError as error:
                _log.warning(
                    "a client may have cached the address of a stopping replica; `orca restart` its service",
                    client=client.allocation,
                    reason=error.message,
                )

    def bridges(self) -> dict[str, str]:
        """Return the identity of each network of this node's replicas, by its bridge."""
        return self._neighbours.bridges(self._directory.local_specs())

    def _table(self) -> Table:
        began = trio.current_time()
        containers, reachable = self._neighbours.attachments(), self._tunnels.reachable
        table = self._directory.table(containers, self.bridges(), reachable, self._clock.wall())
        self._table_s = trio.current_time() - began
        return table

    async def _update(self, *, verify: bool = False) -> bool:
        """Write the current table and return whether that succeeded."""
        async with self._writing:
            try:
                if verify and not await self._kernel.is_intact():
                    if not self._failure:
                        _log.warning("restoring Orca's firewall rules, which another program has changed")
                    self._written = None
                    await self._kernel.install(self._relay_port, self._directory.upgraded_at_ms)
                await self._write(await self._with_stored_mappings(self._table()))
                if verify and (self._tunnels.reachable or (self._published or Table()).multihomed):
                    await self._kernel.precede_docker()  # an engine that restarts inserts its rules again
            except RuntimeUnavailableError as error:
                if error.message != self._failure:
                    _log.error("cannot update iptables; the daemon relays TCP", reason=error.message)
                self._failure, self._written = error.message, None
                await self._kernel.clear_local()
                return False
        self._failure = ""
        return True

    async def _with_stored_mappings(self, table: Table) -> Table:
        """A mapped address that would be forgotten in a crash must not be used. The relay serves such a replica."""
        known = {(one.allocation, one.cluster) for one in (self._published or Table()).mappings}
        kept = tuple(one for one in table.mappings if (one.allocation, one.cluster) in known)
        if kept != table.mappings:
            try:
                await self._save_leases()
            except OSError:
                return replace(table, mappings=kept)
        return table

    async def _write(self, table: Table) -> None:
        if table == self._written:
            return
        previous, self._written = self._written, None
        before = previous or Table()
        changed = {one.bridge for one in table.local_backends - before.local_backends}
        await self._kernel.bridges.prepare(changed, {one.bridge for one in table.local_backends})
        for container in table.isolated:
            if container not in before.isolated:
                await self._kernel.add_route(container.attachments[0].namespace)
        if table.multihomed and table.multihomed != before.multihomed:
            self._can_cross_bridges = not await self._uses_nftables()
        # Docker's nftables rules drop what passes between bridges, whatever iptables accepts. The relay takes it then.
        await self._kernel.forward(table if self._can_cross_bridges else replace(table, multihomed=()))
        if table.bridges - before.bridges:
            await self._kernel.remove_stale_filters()
        precedes_docker = table.subnets or table.multihomed
        if precedes_docker and (table.bridges - before.bridges or not (before.subnets or before.multihomed)):
            await self._kernel.precede_docker()
        self._published = table
        if (table.subnets, table.mappings) != (before.subnets, before.mappings):
            self.addresses_changed()
        lacked_rules = previous is None or before.mappings != table.mappings
        if lacked_rules or before.backends - table.backends or table.sole_servers.items() - before.sole_servers.items():
            await self._move_flows(table, lacked_rules=lacked_rules)
        self._written = table

    async def _move_flows(self, table: Table, *, lacked_rules: bool) -> None:
        """Reset stale flows; a UDP socket that keeps sending would otherwise stay with a removed replica."""
        valid = table.backends
        own = {str(self._directory.node_address), table.tunnel_address}
        ranges = [self._directory.range, *([mapped_range(table.tunnel_address)] if table.tunnel_address else [])]
        try:
            flows = await trio.to_thread.run_sync(partial(list_flows, ranges, needs_untranslated=lacked_rules))
            movable = [flow for flow in flows if flow.is_movable and flow.backend not in own]
            stale = [flow for flow in movable if (flow.service, flow.backend) not in valid]
            if stale:
                await trio.to_thread.run_sync(delete_flows, stale)
            sole = table.sole_servers
            held = (flow for flow in flows if flow.is_open and not flow.is_movable and flow.service in sole)
            if replaced := [flow for flow in held if flow.backend not in {*own, *sole[flow.service]}]:
                await trio.to_thread.run_sync(reset_connections, replaced)
        except OSError as error:
            _log.warning("cannot drain or move connections; load the module nf_conntrack_netlink", reason=str(error))

    async def _flows(self) -> list[Flow]:
        return await trio.to_thread.run_sync(list_flows, [self._directory.range])
