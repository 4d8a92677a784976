"""The volumes of this node that are being restored, and that nobody else may touch meanwhile."""

from collections.abc import Generator
from contextlib import contextmanager

import trio

from orca.errors import ConflictError
from orca.model.ids import ProjectName
from orca.model.spec import ServiceSpec
from orca.model.storage import volumes_of


class Restores:
    """Backups and other restores are refused; copies wait."""

    def __init__(self) -> None:
        self._ends: dict[tuple[ProjectName, str], trio.Event] = {}
        self._incomplete: set[tuple[ProjectName, str]] = set()

    def is_incomplete(self, project: ProjectName, volume: str) -> bool:
        """Whether a restore of the volume is running or has failed."""
        return (project, volume) in self._incomplete

    def check_free(self, project: ProjectName, volume: str) -> None:
        """Raise ConflictError while it is restored."""
        if (project, volume) in self._ends:
            raise ConflictError(f"volume {volume} is being restored", hint="try again when that has ended")

    @contextmanager
    def holding(self, project: ProjectName, volume: str) -> Generator[None, None, None]:
        """It is restored within the block. Raises ConflictError."""
        self.check_free(project, volume)
        self._ends[project, volume] = trio.Event()
        self._incomplete.add((project, volume))
        try:
            yield
            self._incomplete.discard((project, volume))
        finally:
            self._ends.pop((project, volume)).set()

    async def wait_for(self, spec: ServiceSpec, slot: int = 0) -> None:
        """Return when the restores of its volumes have ended; none begins while a copy that has them is placed here."""
        for volume in volumes_of(spec, slot):
            if (end := self._ends.get((spec.project, volume.name))) is not None:
                await end.wait()
