"""The volumes of this node that are being restored, and that nobody else may touch meanwhile."""

from collections.abc import Generator
from contextlib import contextmanager

import trio

from orca.errors import ConflictError
from orca.model.ids import ProjectName
from orca.model.spec import MountKind, ServiceSpec


class Restores:
    """Backups and other restores are refused; copies wait."""

    def __init__(self) -> None:
        self._ends: dict[tuple[ProjectName, str], trio.Event] = {}

    def check_free(self, project: ProjectName, volume: str) -> None:
        """Raise ConflictError while it is restored."""
        if (project, volume) in self._ends:
            raise ConflictError(f"volume {volume} is being restored", hint="try again when that has ended")

    @contextmanager
    def holding(self, project: ProjectName, volume: str) -> Generator[None, None, None]:
        """It is restored within the block. Raises ConflictError."""
        self.check_free(project, volume)
        self._ends[project, volume] = trio.Event()
        try:
            yield
        finally:
            self._ends.pop((project, volume)).set()

    async def wait_for(self, spec: ServiceSpec) -> None:
        """Return when the restores of its volumes have ended; none begins while a copy that has them is placed here."""
        for mount in spec.mounts:
            if mount.kind is MountKind.VOLUME and (end := self._ends.get((spec.project, mount.source))) is not None:
                await end.wait()
