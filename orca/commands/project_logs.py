"""Read the logs of all services of a project, from one stream for each service."""

import heapq
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AbstractAsyncContextManager, AsyncExitStack, suppress
from typing import Final

import trio

from orca.client import NodeClient
from orca.errors import NotFoundError
from orca.model.ids import ProjectName, ServiceId
from orca.model.monitoring.views import LogRecord

type _OpenLogs = Callable[..., AbstractAsyncContextManager[AsyncIterator[LogRecord]]]
_POLL_S: Final = 1.0


async def read_merged(services: Sequence[ServiceId], open_logs: _OpenLogs, show: Callable[[LogRecord], None]) -> None:
    """Pass the lines of `services` to `show` in the order of their times."""
    streams: list[AsyncIterator[LogRecord]] = []
    heads: list[tuple[int, int, LogRecord]] = []

    async def advance(index: int) -> None:
        if (record := await anext(streams[index], None)) is not None:
            heapq.heappush(heads, (record.at_ms, index, record))

    async with AsyncExitStack() as stack:
        for service in services:
            with suppress(NotFoundError):  # removed meanwhile
                streams.append(await stack.enter_async_context(open_logs(service=service)))
                await advance(len(streams) - 1)
        while heads:
            _, index, record = heapq.heappop(heads)
            show(record)
            await advance(index)


async def follow_project(
    client: NodeClient, project: ProjectName, open_logs: _OpenLogs, show: Callable[[LogRecord], None]
) -> None:
    """Pass lines to `show` as they arrive, also from services and runs that appear later, until cancelled."""
    followed: dict[ServiceId, trio.CancelScope] = {}

    async def follow(service: ServiceId, scope: trio.CancelScope, options: dict[str, None]) -> None:
        with scope, suppress(NotFoundError):
            async with open_logs(service=service, follow=True, **options) as records:
                async for record in records:
                    show(record)

    options: dict[str, None] = {}
    async with trio.open_nursery() as nursery:
        while True:
            present = {one.id for one in (await client.services(project)).services}
            for service in followed.keys() - present:
                followed.pop(service).cancel()
            for service in sorted(present - followed.keys()):
                followed[service] = trio.CancelScope()
                nursery.start_soon(follow, service, followed[service], options)
            options = {"tail": None}  # every line of a later service is new
            await trio.sleep(_POLL_S)
