"""Report how fresh this node's view of the replicated state is, and wait for a fresher one."""

from collections.abc import Callable
from contextlib import suppress

from consensus.driver import ReplicaDriver
from consensus.state.cluster import ClusterState
from orca.errors import OrcaError
from orca.model.ids import LogIndex, NodeId, StateRevision
from orca.model.observation import Observation
from orca.model.units import Instant
from orca.timing.clock_rng_ids import Clock


class StateReader:
    """`age_s` returns the time since this node was last known to be up to date."""

    def __init__(self, node: NodeId, clock: Clock, replica: ReplicaDriver, age_s: Callable[[], float]) -> None:
        self._node = node
        self._clock = clock
        self._replica = replica
        self._age_s = age_s
        self._caught_up_at: Instant | None = None

    def current_state(self) -> ClusterState:
        """Return the state as this node has applied it."""
        return self._replica.state

    def observation(self) -> Observation:
        """Return the observer, revision and age that every API response carries."""
        age_s = self._age_s()
        if self._caught_up_at is not None:
            age_s = min(age_s, self._clock.now() - self._caught_up_at)
        return Observation(
            observer=self._node,
            at_ms=self._clock.wall(),
            state_revision=self._replica.state.revision,
            age_ms=round(age_s * 1000),
        )

    async def catch_up(self) -> None:
        """Wait until everything committed before this call is applied (Raft §6.4). Raises like `read_barrier`."""
        asked_at = self._clock.now()
        await self._replica.read_barrier()
        self._caught_up_at = max(asked_at, self._caught_up_at or asked_at)

    async def catch_up_if_possible(self) -> None:
        """Catch up before a change, which itself reports a missing quorum."""
        with suppress(OrcaError):
            await self.catch_up()

    async def wait_state(self, revision: StateRevision) -> None:
        """Wait until the state is at `revision` or later."""
        await self._replica.wait_applied(LogIndex(int(revision)))
