"""The containers of one host as databases: each appends acknowledged writes to all of its volumes."""

from collections.abc import Callable, Collection
from typing import Final

import msgspec

from orca.model.ids import AllocationId
from orca.model.volumes.storage import pinned_volumes
from simulations.nodes.container_engine import Container, Engine
from simulations.nodes.volumes.disk import VolumeDisk
from simulations.world import World

WRITE_S: Final = 0.1


class Pause(msgspec.Struct, frozen=True):
    """The run of each paused container. The guard resumes them at the world time `until`."""

    runs: dict[AllocationId, int]
    until: float


def volumes_written_by(container: Container) -> list[str]:
    """Return the IDs of the volumes that a container writes to."""
    return [one.id for one in pinned_volumes(container.assignment.spec, container.assignment.allocation.slot)]


class Databases:
    """They write whether or not the daemon is up. `pauses` is keyed by transfer, and `watch` receives each write."""

    def __init__(self, world: World, engine: Engine, disk: VolumeDisk) -> None:
        self.pauses: dict[str, Pause] = {}
        self.watch: Callable[[Container, int], None] = lambda _container, _write: None
        self._world = world
        self._engine = engine
        self._disk = disk
        world.after(WRITE_S, self._write)

    def users(self, volumes: Collection[str]) -> list[Container]:
        """Return the running containers that mount one of `volumes`."""
        running = (one for one in self._engine.containers.values() if one.is_running)
        return [one for one in running if any(volume in volumes for volume in volumes_written_by(one))]

    def is_paused(self, container: Container) -> bool:
        """Return whether a guard keeps the container paused."""
        now = self._world.now
        return any(
            one.runs.get(container.allocation) == container.run and now < one.until for one in self.pauses.values()
        )

    def _write(self) -> None:
        for container in () if self._disk.is_full() else self._engine.containers.values():
            if self._engine.responds(container.allocation) and not self.is_paused(container):
                write = self._world.moment()
                for volume in volumes_written_by(container):
                    self._disk.append(volume, write)
                self.watch(container, write)
        self._world.after(WRITE_S, self._write)
