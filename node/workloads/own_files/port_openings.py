"""Note when a container that has just started first accepts connections. From then on, it may write clients' data."""

from collections.abc import Callable
from contextlib import suppress
from typing import Final

import trio

from node.runtime.docker import DockerRuntime
from orca.errors import OrcaError
from orca.model.ids import AllocationId
from orca.model.units import WallMs

POLL_S: Final = 0.2


class PortOpenings:
    """The times at which replicas were first seen to listen. Each start is watched for at most `watch_s`."""

    def __init__(self, wall: Callable[[], WallMs], watch_s: float) -> None:
        self._wall = wall
        self._watch_s = watch_s
        self._deadlines: dict[AllocationId, float] = {}
        self._has_begun = trio.Event()
        self.opened_at_ms: dict[AllocationId, WallMs] = {}

    def begin(self, allocation: AllocationId) -> None:
        """Watch a run that has just started."""
        self.opened_at_ms.pop(allocation, None)
        self._deadlines[allocation] = trio.current_time() + self._watch_s
        self._has_begun.set()

    def forget(self, allocation: AllocationId) -> None:
        """Drop all that is known about a replica."""
        self.opened_at_ms.pop(allocation, None)
        self._deadlines.pop(allocation, None)

    async def run(self, docker: DockerRuntime) -> None:
        """Run until cancelled. It sleeps while no start is being watched."""
        while True:
            while self._deadlines:
                for allocation in list(self._deadlines):
                    await self._check(docker, allocation)
                await trio.sleep(POLL_S)

                # A replica that never listens, such as a worker, is given up.
                now = trio.current_time()
                self._deadlines = {one: deadline for one, deadline in self._deadlines.items() if deadline > now}

            self._has_begun = trio.Event()
            await self._has_begun.wait()

    async def _check(self, docker: DockerRuntime, allocation: AllocationId) -> None:
        with suppress(OrcaError):  # the container has gone, or Docker is down
            listeners = await docker.listeners(allocation) or ()

            # An entrypoint may set up its database through a temporary server on loopback, which no client reaches.
            is_open = any(not listener.is_loopback for listener in listeners)
            if is_open and allocation in self._deadlines:
                del self._deadlines[allocation]
                self.opened_at_ms[allocation] = self._wall()
