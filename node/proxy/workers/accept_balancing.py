"""Balance accepts between workers, using client counts in shared memory.

The kernel wakes every worker, and the first to run would otherwise accept a whole burst of long-lived connections.
"""

import mmap
import os
from typing import Final

from node.core.host.system_calls import create_memory_file

WORKERS_MAX: Final = 64
_BYTES: Final = 4 * WORKERS_MAX


def shared_counts() -> int:
    """Create the shared memory and return its descriptor."""
    descriptor = create_memory_file("orca-proxy")
    os.ftruncate(descriptor, _BYTES)
    return descriptor


class AcceptBalancer:
    """The shared counts as seen by worker number `place` of `workers`."""

    def __init__(self, descriptor: int, place: int, workers: int) -> None:
        self._counts = memoryview(mmap.mmap(descriptor, _BYTES)).cast("I")
        self._place = place
        self._workers = workers
        self._counts[place] = 0

    def is_ahead(self, clients: int) -> bool:
        """Publish this worker's client count and return whether it is clearly above the lowest."""
        self._counts[self._place] = clients
        least = min(self._counts[: self._workers])
        return clients > least + 1 + least // 8
