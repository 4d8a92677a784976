"""A host's containers, and the reconciler that starts and stops them. Containers outlive the daemon."""

from collections.abc import Mapping
from dataclasses import dataclass
from functools import partial
from typing import Final

from consensus.state.commands import ConfirmVolume
from node.core.services.permit import NO_PERMIT, Permit
from orca.model.ids import AllocationId, ProjectName
from orca.model.replicas.allocation import Allocation, AllocationStatus, DesiredStatus, Phase
from orca.model.spec.service import ServiceSpec
from orca.model.units import WallMs
from simulations.failover.ledger import Ledger
from simulations.failover.machine import PROJECT, Machine, volume_of
from simulations.failover.pool import PRESENT, Volume

STOP_S_MAX: Final = {True: 2.0, False: 10.0}
"""How long a database, and a frontend, may go on working after it was told to stop."""


@dataclass
class Container:
    """A database has a `volume`. A frontend has a `connection` to a database instead."""

    machine: Machine
    spec: ServiceSpec
    volume: Volume | None = None
    connection: Container | None = None
    stops_at: float | None = None
    is_running: bool = True


class Containers:
    """`running` has the container of each allocation, and `statuses` what the daemon last found."""

    def __init__(self, machine: Machine, ledger: Ledger) -> None:
        self._machine, self._ledger = machine, ledger
        self.running: dict[AllocationId, Container] = {}
        self.statuses: dict[AllocationId, AllocationStatus] = {}

    def is_volume_in_use(self, project: ProjectName = PROJECT) -> bool:
        """Return whether a database of `project` runs."""
        return any(one.volume is not None and one.spec.project == project for one in self.running.values())

    def kill(self, allocation: AllocationId) -> None:
        """End a container at once."""
        self.running.pop(allocation).is_running = False

    def reconcile(self, permits: Mapping[AllocationId, Permit]) -> None:
        """Start and stop containers. One that a replayed state does not have yet is left alone."""
        machine = self._machine
        own = machine.state.allocation_table.of_node(machine.node)
        for name in [name for name in self.running if name not in own and machine.is_current]:
            self._stop(name)
        self.statuses = {name: self._run(one, permits.get(name, NO_PERMIT)) for name, one in own.items()}

    def _run(self, one: Allocation, permit: Permit) -> AllocationStatus:
        status = partial(AllocationStatus, allocation=one.id, service=one.service, node=one.node, revision=one.revision)
        container = self.running.get(one.id)
        if one.desired is DesiredStatus.RUNNING and permit.is_suspended:
            self._stop(one.id)
            return status(phase=Phase.STOPPING) if one.id in self.running else status(is_suspended=True)
        if one.desired is DesiredStatus.STOPPED or permit.is_over or (container and container.stops_at is not None):
            self._stop(one.id)
            return status(phase=Phase.STOPPING if one.id in self.running else Phase.STOPPED)
        if container is None and not permit.must_wait and self._machine.suffers("failing_start"):
            return status(phase=Phase.BACKOFF, has_failed_to_start=True)
        if container is None and (permit.must_wait or not self._start(one)):
            return status(phase=Phase.PENDING, reason=permit.why)
        return status(phase=Phase.RUNNING, is_ready=True, started_at_ms=WallMs(0), ready_since_ms=WallMs(0))

    def _stop(self, allocation: AllocationId) -> None:
        machine, container = self._machine, self.running.get(allocation)
        if container is None:
            return
        if container.stops_at is None:
            container.stops_at = machine.plane.world.now + machine.rng.uniform(0, STOP_S_MAX[bool(container.volume)])
        if machine.plane.world.now >= container.stops_at:
            self.kill(allocation)

    def _start(self, one: Allocation) -> bool:
        machine, volume = self._machine, None
        spec = machine.state.spec_of(one)
        if spec.mounts:
            if self.is_volume_in_use(spec.project) or (volume := self._open_volume(spec.project)) is None:
                return False
            if spec.project == PROJECT:
                self._ledger.on_start(machine, volume)
        machine.plane.world.note(f"{machine.node} starts {one.service} {one.id}")
        self.running[one.id] = Container(machine, spec, volume)
        return True

    def _open_volume(self, project: ProjectName) -> Volume | None:
        """Outside the pool, a volume's recorded identity keeps a replica from starting on an empty one."""
        machine = self._machine
        place = machine.places[project]
        volume = volume_of(project)
        if place.bound is not None or place.plain is not None:
            return place.bound or place.plain
        if any(volume in group.volume_ids for group in machine.state.failover.values()):
            return Volume()
        record = machine.state.volumes.get(volume)
        if machine.is_current and (record is None or not record.fingerprint(machine.node)):
            place.plain = Volume(PRESENT, PRESENT)
            at_ms, name = machine.plane.wall(), machine.plane.fresh()
            machine.plane.commit(ConfirmVolume(at_ms=at_ms, volume=volume, node=machine.node, fingerprint=name))
        return place.plain
