"""Hold a replica back until the replicas of other services that are giving up its data have stopped.

The scheduler orders the replicas of one service only. After a rename, the old writer belongs to another.
"""

from collections.abc import Callable
from typing import Final

import trio

from consensus.state.cluster import ClusterState
from consensus.state.queries.volumes.writers import WrittenData, held_data, written_data
from node.core.state.observed_state_watch import WatchedObservedTable
from node.runtime.bind_source_inspection import inspect_path
from orca.errors import NotAvailableError
from orca.model.ids import display_name
from orca.model.replicas.allocation import TERMINAL_PHASES, Allocation, DesiredStatus
from orca.model.spec.service import ServiceSpec
from orca.model.volumes.storage import needs_exclusive_data

WAIT_S: Final = 30.0
"""Allowed on top of the old replica's own timeouts. The start then fails and is retried, which shows the reason."""


class PreviousWriters:
    """Waits for stopping writers. `state` returns the current cluster state."""

    def __init__(self, state: Callable[[], ClusterState], observed: WatchedObservedTable) -> None:
        self._state = state
        self._observed = observed

    async def wait(self, allocation: Allocation, spec: ServiceSpec) -> None:
        """Return once `allocation` may open its data. Raises NotAvailableError if a writer is overdue."""
        began_at = trio.current_time()
        while True:
            seen = self._observed.changes
            if (found := await self._find(allocation, spec)) is None:
                return
            old, data = found
            with trio.move_on_at(began_at + data.spec.drain_timeout_s + data.spec.stop_timeout_s + WAIT_S) as scope:
                await self._observed.wait_change(seen)
            if scope.cancelled_caught:
                nodes = self._state().nodes
                node = nodes[old.node].name if old.node in nodes else old.node
                hint = "" if old.node == allocation.node else f"; once it is off for good, run `orca nodes rm {node}`"
                name = f"{display_name(old.service)}.{old.slot + 1}"
                raise NotAvailableError(f"{name} on {node} may still be writing to volume {data.volume.label}{hint}")

    async def _find(self, allocation: Allocation, spec: ServiceSpec) -> tuple[Allocation, WrittenData] | None:
        state, is_exclusive = self._state(), needs_exclusive_data(spec)
        wanted = written_data(state, spec, (allocation.slot,))
        for old, data in self._stopping(state, allocation, wanted):
            record = state.services.get(old.service)
            is_given_up = record is None or not any(data.overlaps(held) for held in held_data(state, record))
            for own in wanted:
                if old.node == allocation.node:
                    is_same = own.overlaps(data) or await _may_be_same_directory(own.path, data.path)
                    must_wait = is_given_up or is_exclusive
                else:  # a service that still shares the files must not block this one while its node is down
                    is_same = own.overlaps(data) and (own.volume.mount.shared or data.volume.mount.shared)
                    must_wait = is_given_up and (is_exclusive or needs_exclusive_data(data.spec))
                if is_same and must_wait:
                    return old, data
        return None

    def _stopping(
        self, state: ClusterState, allocation: Allocation, wanted: list[WrittenData]
    ) -> list[tuple[Allocation, WrittenData]]:
        """Return the writers of other services that were told to stop and are not known to have stopped."""
        is_shared = any(one.volume.mount.shared for one in wanted)
        candidates = state.allocations if is_shared else state.allocation_table.of_node(allocation.node)
        return [
            (one, data)
            for one in (candidates.values() if wanted else ())
            if one.desired is DesiredStatus.STOPPED
            and one.service != allocation.service
            and ((status := self._observed.statuses.get(one.id)) is None or status.phase not in TERMINAL_PHASES)
            for data in written_data(state, state.spec_of(one), (one.slot,))
        ]


async def _may_be_same_directory(path: str, old_path: str) -> bool:
    """A container keeps its directory when that is renamed, so a path that is gone may now be any other."""
    if not path or not old_path:
        return False
    old, new = await inspect_path(old_path), await inspect_path(path)
    return not old.exists or old.fingerprint.partition(" ")[0] == new.fingerprint.partition(" ")[0]
