"""On the server that has a rehearsal's data, compare how its control and its release use files."""

import math
from collections.abc import Callable
from contextlib import suppress
from itertools import islice
from pathlib import Path, PurePosixPath
from typing import Final

import trio

from consensus.state.cluster import ClusterState
from consensus.state.queries.services.releases import services_of
from consensus.state.queries.updates.status import running_updates
from consensus.state.records.updates import UpdateRecord
from node.app_data.backups.tar_summary import printable
from node.app_data.volumes.transfer.local_volumes import on_disk
from node.core.tasks.wakeup import Wakeup
from node.runtime.docker import DockerRuntime
from node.runtime.docker.container.own_files import in_search_thread
from node.workloads.inspection.data_use import FileUse, unused_data
from node.workloads.inspection.use_watch import UseWatch
from orca.errors import ConflictError, InstanceNotFoundError
from orca.model.ids import ProjectName
from orca.model.updates.findings import SQLITE_PREFIX
from orca.model.updates.progress import UpdatePhase
from orca.model.volumes.storage import written_volumes

_PROBLEMS_MAX: Final = 3


class RehearsedFiles:
    """Follows the one rehearsal that runs at a time. Methods raise OrcaError."""

    def __init__(self, state: Callable[[], ClusterState], docker: DockerRuntime | None) -> None:
        self._state = state
        self._docker = docker
        self._lock = trio.Lock()
        self._preview: ProjectName | None = None
        self._watch: UseWatch | None = None
        self._control: FileUse | None = None

    async def run(self, changed: Wakeup) -> None:
        """Stop watching whenever a rehearsal has ended. Runs until cancelled."""
        while True:
            heard = changed.count
            async with self._lock:
                updates = running_updates(self._state())
                phase = next((update.phase for update in updates if update.preview == self._preview), None)
                if phase not in {UpdatePhase.CONTROL, UpdatePhase.REHEARSING}:
                    self._stop_watching()
                    self._control = None
            await changed.wait(heard, math.inf)

    async def watch(self, update: UpdateRecord, volumes: Path) -> None:
        """Begin to watch the run that is about to start."""
        async with self._lock:
            self._stop_watching()
            if update.phase is UpdatePhase.CONTROL or update.preview != self._preview:
                self._control = None
            self._preview = update.preview
            self._watch = await on_disk(UseWatch, volumes)

    async def compare(self, update: UpdateRecord) -> tuple[str, ...]:
        """Describe the data that the release ignores. In the control, only remember what that has used."""
        async with self._lock:
            is_control = update.phase is UpdatePhase.CONTROL
            if self._watch is None or update.preview != self._preview or not (is_control or self._control):
                raise ConflictError("the daemon has restarted, and no longer knows which files the rehearsal has used")
            use = await on_disk(self._watch.use_so_far)
            use = use._replace(written=use.written | await self._container_files(update.preview))
            if is_control or self._control is None:
                # If the leader asks again, the integrity checks may have read every file meanwhile.
                self._control = self._control or use
                return ()
            problems = self._problems(update, self._control, use)
        return tuple(map(printable, problems))

    def _problems(self, update: UpdateRecord, control: FileUse, release: FileUse) -> list[str]:
        state = self._state()
        databases = update.baseline.databases
        files = (
            name.removeprefix(SQLITE_PREFIX) for name, found in databases.items() if found.rows and not found.service
        )
        servers = {found.service for found in databases.values()}
        remaining = {record.spec.name for record in services_of(state, update.preview) if record.replicas}

        server_volumes: set[str] = set()
        removed_volumes: set[str] = set()
        needed_volumes: set[str] = set()
        for record in services_of(state, update.project):
            volumes = {volume.name for volume in written_volumes(record.spec)}
            (needed_volumes if record.spec.name in remaining else removed_volumes).update(volumes)
            if record.spec.name in servers:
                server_volumes.update(volumes)

        # A release may remove a service, and so the only user of a volume.
        exempt = (*update.exempt, *(removed_volumes - needed_volumes))
        problems = unused_data(control, release, frozenset(map(PurePosixPath, files)), server_volumes, exempt)
        return list(islice(problems, _PROBLEMS_MAX))

    async def _container_files(self, preview: ProjectName) -> set[PurePosixPath]:
        """Return the files that the local replicas have written outside their volumes."""
        if self._docker is None:
            return set()
        state = self._state()
        paths: set[PurePosixPath] = set()
        for record in services_of(state, preview):
            for replica in state.allocations_of(record.id):
                with suppress(InstanceNotFoundError):  # it runs on another node, or is not a container
                    own_files = await self._docker.own_files(replica.id)
                    listing = await in_search_thread(own_files.list_files)
                    paths.update(PurePosixPath(file.path) for file in listing.files)
        return paths

    def _stop_watching(self) -> None:
        if self._watch is not None:
            self._watch.close()
        self._watch = None
