"""On the leader, set up the standbys that services declare."""

from typing import Final

import trio

from consensus.driver import ReplicaDriver
from consensus.state.queries.volumes.declared_file_standbys import file_standby_changes
from node.app_data.volumes.volume_operations import VolumeOperations
from node.core.tasks.wakeup import Wakeup
from orca.errors import OrcaError
from orca.model.access.roles_and_ca_states import Author

_CHECK_S: Final = 2.0
_AUTHOR: Final = Author(actor="standby")


class FileStandbyReconciler:
    """`failures` says by volume why its standby cannot be set up."""

    def __init__(self, replica: ReplicaDriver, volumes: VolumeOperations) -> None:
        self._replica = replica
        self._volumes = volumes
        self.failures: dict[str, str] = {}

    async def run(self, decided: Wakeup) -> None:
        """Run until cancelled. `decided` signals changes of the state and of the leader."""
        while True:
            heard = decided.count
            failures = {}
            for volume, request in list(file_standby_changes(self._replica.state)) if self._replica.is_leader else ():
                try:
                    await self._volumes.apply_file_standby(volume, request, _AUTHOR)
                except OrcaError as error:
                    failures[volume] = f"cannot set up the standby: {error.message}"
            self.failures = failures

            await trio.sleep(_CHECK_S)
            if not failures:
                await decided.wait(heard)
