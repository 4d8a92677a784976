"""Keep the tunnels to the other nodes in line with the cluster state."""

import math
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final

import structlog
import trio

from consensus.state.commands import SetTunnel
from consensus.state.records.nodes import NodeRecord, TunnelEndpoint
from node.cluster.setup import ClusterServices
from node.feature import NodeContext
from node.network.subnet_allocator import SubnetAllocator, host_routes
from node.network.subnet_plan import tunnel_address
from node.network.tunnel.diagnosis import describe_paths
from node.network.tunnel.host_setup import TunnelDevice
from node.network.tunnel.peer_planning import Obstacle, PeerPlan, host_of, is_remote, plan_peers
from node.network.tunnel.probe_schedule import mtu_pause_s
from node.network.tunnel.prober import Prober
from orca.errors import OrcaError, RuntimeUnavailableError
from orca.model.ids import NodeId
from orca.model.monitoring.doctor import TunnelReport
from orca.timing.backoff import Backoff

_log = structlog.get_logger("orca.network")
VERIFY_S: Final = 10.0
"""Interval between checks that nothing else has changed the interface, its routes or its rules."""
RETRY: Final = Backoff(first_s=1.0, max_s=VERIFY_S)
PUBLISH_S: Final = 3.0
ENGINE_CHECK_S: Final = 60.0
ENGINE_TIMEOUT_S: Final = 2.0
NO_DOCKER_FIREWALL: Final = "none"
"""The backend of an engine that does not pass packets through the `DOCKER-USER` chain of this network namespace."""
_UNFILTERED: Final = Obstacle(
    "Podman and rootless Docker bypass the rules that isolate networks in the tunnel", "use Docker, running as root"
)
NFTABLES_FIX: Final = 'set `"firewall-backend": "iptables"` in /etc/docker/daemon.json and restart Docker'
_NFTABLES: Final = Obstacle("Docker's nftables firewall backend would drop packets from other hosts", NFTABLES_FIX)


class Tunnels:
    """Runs this node's end of the tunnels. `firewall_backend` queries Docker, and is None on a node without it."""

    def __init__(
        self,
        context: NodeContext,
        cluster: ClusterServices,
        subnets: SubnetAllocator,
        firewall_backend: Callable[[], Awaitable[str]] | None = None,
    ) -> None:
        self._context = context
        self._cluster = cluster
        self._subnets = subnets
        self._firewall_backend = firewall_backend
        self._backend, self._backend_due_at = "", -math.inf
        self._device = TunnelDevice(context.config, context.data_path)
        self.interface = self._device.interface.name
        self._prober = Prober(self.interface, context.observed.bump, self._repair)
        self.adopted = trio.Event()
        """Set once `reachable` includes the peers that the previous daemon routed."""
        self._inherited: set[str] = set()
        self._plan = PeerPlan()
        self._undersized: set[NodeId] = set()
        self._obstacle: Obstacle | None = None
        self._changing = trio.Lock()
        self._waiting = trio.CancelScope()
        self._is_removed = False
        cluster.mesh.removed.subscribe(lambda _: self._repair())

    @property
    def reachable(self) -> frozenset[NodeId]:
        """The peers with a working tunnel. The observed state is bumped when they change."""
        return self._prober.reachable

    def silent(self) -> set[NodeId]:
        """Return the peers whose tunnel is configured but does not respond."""
        return {one.node for one in self._plan.peers} - self.reachable

    def undersized(self) -> set[NodeId]:
        """Return the peers that respond to small packets only."""
        return self._undersized & self.reachable

    async def run(self) -> None:
        """Follow the cluster state until cancelled. The tunnels stay up afterwards."""
        try:
            await self._adopt()
        finally:
            self.adopted.set()
        await self._wait_for_replay()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._prober.run)
            nursery.start_soon(self._watch_mtu)
            await self._follow_state()

    async def remove(self) -> None:
        """Remove the interface and all that belongs to it, for good."""
        self._is_removed = True
        await self._reconcile()

    async def diagnose(self) -> TunnelReport:
        """Describe the path to each node, after probing the tunnels with full-size packets."""
        if self._cluster.local_node.facts.is_witness:
            return TunnelReport()
        device, own = self._device, self._context.identity.node
        undersized = await self._probe_mtu()
        others = (one for one in self._cluster.replica.state.nodes.values() if one.id != own and not one.is_witness)
        host, obstacle = self._context.config.gossip.advertise, self._obstacle or Obstacle("")
        paths = describe_paths(host, others, self._plan, device.kind, reachable=self.reachable, undersized=undersized)
        return TunnelReport(paths=tuple(paths), mtu=device.mtu, problem=obstacle.reason, fix=obstacle.fix)

    async def _probe_mtu(self) -> set[NodeId]:
        mtu = self._device.mtu
        return await self._prober.failing_at(mtu, self.reachable) if self.reachable and mtu else set()

    async def _watch_mtu(self) -> None:
        await self._prober.has_peers.wait()
        while True:
            before = self._undersized
            with suppress(OSError):  # no free file descriptor
                self._undersized = await self._probe_mtu()
            await trio.sleep(mtu_pause_s(before, self._undersized, len(self.reachable)))

    async def _adopt(self) -> None:
        if self.adopted.is_set() or not self._device.is_owned() or not self._device.interface.exists():
            return
        self._inherited = await self._device.interface.routed_subnets()
        await self._wait_for_replay()
        routed = (one for one in self._remote_nodes() if self._inherited.intersection(one.subnets[:1]))
        self._prober.watch({str(tunnel_address(one)): one.id for one in routed}, are_reachable=True)

    async def _wait_for_replay(self) -> None:
        changes = self._cluster.changes
        while not changes.is_live:
            await changes.decided.wait(changes.decided.count)

    async def _follow_state(self) -> None:
        replica, decided = self._cluster.replica, self._cluster.changes.decided
        failures = 0
        while True:
            self._waiting = trio.CancelScope()
            seen = dict(replica.state.nodes)
            if await self._reconcile():
                failures = 0
                timeout_s = VERIFY_S if self._obstacle or self._device.mtu else math.inf
            else:
                timeout_s = RETRY.delay_s(failures)
                failures += 1
            with self._waiting, trio.move_on_after(timeout_s):
                while seen == replica.state.nodes:
                    await decided.wait(decided.count)

    def _repair(self) -> None:
        self._waiting.cancel()

    def _remote_nodes(self) -> list[NodeRecord]:
        own, host = self._context.identity.node, self._context.config.gossip.advertise
        return [one for one in self._cluster.replica.state.nodes.values() if one.id != own and is_remote(host, one)]

    async def _reconcile(self) -> bool:
        """Update the kernel, then this node's record. Return False if that should be retried soon."""
        async with self._changing:
            own = self._context.identity.node
            self._is_removed |= bool(self._cluster.removal.reason) or own in self._cluster.replica.state.revoked
            if not self._is_removed and self._is_state_behind():
                return False
            try:
                offer = await self._update_kernel()
            except (RuntimeUnavailableError, OSError) as error:
                hint = error.hint if isinstance(error, OrcaError) else ""
                self._report(Obstacle(str(error), hint or "see orca/docs/cluster-network.md#requirements"))
                if not self._device.interface.exists():
                    self._watch(PeerPlan())
                    await self._publish(None)
                return False
            return await self._publish(offer)

    def _is_state_behind(self) -> bool:
        """A node that restarts without a leader may lack the last entries that the previous daemon acted on."""
        replica = self._cluster.replica
        claimed = (subnet for one in replica.state.nodes.values() for subnet in one.subnets)
        if replica.leader is not None or self._inherited.issubset(claimed):
            self._inherited = set()
        return bool(self._inherited)

    async def _update_kernel(self) -> TunnelEndpoint | None:
        """Return the endpoint to offer to peers."""
        is_witness = self._cluster.local_node.facts.is_witness
        is_needed = not self._is_removed and not is_witness and bool(self._remote_nodes())
        obstacle = (self._device.missing_requirement() or await self._engine_obstacle()) if is_needed else None
        if not is_needed or obstacle:
            self._watch(PeerPlan())
            await self._device.remove()
            self._report(obstacle)
            return None
        await self._subnets.ensure_subnet()
        record = self._cluster.replica.state.nodes.get(self._context.identity.node)
        address = None if record is None else tunnel_address(record)
        if address is None:
            self._report(Obstacle(self._subnets.problem or "it is still joining"))  # these include their fix
            return None
        own, routes = await self._device.endpoint(), await host_routes(except_device=self.interface)
        remote = self._remote_nodes()
        plan = plan_peers(own, remote, routes)
        await self._device.apply(own, address, plan, [host_of(one) for one in remote if not one.is_witness])
        self._watch(plan)
        self._report(None)
        return own

    async def _engine_obstacle(self) -> Obstacle | None:
        if self._firewall_backend is not None and trio.current_time() >= self._backend_due_at:
            with trio.move_on_after(ENGINE_TIMEOUT_S):
                if backend := await self._firewall_backend():
                    self._backend, self._backend_due_at = backend, trio.current_time() + ENGINE_CHECK_S
        if self._backend == NO_DOCKER_FIREWALL:
            return _UNFILTERED
        return _NFTABLES if self._backend.startswith("nftables") else None

    def _watch(self, plan: PeerPlan) -> None:
        self._plan = plan
        self._prober.watch({str(peer.address): peer.node for peer in plan.peers})

    def _report(self, obstacle: Obstacle | None) -> None:
        if obstacle is not None and obstacle != self._obstacle:
            action = "remove" if self._is_removed else "set up"
            _log.warning(f"cannot {action} the tunnel to other hosts", reason=obstacle.reason, fix=obstacle.fix)
        self._obstacle = obstacle

    async def _publish(self, offer: TunnelEndpoint | None) -> bool:
        proposer = self._cluster.proposer
        record = proposer.state.nodes.get(self._context.identity.node)
        if self._is_removed or record is None or record.tunnel == offer:
            return True
        reason = "the cluster has no quorum"
        with trio.move_on_after(PUBLISH_S):
            try:
                await proposer.commit(SetTunnel(node=record.id, tunnel=offer, at_ms=proposer.clock.wall()))
            except OrcaError as error:
                reason = error.message
            else:
                return True
        self._report(self._obstacle or Obstacle(f"it cannot publish its endpoint: {reason}", "check `orca quorum`"))
        return False
