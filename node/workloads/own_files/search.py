"""Report the data that this node's containers have outside their volumes, which no takeover or restore finds.

Nearly every container writes something to its own file system, so the report leaves out what an app can probably do
without. That is a guess, and must never decide which files are kept.
"""

import itertools
import re
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from pathlib import PurePosixPath
from typing import Final, NamedTuple

import trio

from consensus.state.cluster import ClusterState
from node.core.state.observed_state import ObservedTable
from node.runtime.docker import DockerRuntime
from node.runtime.docker.container.own_files import OwnFile, OwnFiles, in_search_thread
from orca.errors import OrcaError
from orca.model.ids import AllocationId, NodeId, ServiceId
from orca.model.replicas.allocation import Allocation, AllocationStatus, Phase
from orca.model.replicas.own_files import MOVED_BYTES_MAX, NAMED_FILES_MAX
from orca.model.spec.service import RuntimeKind, ServiceSpec
from orca.model.units import WallMs
from orca.model.volumes.storage import image_mounts

CHECK_S: Final = 5.0
START_MS: Final = 30_000
"""An entrypoint may write configuration for this long, and an app has created its usual files by then."""
_ROUNDS_WITHOUT_FAILOVER: Final = 12
"""Without failover, the result only warns of a move, so one round in so many is enough."""
_IDLE_FACTOR: Final = 100
"""After a search, the node pauses for this many times as long as that took."""
_PATH_BYTES_MAX: Final = 100
"""The status of a replica is sent to every node."""
_TRANSIENT: Final = re.compile(
    r"^/(run|var/run|var/lock|var/spool/cron)/|/\.?(tmp|temp|caches?|logs?)/|/__pycache__/|/_logs/"
    r"|\.(log(\.\d+)?|pid|lock)$|/\.\w+_history$",
    re.IGNORECASE,
)
_ACCOUNTS: Final = re.compile(r"/etc/g?shadow-?")
"""Entrypoints create their user at every first start."""


class Survey(NamedTuple):
    """Some of the `stray_files` that look like data, and whether the layer `has_files` of any kind."""

    stray_files: tuple[str, ...] = ()
    has_files: bool = False
    is_movable: bool = True


async def survey(own_files: OwnFiles, spec: ServiceSpec) -> Survey:
    """Describe what a container has outside its volumes now."""

    def search() -> Survey:
        listing = own_files.list_files(disposable_paths(spec))
        is_small = listing.is_whole and listing.disk_bytes <= MOVED_BYTES_MAX
        stray_files = name_stray_files(listing.files, own_files.start_times_ms)
        return Survey(stray_files, listing.has_files, is_movable=is_small and own_files.layer is not None)

    return await in_search_thread(search)


def name_stray_files(files: Iterable[OwnFile], start_times_ms: Sequence[WallMs]) -> tuple[str, ...]:
    """Return the first of the files that look like data, with one more than a message names if there are more."""
    paths = [file.path for file in files if _looks_like_data(file, start_times_ms)]
    paths.sort(key=lambda path: (path.count("/"), path))

    # Directories take turns, so that years of uploads do not hide a database elsewhere.
    directories: dict[tuple[str, ...], list[str]] = {}
    for path in paths:
        directories.setdefault(tuple(path.split("/")[1:-1][:3]), []).append(path)
    in_turns = filter(None, itertools.chain.from_iterable(itertools.zip_longest(*directories.values())))
    named = itertools.islice(in_turns, NAMED_FILES_MAX + 1)
    return tuple(path.encode(errors="replace")[:_PATH_BYTES_MAX].decode(errors="ignore") for path in named)


def _looks_like_data(file: OwnFile, start_times_ms: Sequence[WallMs]) -> bool:
    if not file.size_bytes or file.is_of_image or _TRANSIENT.search(file.path):
        return False
    is_secret = not (file.is_public or _ACCOUNTS.fullmatch(file.path))
    is_from_start = any(0 <= file.changed_at_ms - started_ms <= START_MS for started_ms in start_times_ms)
    is_configuration = file.path.startswith("/etc/") and is_from_start and not is_secret
    return not is_configuration


def disposable_paths(spec: ServiceSpec) -> tuple[str, ...]:
    """Return the paths that the user can do without. A deploy changes them without replacing the replica."""
    return () if spec.failover is None else spec.failover.disposable


class FileSearch:
    """Searches the replicas on `node`, and calls `changed` when the status of one has to follow."""

    def __init__(
        self,
        node: NodeId,
        state: Callable[[], ClusterState],
        observed: ObservedTable,
        changed: Callable[[AllocationId], None],
        wall: Callable[[], WallMs],
    ) -> None:
        self._node = node
        self._state = state
        self._observed = observed
        self._changed = changed
        self._wall = wall
        self._surveys: dict[AllocationId, Survey] = {}
        self._last_reported: dict[ServiceId, tuple[str, ...]] = {}

    def result_for(self, status: AllocationStatus) -> Survey:
        """Return what a replica is known or expected to have.

        A new replica has yet to write what its predecessors had. Its project must not seem protected until then.
        """
        if status.allocation in self._surveys:
            return self._surveys[status.allocation]
        record = self._state().services.get(status.service)
        if record is None or status.service not in self._last_reported:
            return Survey()

        # The deploy that has replaced the replica may have been the fix.
        targets = [mount.target for mount in (*record.spec.mounts, *image_mounts(record.spec, 0))]
        covered = (*targets, *disposable_paths(record.spec))
        paths = self._last_reported[status.service]
        return Survey(tuple(path for path in paths if not any(map(PurePosixPath(path).is_relative_to, covered))))

    async def run(self, docker: DockerRuntime) -> None:
        """Run until cancelled."""
        for round_number in itertools.count():
            began_at = trio.current_time()
            replicas = dict(self._state().allocation_table.of_node(self._node))
            self._surveys = {name: self._surveys[name] for name in replicas if name in self._surveys}
            is_full_round = round_number % _ROUNDS_WITHOUT_FAILOVER == 0
            for replica in replicas.values():
                with suppress(OrcaError):  # the container has gone, or Docker is down
                    await self._check(docker, replica, is_full_round=is_full_round)
            self._remember_reports()

            took_s = trio.current_time() - began_at
            await trio.sleep(min(max(CHECK_S, took_s * _IDLE_FACTOR), 300))

    async def _check(self, docker: DockerRuntime, replica: Allocation, *, is_full_round: bool) -> None:
        status = self._observed.statuses.get(replica.id)
        record = self._state().services.get(replica.service)
        if status is None or record is None or status.phase is not Phase.RUNNING or not status.is_ready:
            return
        spec = record.spec
        if spec.runtime is not RuntimeKind.DOCKER or spec.is_job or not (spec.fails_over or is_full_round):
            return

        found = await survey(await docker.own_files(replica.id), spec)
        is_starting = self._wall() < (status.started_at_ms or 0) + START_MS
        if found.stray_files or not is_starting or replica.id in self._surveys:
            self._surveys[replica.id] = found
        self._changed(replica.id)

    def _remember_reports(self) -> None:
        """Note what any node reports of each project that fails over, because the next replica may be placed here."""
        state = self._state()
        reported = {}
        for record in state.service_table.of_projects(*state.failover):
            statuses = (self._observed.statuses.get(name) for name in state.allocation_table.of_service(record.id))
            running = [status for status in statuses if status is not None and status.phase is Phase.RUNNING]
            if running:
                reported[record.id] = max((status.stray_files for status in running), key=len)
            elif record.id in self._last_reported:
                reported[record.id] = self._last_reported[record.id]
        self._last_reported = reported
