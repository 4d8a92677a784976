"""Confirm that a replica has survived its first second.

The leader cannot tell that from a status that has not changed: the replica's daemon may be down, gossip late, or the
engine still cleaning up before it reports the exit.
"""

from collections.abc import Callable
from contextlib import suppress

import trio

from consensus.scheduler.reconciliation.rollout_pacing import PROBATION_S
from node.runtime.interface import InstanceState, Runtime
from orca.errors import OrcaError
from orca.model.ids import AllocationId


class Probation:
    """The replicas whose latest run is not known to have lasted. `passed` is called for each one that has."""

    def __init__(self, passed: Callable[[AllocationId], None]) -> None:
        self._passed = passed
        self._watches: dict[AllocationId, trio.CancelScope] = {}
        self._nursery: trio.Nursery | None = None

    def __contains__(self, allocation: AllocationId) -> bool:
        return allocation in self._watches

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Host the watches until cancelled."""
        async with trio.open_nursery() as self._nursery:
            task_status.started()
            await trio.sleep_forever()

    def begin(self, allocation: AllocationId, runtime: Runtime) -> None:
        """Watch a run that has just started."""
        assert self._nursery is not None, "a probation began before its driver ran"
        self.interrupt(allocation)
        scope = self._watches[allocation] = trio.CancelScope()
        self._nursery.start_soon(self._watch, allocation, runtime, scope)

    def interrupt(self, allocation: AllocationId) -> None:
        """Note that the run has ended. If that was early, the replica stays on probation."""
        if allocation in self._watches:
            self._watches[allocation].cancel()

    def forget(self, allocation: AllocationId) -> None:
        """Take the replica off probation without a verdict."""
        self.interrupt(allocation)
        self._watches.pop(allocation, None)

    async def _watch(self, allocation: AllocationId, runtime: Runtime, scope: trio.CancelScope) -> None:
        with scope:
            is_running = False
            while not is_running:
                await trio.sleep(PROBATION_S)
                with suppress(OrcaError):  # the engine is down, or the reconciler is about to learn of a removal
                    is_running = (await runtime.status(allocation)).state is InstanceState.RUNNING
        if not scope.cancel_called:
            del self._watches[allocation]
            self._passed(allocation)
