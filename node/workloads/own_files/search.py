"""Search this node's containers for data outside their volumes, which no takeover or restore finds."""

import itertools
from collections.abc import Callable
from contextlib import suppress
from typing import Final

import trio

from consensus.state.cluster import ClusterState
from node.core.state.observed_state import ObservedTable
from node.runtime.docker import DockerRuntime
from node.runtime.docker.container.own_files import OwnFiles, in_search_thread
from node.store.lmdb_environment import Environment
from node.store.start_ends import load_start_ends, save_start_ends
from node.workloads.own_files.layers import inherited_at_ms
from node.workloads.own_files.port_openings import PortOpenings
from node.workloads.own_files.survey import START_MARGIN_MS, Start, Survey, end_of_start, survey_files
from orca.errors import OrcaError, StoreFullError
from orca.model.ids import AllocationId, NodeId
from orca.model.replicas.allocation import Allocation, Phase
from orca.model.spec.connectivity import joined_namespaces
from orca.model.spec.service import RuntimeKind, ServiceSpec
from orca.model.units import WallMs

CHECK_S: Final = 5.0
_ROUNDS_WITHOUT_FAILOVER: Final = 12
"""Without failover, the result only warns of a move, so one round in so many is enough."""
_IDLE_FACTOR: Final = 100
"""After a search, the node pauses for this many times as long as that took."""


class FileSearch:
    """Searches the replicas on `node`, and calls `changed` when it finds something else."""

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
        self.surveys: dict[AllocationId, Survey] = {}

    def note_start(self, allocation: AllocationId, spec: ServiceSpec) -> None:
        """Note that a replica has just started."""
        # A container that shares another's network would seem to listen from its first moment.
        if spec.fails_over and _is_watched(spec) and "network" not in joined_namespaces(spec):
            self._openings.begin(allocation)

    def forget(self, allocation: AllocationId) -> None:
        """Note that a replica has been removed."""
        self._openings.forget(allocation)

    async def run(self, docker: DockerRuntime) -> None:
        """Run until cancelled."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._openings.run, docker)
            await self._search(docker)

    async def survey(self, replica: Allocation, own_files: OwnFiles) -> Survey:
        """Classify the files that a replica has now."""
        noticed_at_ms, ended_at_ms = await self._start_of(replica.id)
        disposable = disposable_paths(self._state(), replica)
        layer = own_files.layer

        def search() -> Survey:
            listing = own_files.list_files(disposable)
            start = Start(noticed_at_ms, ended_at_ms, None if layer is None else inherited_at_ms(layer))
            return survey_files(listing.files, start, can_be_copied=layer is not None and listing.is_whole)

        return await in_search_thread(search)

    async def _search(self, docker: DockerRuntime) -> None:
        for round_number in itertools.count():
            began_at = trio.current_time()
            replicas = dict(self._state().allocation_table.of_node(self._node))
            self.surveys = {name: self.surveys[name] for name in replicas if name in self.surveys}
            is_full_round = round_number % _ROUNDS_WITHOUT_FAILOVER == 0
            for replica in replicas.values():
                with suppress(OrcaError):  # the container has gone, or Docker is down
                    await self._check(docker, replica, is_full_round=is_full_round)

            took_s = trio.current_time() - began_at
            await trio.sleep(min(max(CHECK_S, took_s * _IDLE_FACTOR), 300))

    async def _check(self, docker: DockerRuntime, replica: Allocation, *, is_full_round: bool) -> None:
        status = self._observed.statuses.get(replica.id)
        record = self._state().services.get(replica.service)
        if status is None or record is None or status.phase is not Phase.RUNNING or not status.is_ready:
            return
        if not (record.spec.fails_over or is_full_round):
            return

        found = Survey()
        if _is_watched(record.spec):
            found = await self.survey(replica, await docker.own_files(replica.id))
        # The status changes with the same files too, if a deploy has turned failover on.
        if found.directories or found != self.surveys.get(replica.id, Survey()):
            self.surveys[replica.id] = found
            self._changed(replica.id)

    async def _start_of(self, allocation: AllocationId) -> tuple[WallMs, WallMs]:
        """Return when the latest run began, and when its start ends. Without a status, it is taken to end now."""
        status = self._observed.statuses.get(allocation)
        if status is None or status.started_at_ms is None:
            return self._wall(), self._wall()
        ready_since_ms = status.ready_since_ms or status.started_at_ms
        return status.started_at_ms, await self._start_end(allocation, status.started_at_ms, ready_since_ms)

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


def disposable_paths(state: ClusterState, replica: Allocation) -> tuple[str, ...]:
    """Return the paths that the user can do without. A deploy changes them without replacing the replica."""
    record = state.services.get(replica.service)
    return () if record is None or record.spec.failover is None else record.spec.failover.disposable


def _is_watched(spec: ServiceSpec) -> bool:
    return spec.runtime is RuntimeKind.DOCKER and not spec.is_job
