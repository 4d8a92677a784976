"""What containers use, asked of the engine without a thread.

Older engines take their samples once a second and let each question wait for that. So many are asked at once, and
apart from the SDK's calls, where a start would queue behind them.
"""

from typing import Any, Final

import msgspec
import trio

from node.runtime.docker.connection import Engine
from orca.errors import InstanceNotFoundError

SAMPLES_MAX: Final = 100
SAMPLE_TIMEOUT_S: Final = 10.0


class Samples:
    """The questions that are open with one engine."""

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self._room = trio.CapacityLimiter(SAMPLES_MAX)

    async def take(self, container: str) -> dict[str, Any]:
        """One sample of its statistics, without the second one that the engine would wait another second for.

        Raises EngineRefusedError, RuntimeUnavailableError, and InstanceNotFoundError when it went away meanwhile.
        """
        target = self._engine.target(f"/containers/{container}/stats", {"stream": "0", "one-shot": "1"})
        async with self._room:
            try:
                reply: dict[str, Any] = await self._engine.get_json(target, timeout_s=SAMPLE_TIMEOUT_S)
            except msgspec.DecodeError as error:
                raise InstanceNotFoundError(f"Docker has no sample of container {container[:12]}") from error
        return reply
