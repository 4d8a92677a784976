"""A simulated host with volumes, and its daemon with the ownership fence and the transfer jobs."""

from collections.abc import Mapping
from functools import partial
from typing import Any

from consensus.replica import AppliedCommand
from node.app_data.volumes.transfer.ownership_fence import OwnershipFence
from node.core.services.permit import Permit
from node.mesh.stream_purpose import Purpose
from orca.errors import OrcaError
from orca.model.ids import AllocationId, NodeId
from orca.model.units import WallMs
from simulations.nodes.cluster import Cluster
from simulations.nodes.mesh import Connection
from simulations.nodes.node import Daemon, Host
from simulations.nodes.volumes.context import POLL_S, Steps, Task, TransferContext
from simulations.nodes.volumes.databases import Databases
from simulations.nodes.volumes.disk import VolumeDisk
from simulations.nodes.volumes.driver import TransferDriver
from simulations.nodes.volumes.identity import record_fingerprints, start_refusal
from simulations.nodes.volumes.sender import Sender
from simulations.nodes.volumes.stream import Stream


class VolumeHost(Host):
    """`crash_chance` applies to each step of a transfer. Only runs that recreate volumes need `records_fingerprints`.

    `stated` maps each time that the host has stated for a copy to the `World.moment` at which its clock showed it.
    """

    def __init__(self, *arguments: Any, **options: Any) -> None:
        super().__init__(*arguments, **options)
        self.volumes = VolumeDisk(lambda: self.replica.disk.is_full)
        self.databases = Databases(self.world, self.engine, self.volumes)
        self.stated: dict[WallMs, int] = {}
        self.crash_chance = 0.0
        self.records_fingerprints = False
        self.transfer_crashes = 0
        self._rng = self.world.random_stream(f"{self.node}/transfer crashes")

    def _new_daemon(self) -> Daemon:
        return VolumeDaemon(self)

    def crash(self) -> None:
        """Kill the daemon. The guards resume the containers that it had paused."""
        super().crash()
        self.databases.pauses.clear()

    def lose_power(self) -> None:
        """Kill the daemon and all containers, and tear the files that are not durable."""
        super().lose_power()
        self.volumes.lose_power()

    def maybe_crash(self) -> None:
        """With `crash_chance`, kill the daemon or cut the power before the next step."""
        if self._rng.happens(self.crash_chance):
            self.transfer_crashes += 1
            self.world.after(0.0, self._rng.pick((self.crash, self.lose_power)))

    def note_stated(self, at_ms: WallMs) -> None:
        """Record that the host has just stated this time for a copy."""
        self.stated[at_ms] = self.world.moment()


class VolumeDaemon(Daemon):
    """Connected as in `node.app_data.volume_setup` and `node.app_data.volumes.transfer.ownership_check`."""

    def __init__(self, host: VolumeHost) -> None:
        super().__init__(host)
        self._context = TransferContext(self, host.volumes, host.databases, host.maybe_crash, host.note_stated)
        self._fence = OwnershipFence(self.node, host.volumes.served_at)
        self._sender = Sender(self._context)
        self._transfers = TransferDriver(self._context, self._sender)
        self._records_fingerprints = host.records_fingerprints
        self.reconciler.start_refusal = partial(start_refusal, self._context)

    def _go_live_when_ready(self, give_up_at: float) -> None:
        super()._go_live_when_ready(give_up_at)
        if self.is_live:
            Task(self, self._confirm())
            self._transfers.start()
            if self._records_fingerprints:
                Task(self, record_fingerprints(self._context))

    def _confirm(self) -> Steps[None]:
        while not self._fence.is_confirmed:
            try:
                yield from self._context.read_barrier()
            except OrcaError:
                yield POLL_S
            else:
                self._fence.is_confirmed = True
        self._assign()

    def _permits(self) -> Mapping[AllocationId, Permit]:
        return self._fence.restrict(self.replica.state, super()._permits())

    def _accept(self, wire: Connection, peer: NodeId, purpose: Purpose) -> None:
        if purpose is Purpose.VOLUME:
            Task(self, self._sender.serve(peer, Stream(self, wire)))
        else:
            super()._accept(wire, peer, purpose)

    def applied(self, commands: list[AppliedCommand]) -> None:
        """Handle the state changes made by `commands`."""
        super().applied(commands)
        if self.is_live:
            self._transfers.on_state()


def volume_hosts(cluster: Cluster) -> dict[NodeId, VolumeHost]:
    """Return the hosts that have volumes."""
    return {node: one for node, one in cluster.hosts.items() if isinstance(one, VolumeHost)}
