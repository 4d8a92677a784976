"""Start DNS, the relay and the kernel's rules when a container first needs them."""

from collections.abc import Awaitable, Callable
from typing import Final

import structlog
import trio

from node.network.container_lookup_interface import LocalContainers
from node.network.dns.lifecycle import DnsService
from node.network.iptables.commands import Kernel
from node.network.iptables_sync import Forwarding
from node.network.tcp_relay import Relay
from node.runtime.interface import DnsConfig
from orca.errors import RuntimeUnavailableError
from orca.model.ids import AllocationId
from orca.model.nodes.container_engine import ContainerEngine
from orca.model.spec.service import ServiceSpec
from orca.timing.backoff import Backoff

_log = structlog.get_logger("orca.names")
READY_S: Final = 15.0
RETRY: Final = Backoff(first_s=1.0, max_s=60.0)


class ServiceDiscovery:
    """Runs the components that serve the containers in `neighbours`, until the node `has_left` the cluster."""

    def __init__(
        self,
        dns: DnsService,
        neighbours: LocalContainers,
        relay: Relay,
        kernel: Kernel,
        forwarding: Forwarding,
        has_left: Callable[[], bool],
        engine: Callable[[], Awaitable[ContainerEngine]] | None = None,
    ) -> None:
        self._engine = engine
        self._dns = dns
        self._neighbours = neighbours
        self._relay = relay
        self._kernel = kernel
        self._forwarding = forwarding
        self._has_left = has_left
        self._is_needed = trio.Event()
        self._is_settled = trio.Event()
        self._objection = kernel.unsupported_reason()
        self.problem = self._objection
        """The reason why names resolve only to replicas on this host; empty if discovery works cluster-wide."""

    def need(self) -> None:
        """Note that a container needs, or will need, service discovery."""
        self._is_needed.set()

    async def resolving(self, spec: ServiceSpec) -> DnsConfig | None:
        """Return the DNS settings of a new container of `spec`; None to use the engine's defaults."""
        self.need()
        if not self.problem:
            with trio.move_on_after(READY_S):
                await self._is_settled.wait()
        if self.problem or not self._is_settled.is_set() or not spec.networks:
            return None
        return self._dns.settings(spec)

    @property
    def is_serving(self) -> bool:
        """Whether this daemon keeps the kernel's rules."""
        return self._is_settled.is_set() and not self.problem

    async def catch_up(self) -> bool:
        """Make the kernel follow the current state. Return False if an earlier daemon's rules may remain.

        Raises RuntimeUnavailableError.
        """
        self.need()
        await self._is_settled.wait()
        if self.problem:
            return bool(self._objection)
        await self._forwarding.catch_up()
        return True

    async def drain(self, allocation: AllocationId, timeout_s: float) -> None:
        """Take a stopping replica of any node out of its service address, and drain its connections from here."""
        if self.is_serving:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._relay.drain, allocation, timeout_s)
                await self._forwarding.drain(allocation, timeout_s)

    async def run(self) -> None:
        """Start serving when first needed and run until cancelled, retrying after failures."""
        await self._is_needed.wait()
        if not self._objection and self._engine is not None:
            self._objection = (await self._engine()).network_problem
        if self._objection:
            self._disable(self._objection)
            return
        pause_s = RETRY.first_s
        while True:
            try:
                await self._serve()
            except* (RuntimeUnavailableError, OSError) as errors:
                if (problem := _first_reason(errors)) != self.problem:
                    self._disable(problem)
            await trio.sleep(pause_s)
            pause_s = RETRY.after_s(pause_s)

    def _disable(self, problem: str) -> None:
        self.problem = problem
        self._is_settled.set()
        _log.warning("service discovery is limited to this host", reason=problem)

    async def _serve(self) -> None:
        await self._kernel.add_address()
        async with self._dns.listening() as serve_dns:
            (listener,) = await trio.open_tcp_listeners(0, host=self._dns.address)
            try:
                await self._forwarding.install(listener.socket.getsockname()[1])
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(self._forwarding.run)
                    nursery.start_soon(self._relay.serve, listener, self._neighbours)
                    nursery.start_soon(serve_dns)
                    self.problem = ""
                    self._is_settled.set()
            finally:
                listener.socket.close()
                if self._has_left() or not self._neighbours.any_left():
                    with trio.CancelScope(shield=True):
                        await self._dns.uninstall()
                        await self._kernel.uninstall()


def _first_reason(error: BaseException) -> str:
    return _first_reason(error.exceptions[0]) if isinstance(error, BaseExceptionGroup) else str(error)
