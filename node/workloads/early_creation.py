"""Fetch the image and create the container of a replica that a rollout will place on this node next.

See `consensus.scheduler.reconciliation.upcoming_replicas`. Nothing here starts a container, and a failure only
costs time: the reconciler repeats each step once the replica is placed. It also removes what an earlier daemon has
left.
"""

from collections.abc import Callable
from contextlib import suppress

import structlog
import trio

from consensus.state.cluster import ClusterState
from consensus.state.records.services import ServiceRecord
from node.core.tasks.wakeup import Wakeup
from node.runtime.docker.runtime import DockerRuntime
from node.workloads.reconciler.events_and_effects import Assignment
from node.workloads.start_preparation import WorkloadBuilder
from orca.errors import OrcaError
from orca.model.ids import AllocationId, NodeId
from orca.model.replicas.allocation import Allocation
from orca.model.secrets.references import secrets_of
from orca.model.spec.service import ServiceSpec

_log = structlog.get_logger("orca.reconciler")


class EarlyCreation:
    """Creates the upcoming replicas of `node`, and removes them if the reconciler never does."""

    def __init__(
        self, node: NodeId, state: Callable[[], ClusterState], docker: DockerRuntime, builder: WorkloadBuilder
    ) -> None:
        self._node = node
        self._state = state
        self._docker = docker
        self._builder = builder
        self._changed = Wakeup()
        self._locks: dict[AllocationId, trio.Lock] = {}

    def on_state(self) -> None:
        """Note that the cluster state has changed."""
        self._changed.notify()

    async def wait(self, allocation: AllocationId) -> None:
        """Wait for a creation in progress. None begins after its replica was placed."""
        if allocation in self._locks:
            async with self._locks[allocation]:
                pass

    def forget(self, allocation: AllocationId) -> None:
        """Note that the reconciler has removed the replica's container."""
        self._locks.pop(allocation, None)

    async def run(self) -> None:
        """Follow the cluster state until cancelled."""
        async with trio.open_nursery() as nursery:
            while True:
                heard, state, upcoming = self._changed.count, self._state(), self._upcoming()
                for name in upcoming.keys() - self._locks.keys():
                    lock = self._locks[name] = trio.Lock()
                    nursery.start_soon(self._create, upcoming[name], state.spec_of(upcoming[name]), lock)
                for name in [one for one in self._locks if one not in upcoming and one not in state.allocations]:
                    nursery.start_soon(self._remove, name, self._locks.pop(name))
                await self._changed.wait(heard)

    def _upcoming(self) -> dict[AllocationId, Allocation]:
        records = self._state().service_table.where(_has_upcoming)
        return {one.id: one for record in records for one in record.rollout.upcoming if one.node == self._node}

    async def _create(self, allocation: Allocation, spec: ServiceSpec, lock: trio.Lock) -> None:
        try:
            await self._docker.fetch_image(spec, lambda _progress: None)
            async with lock:
                # A node gets secrets only for the replicas that are placed on it.
                if allocation.id in self._upcoming() and not secrets_of(spec):
                    await self._docker.create(await self._builder.build(Assignment(allocation=allocation, spec=spec)))
        except (OrcaError, OSError) as error:
            _log.debug("cannot create a replica early", allocation=allocation.id, reason=str(error))

    async def _remove(self, allocation: AllocationId, lock: trio.Lock) -> None:
        async with lock:
            with suppress(OrcaError, OSError):  # the reconciler finds it when the engine is back
                await self._docker.remove(allocation)
                await self._builder.clean_up(allocation)


def _has_upcoming(record: ServiceRecord) -> bool:
    return bool(record.rollout.upcoming)
