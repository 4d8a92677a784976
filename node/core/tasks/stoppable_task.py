"""A task whose end can be awaited, so that what follows does not overlap with it."""

from collections.abc import Awaitable, Callable

import trio


class StoppableTask:
    """Runs `run` in `nursery`."""

    def __init__(self, nursery: trio.Nursery, run: Callable[[], Awaitable[None]]) -> None:
        self._scope = trio.CancelScope()
        self._ended = trio.Event()
        nursery.start_soon(self._run, run)

    @property
    def is_running(self) -> bool:
        """Whether it has yet to end."""
        return not self._ended.is_set()

    async def stop(self) -> None:
        """Cancel the task and wait for its end."""
        self._scope.cancel()
        await self._ended.wait()

    async def _run(self, run: Callable[[], Awaitable[None]]) -> None:
        with self._scope:
            await run()
        self._ended.set()
