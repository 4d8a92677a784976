"""Locks on the local volumes that are being restored."""

from collections.abc import Generator
from contextlib import contextmanager

import trio

from orca.errors import ConflictError
from orca.model.ids import ProjectName
from orca.model.spec.service import ServiceSpec
from orca.model.volumes.storage import volumes_of


class RestoreLocks:
    """Per-volume restore locks. While one is held, backups and other restores are rejected and replicas wait."""

    def __init__(self) -> None:
        self._ends: dict[tuple[ProjectName, str], trio.Event] = {}
        self._incomplete: set[tuple[ProjectName, str]] = set()

    def is_incomplete(self, project: ProjectName, volume: str) -> bool:
        """Return whether a restore of the volume is running or has failed."""
        return (project, volume) in self._incomplete

    def is_running(self, project: ProjectName, volume: str) -> bool:
        """Return whether the volume is being restored."""
        return (project, volume) in self._ends

    def check_free(self, project: ProjectName, volume: str) -> None:
        """Raise ConflictError if the volume is being restored."""
        if self.is_running(project, volume):
            raise ConflictError(f"volume {volume} is being restored", hint="try again when the restore has finished")

    @contextmanager
    def lock(self, project: ProjectName, volume: str) -> Generator[None]:
        """Lock the volume for the duration of a restore. Raises ConflictError."""
        self.check_free(project, volume)
        self._ends[project, volume] = trio.Event()
        self._incomplete.add((project, volume))
        try:
            yield
            self._incomplete.discard((project, volume))
        finally:
            self._ends.pop((project, volume)).set()

    async def wait_for(self, spec: ServiceSpec, slot: int = 0) -> None:
        """Wait for restores of the spec's volumes. No new restore starts while the replica is placed on this node."""
        for volume in volumes_of(spec, slot):
            if (end := self._ends.get((spec.project, volume.name))) is not None:
                await end.wait()
