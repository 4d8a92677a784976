"""Notice the replicas that keep data outside their volumes, where no takeover, switchover or restore finds it.

Nearly every container writes something to its own file system. A file counts as data unless there is evidence that the
app can do without it:

- It was written while the replica started, and not since. The next start writes it again.
- It is empty, as a lock is.
- Its place or its name says so, by the Filesystem Hierarchy Standard or by a common convention.
- The user has listed it in `failover.disposable`.
"""

import posixpath
import re
from collections import Counter
from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import PurePosixPath
from typing import Final

import trio

from consensus.state.cluster import ClusterState
from node.core.observed_state import ObservedTable
from node.runtime.docker import DockerRuntime
from node.runtime.docker.container.own_files import OwnFile
from node.store.lmdb_environment import Environment
from node.store.start_ends import load_start_ends, save_start_ends
from node.workloads.port_openings import PortOpenings
from orca.errors import OrcaError, StoreFullError
from orca.model.allocation import Phase
from orca.model.connectivity import joined_namespaces
from orca.model.ids import AllocationId, NodeId
from orca.model.spec import RuntimeKind, ServiceSpec
from orca.model.units import WallMs

CHECK_S: Final = 5.0
DIRECTORIES_MAX: Final = 3
"""The status of a replica is sent to every node, so it names only those with the most files."""
_IDLE_FACTOR: Final = 100
"""After a search, the node pauses for this many times as long as that took."""
START_MARGIN_MS: Final = 10_000
"""A start lasts this long on either side of the time at which the node noticed it, unless the app listens earlier.

Without a health check, a replica is ready at once, although its entrypoint may still be writing its configuration.
"""
_START_MS_MAX: Final = 120_000
"""If the daemon has not seen a start, `ready_since_ms` is the time at which it adopted the replica."""
_PATH_LENGTH_MAX: Final = 200

_TRANSIENT_PLACES: Final = ("/run", "/var/run", "/var/lock", "/var/spool/cron")
_TRANSIENT_NAME: Final = re.compile(
    r"/\.?(tmp|temp|caches?|logs?)/|/__pycache__/|/_logs/|\.(log(\.\d+)?|pid|lock)$|/\.\w+_history$", re.IGNORECASE
)


def end_of_start(started_at_ms: WallMs, ready_since_ms: WallMs, opened_at_ms: WallMs | None) -> WallMs:
    """Return when the start of a ready replica ends. It has listened since `opened_at_ms`."""
    ready_ms = min(ready_since_ms, started_at_ms + _START_MS_MAX)
    entrypoint_ended_ms = started_at_ms + START_MARGIN_MS
    if opened_at_ms is not None:
        entrypoint_ended_ms = min(entrypoint_ended_ms, opened_at_ms)
    return WallMs(max(ready_ms, entrypoint_ended_ms))


def stray_directories(
    files: Iterable[OwnFile], disposable: Iterable[str], started_at_ms: WallMs, start_ended_ms: WallMs
) -> tuple[str, ...]:
    """Return the directories in which a replica has data. No I/O."""
    start_began_ms = started_at_ms - START_MARGIN_MS
    ignored_places = (*_TRANSIENT_PLACES, *disposable)

    counts: Counter[PurePosixPath] = Counter()
    for file in files:
        is_from_start = start_began_ms <= file.changed_at_ms <= start_ended_ms
        if is_from_start or not file.size_bytes or _TRANSIENT_NAME.search(file.path):
            continue
        path = PurePosixPath(file.path)
        if not any(path.is_relative_to(place) for place in ignored_places):
            # Nobody can mount a volume at the root, so a file there stands for itself.
            counts[path if path.parent == path.parent.parent else path.parent] += 1

    topmost = _merge_subdirectories(counts)
    return tuple(sorted(_printable(directory) for directory, _ in topmost.most_common(DIRECTORIES_MAX)))


def _merge_subdirectories(counts: Counter[PurePosixPath]) -> Counter[PurePosixPath]:
    """Replace directories that are near each other by the one that has them all, such as the years of uploads."""
    branches: dict[tuple[str, ...], list[PurePosixPath]] = {}
    for directory in counts:
        # Directories such as /var/lib belong to the system, so they are never the app's.
        depth = 4 if directory.parts[1] in {"usr", "var"} else 3
        branches.setdefault(directory.parts[:depth], []).append(directory)

    merged: Counter[PurePosixPath] = Counter()
    for directories in branches.values():
        common = PurePosixPath(posixpath.commonpath(directories))
        merged[common] = sum(counts[directory] for directory in directories)
    return merged


def _printable(directory: PurePosixPath) -> str:
    """A name may be long, and need not be UTF-8."""
    return str(directory).encode(errors="replace").decode()[:_PATH_LENGTH_MAX]


class StrayData:
    """Searches the replicas on `node` whose projects fail over, and calls `changed` when it finds something else."""

    def __init__(
        self,
        node: NodeId,
        state: Callable[[], ClusterState],
        observed: ObservedTable,
        changed: Callable[[AllocationId], None],
        wall: Callable[[], WallMs],
        environment: Environment,
    ) -> None:
        self._node = node
        self._state = state
        self._observed = observed
        self._changed = changed
        self._wall = wall
        self._environment = environment
        self._start_ends = load_start_ends(environment)
        self._openings = PortOpenings(wall, watch_s=START_MARGIN_MS / 1000)
        self.directories: dict[AllocationId, tuple[str, ...]] = {}

    def note_start(self, allocation: AllocationId, spec: ServiceSpec) -> None:
        """Note that a replica has just started."""
        # A container that shares another's network would seem to listen from its first moment.
        if _is_watched(spec) and "network" not in joined_namespaces(spec):
            self._openings.begin(allocation)

    def forget(self, allocation: AllocationId) -> None:
        """Note that a replica has been removed."""
        self._openings.forget(allocation)

    async def run(self, docker: DockerRuntime) -> None:
        """Run until cancelled."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._openings.run, docker)
            await self._search(docker)

    async def _search(self, docker: DockerRuntime) -> None:
        while True:
            began_at = trio.current_time()
            allocations = list(self._state().allocation_table.of_node(self._node))
            self.directories = {one: self.directories[one] for one in allocations if one in self.directories}
            for allocation in allocations:
                with suppress(OrcaError):  # the container has gone, or Docker is down
                    await self._check(docker, allocation)

            took_s = trio.current_time() - began_at
            await trio.sleep(min(max(CHECK_S, took_s * _IDLE_FACTOR), 300))

    async def _check(self, docker: DockerRuntime, allocation: AllocationId) -> None:
        status = self._observed.statuses.get(allocation)
        record = None if status is None else self._state().services.get(status.service)
        if status is None or record is None or status.phase is not Phase.RUNNING or not status.is_ready:
            return
        if status.started_at_ms is None or status.ready_since_ms is None:
            return

        found: tuple[str, ...] = ()
        if record.spec.failover is not None and _is_watched(record.spec):
            start_ended_ms = await self._start_end(allocation, status.started_at_ms, status.ready_since_ms)
            files = await docker.own_files(allocation)
            found = stray_directories(files, record.spec.failover.disposable, status.started_at_ms, start_ended_ms)
        if found != self.directories.get(allocation, ()):
            self.directories[allocation] = found
            self._changed(allocation)

    async def _start_end(self, allocation: AllocationId, started_at_ms: WallMs, ready_since_ms: WallMs) -> WallMs:
        """Return when the present run's start ends, and store that once it is past.

        A replica becomes ready again after a failed health check and after a restart of the daemon. That must not
        extend its start, or what clients have stored meanwhile would no longer be reported.
        """
        stored_ms = self._start_ends.get(allocation)
        if stored_ms is not None and stored_ms >= started_at_ms:
            return stored_ms

        ended_ms = end_of_start(started_at_ms, ready_since_ms, self._openings.opened_at_ms.get(allocation))
        if ended_ms <= self._wall():
            present = set(self._state().allocation_table.of_node(self._node))
            self._start_ends = {one: end_ms for one, end_ms in self._start_ends.items() if one in present}
            self._start_ends[allocation] = ended_ms
            with suppress(StoreFullError):  # the search goes on with the time that is in memory
                await save_start_ends(self._environment, self._start_ends)
        return ended_ms


def _is_watched(spec: ServiceSpec) -> bool:
    return spec.fails_over and spec.runtime is RuntimeKind.DOCKER and not spec.is_job
