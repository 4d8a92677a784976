"""Run a `Holder` for each floating IP."""

import trio

from node.cluster.setup import ClusterServices
from node.core.clock.real_clock import boot_clock
from node.feature import NodeContext
from node.ingress.floating_ip.holder import Holder
from node.ingress.floating_ip.lease_rpc import FloatingLeases
from node.ingress.local_ingress import LocalIngress


class FloatingIps:
    """The floating IPs on this node."""

    def __init__(self, context: NodeContext, cluster: ClusterServices, local: LocalIngress) -> None:
        self._context = context
        self._cluster = cluster
        self._local = local
        self._holders: dict[str, Holder] = {}
        self._promised_at: dict[str, float] = {}
        self.leases = FloatingLeases(context.identity.node, cluster, self._promise)

    async def run(self) -> None:
        """Follow the state until cancelled."""
        decided, started_at = self._cluster.changes.decided, boot_clock()
        self._holders.clear()
        async with trio.open_nursery() as nursery:
            while True:
                for address in self._cluster.replica.state.floating_ips.keys() - self._holders.keys():
                    self._local.refresh()
                    since = max(started_at, self._promised_at.pop(address, started_at))
                    self._holders[address] = Holder(
                        address, self._context, self._cluster, self._local, self.leases, since
                    )
                    nursery.start_soon(self._hold, address)
                await decided.wait(decided.count)

    def delays_exit(self) -> bool:
        """Return whether an address is still to be released, or to be secured for a reload."""
        if self._local.is_reloading:
            return any(one.interface and not one.is_ready_for_reload for one in self._holders.values())
        node = self._context.identity.node
        return any(lease.node == node for address in self._holders for lease in self.leases.leases(address))

    async def _hold(self, address: str) -> None:
        await self._holders[address].run()
        del self._holders[address]
        self._cluster.changes.decided.notify()  # it may have been added again

    def _promise(self, address: str) -> bool:
        """A holder that is created later, as during startup, keeps the promise too."""
        now = self._promised_at[address] = boot_clock()
        return address not in self._holders or self._holders[address].tenure.promise(now)
