"""The dependencies that all transfer jobs share."""

from dataclasses import dataclass
from pathlib import Path
from typing import Final

import trio

from consensus.driver import ReplicaDriver
from consensus.state.cluster import ClusterState, Outcome
from consensus.state.commands import Command
from consensus.state.handlers.results_and_validation import TEXT_MAX
from node.app_data.volumes.transfer.local_volumes import LocalVolumes
from node.core.monitoring.event_identity import Record
from node.core.state.observed_state_watch import WatchedObservedTable
from node.mesh.driver import Mesh
from orca.errors import OrcaError
from orca.model.ids import NodeId
from orca.timing.clock_rng_ids import Clock, IdSource

RETRY_S: Final = 1.0


@dataclass(frozen=True, kw_only=True)
class TransferContext:
    """`directory` holds the small files in which transfers keep their local state."""

    node: NodeId
    name: str
    clock: Clock
    ids: IdSource
    replica: ReplicaDriver
    observed: WatchedObservedTable
    mesh: Mesh
    volumes: LocalVolumes
    record: Record
    directory: Path

    @property
    def state(self) -> ClusterState:
        """The applied state."""
        return self.replica.state

    async def settle(self, command: Command) -> Outcome:
        """Propose `command` until it is known to be applied or rejected."""
        while True:
            try:
                return await self.replica.propose(command)
            except OrcaError:
                await trio.sleep(RETRY_S)


def failure_text(error: OrcaError) -> str:
    """Return an error as the state stores it."""
    return error.message[:TEXT_MAX].encode(errors="replace").decode() or error.code
