"""Keep the kernel's forwarding rules in step with the replicas of this node."""

import contextlib
from typing import Final

import structlog
import trio

from node.beliefs import BeliefTable
from node.names.conntrack import Flow, delete_flows, list_flows
from node.names.directory import Directory
from node.names.kernel import Kernel
from node.names.neighbours import Neighbours
from node.names.redirects import redirect
from node.names.rules import Container, Table
from orca.errors import RuntimeUnavailableError
from orca.model.ids import AllocationId
from orca.sources import Clock

_log = structlog.get_logger("orca.names")
ADOPTION_S: Final = 10.0
"""The previous daemon's rules stay until its containers are adopted, but no longer than this."""
BATCH_S: Final = 0.02
VERIFY_S: Final = 10.0
"""Between checks that a firewall reload has not removed the rules."""
RETRY_S: Final = 2.0
DRAIN_POLL_S: Final = 0.2


class Forwarding:
    """Writes the table of `directory` to `kernel` whenever it changes."""

    def __init__(
        self, directory: Directory, neighbours: Neighbours, kernel: Kernel, beliefs: BeliefTable, clock: Clock
    ) -> None:
        self._directory = directory
        self._neighbours = neighbours
        self._kernel = kernel
        self._beliefs = beliefs
        self._clock = clock
        self._written: Table | None = None
        self._writing = trio.Lock()
        self._relay_port = 0
        self._failure = ""

    async def install(self, relay_port: int) -> None:
        """Take over from the previous daemon without interrupting traffic. Raises RuntimeUnavailableError."""
        self._relay_port, self._written = relay_port, None
        self._directory.inherit(await self._kernel.inherited(self._clock.wall()))
        await self._kernel.install(relay_port, self._directory.upgraded_at_ms)

    async def run(self) -> None:
        """Update the rules until cancelled."""
        with trio.move_on_after(ADOPTION_S):
            while self._directory.is_adopting():
                await self._beliefs.wait_change(self._beliefs.changes)
        verify_at = trio.current_time() + VERIFY_S
        while True:
            seen = self._beliefs.changes
            is_due = trio.current_time() >= verify_at
            if not await self._update(verify=is_due):
                await trio.sleep(RETRY_S)
                continue
            if is_due:
                verify_at = trio.current_time() + VERIFY_S
            await trio.sleep(BATCH_S)
            with trio.move_on_at(verify_at):
                await self._beliefs.wait_change(seen)

    async def drain(self, allocation: AllocationId, timeout_s: float) -> None:
        """Send no new connection to a stopping replica, then give its open ones up to `timeout_s`."""
        deadline = trio.current_time() + timeout_s
        await self._update()
        containers = self._neighbours.attachments()
        if allocation not in containers:
            return
        replica = Container(allocation, containers[allocation])
        for client, service in self._directory.clients_caching(allocation, containers):
            try:
                await redirect(client, replica, service)
            except RuntimeUnavailableError as error:
                _log.warning(
                    "a client may have cached the address of a stopping replica; `orca restart` its service",
                    client=client.allocation,
                    reason=error.message,
                )
        addresses = replica.addresses.values()
        with trio.move_on_at(deadline), contextlib.suppress(OSError):  # `_move_flows` has reported it
            # With no other replica to take over, waiting would only lengthen the outage.
            while self._directory.has_substitute(allocation):
                if not any(flow.is_open and flow.backend in addresses for flow in await self._flows()):
                    return
                await trio.sleep(DRAIN_POLL_S)

    async def _update(self, *, verify: bool = False) -> bool:
        """Write the current table; False if that failed."""
        async with self._writing:
            try:
                if verify and not await self._kernel.is_installed():
                    self._written = None
                    await self._kernel.install(self._relay_port, self._directory.upgraded_at_ms)
                await self._write(self._directory.table(self._neighbours.attachments(), self._clock.wall()))
            except RuntimeUnavailableError as error:
                if error.message != self._failure:
                    _log.error("cannot update iptables; the daemon relays same-host TCP", reason=error.message)
                self._failure = error.message
                await self._kernel.clear_local()
                return False
        self._failure = ""
        return True

    async def _write(self, table: Table) -> None:
        if table == self._written:
            return
        previous, self._written = self._written, None
        before = (previous or Table()).backends
        await self._kernel.enable_hairpin({attachment.bridge for _, attachment in table.backends - before})
        await self._kernel.forward(table)
        if previous is None or before - table.backends:
            await self._move_flows(table)
        self._written = table

    async def _move_flows(self, table: Table) -> None:
        """A UDP socket that keeps sending would otherwise stay with a removed replica forever."""
        valid = {(service, attachment.address) for service, attachment in table.backends}
        node = str(self._directory.node_address)
        try:
            movable = [flow for flow in await self._flows() if flow.is_movable and flow.backend != node]
            stale = [flow for flow in movable if (flow.service, flow.backend) not in valid]
            await trio.to_thread.run_sync(delete_flows, stale)
        except OSError as error:
            _log.warning("cannot drain or move connections; load the module nf_conntrack_netlink", reason=str(error))

    async def _flows(self) -> list[Flow]:
        return await trio.to_thread.run_sync(list_flows, self._directory.range)
