"""Drive the ownership fence: confirm the state after a start, and store the revision that it depends on."""

from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

import trio

from consensus.driver import ReplicaDriver
from node.app_data.volumes.transfer.local_volumes import on_disk
from node.app_data.volumes.transfer.ownership_fence import OwnershipFence
from node.runtime.volume_directory import write_durably
from orca.errors import OrcaError
from orca.model.ids import NodeId, StateRevision

RETRY_S: Final = 0.25
_UNKNOWN: Final = StateRevision(2**63)


class OwnershipCheck:
    """Holds the node's fence. `directory` is where transfers keep their small files."""

    def __init__(self, node: NodeId, replica: ReplicaDriver, directory: Path, *, changed: Callable[[], None]) -> None:
        self._replica = replica
        self._changed = changed
        self.directory = directory
        self._path = directory / "served-at"
        self.fence = OwnershipFence(node, _load(self._path))
        self._lock = trio.Lock()

    async def confirm(self) -> None:
        """Lift the fence as soon as the state is up to date."""
        while not self.fence.is_confirmed:
            with suppress(OrcaError):
                await self._replica.read_barrier()
                break
            await trio.sleep(RETRY_S)
        self.fence.is_confirmed = True
        self._changed()

    async def record_copy(self) -> None:
        """Call before another node takes a complete copy. Raises ConflictError."""
        async with self._lock:
            await on_disk(self._path.parent.mkdir, mode=0o700, exist_ok=True)
            await on_disk(write_durably, self._path, f"{self._replica.state.revision:020}".encode())


def _load(path: Path) -> StateRevision:
    """Return 0 if there is no file. One that is damaged fences every volume until the state is confirmed."""
    try:
        text = path.read_bytes()
    except FileNotFoundError:
        return StateRevision(0)
    except OSError:
        return _UNKNOWN
    return StateRevision(int(text)) if len(text) == 20 and text.isdigit() and int(text) else _UNKNOWN
