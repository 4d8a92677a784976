"""Fetch container stats from the engine without threads.

Older engines sample once a second and make each request wait for that. Requests therefore run concurrently and outside
the SDK pool, where they would delay starts.
"""

from typing import Any, Final

import msgspec
import trio

from node.runtime.docker.engine.connection import Engine
from orca.errors import InstanceNotFoundError

SAMPLES_MAX: Final = 100
SAMPLE_TIMEOUT_S: Final = 10.0


class StatsSampler:
    """Concurrency-limited stats requests to one engine."""

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self._room = trio.CapacityLimiter(SAMPLES_MAX)

    async def take(self, container: str) -> dict[str, Any]:
        """Fetch a one-shot sample, which avoids waiting another second for a second one.

        Raises DockerApiError, RuntimeUnavailableError, or InstanceNotFoundError if the container has gone.
        """
        target = self._engine.target(f"/containers/{container}/stats", {"stream": "0", "one-shot": "1"})
        async with self._room:
            try:
                reply: dict[str, Any] = await self._engine.get_json(target, timeout_s=SAMPLE_TIMEOUT_S)
            except msgspec.DecodeError as error:
                raise InstanceNotFoundError(f"Docker has no stats for container {container[:12]}") from error
        return reply
