"""Run background tasks for the duration of a block."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import trio


@asynccontextmanager
async def task_scope() -> AsyncIterator[trio.Nursery]:
    """Open a nursery that is cancelled when the block ends, and that raises its first error without a group."""
    first: Exception | None = None
    try:
        async with trio.open_nursery() as nursery:
            yield nursery
            nursery.cancel_scope.cancel()
    except* Exception as group:  # noqa: BLE001 - raised below, where it keeps its own cause
        first = group.exceptions[0]
    if first is not None:
        raise first
