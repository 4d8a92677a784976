"""Merge log streams by timestamp.

A turn of the event loop costs more than a line does. So a line waits only for a full or an empty channel, whose size
limits how long other tasks go without a turn.
"""

import heapq
from collections.abc import AsyncGenerator

import trio

from orca.model.monitoring.views import LogRecord


async def send_line[Line](channel: trio.MemorySendChannel[Line], record: Line) -> None:
    """Do the same as `channel.send`."""
    try:
        channel.send_nowait(record)
    except trio.WouldBlock:
        await channel.send(record)


async def merge_logs(readers: list[trio.MemoryReceiveChannel[LogRecord]]) -> AsyncGenerator[LogRecord]:
    """Yield the lines of all `readers` by timestamp, preserving the order within each reader."""
    heap: list[tuple[int, int, LogRecord]] = []
    for number in range(len(readers)):
        await _pull(readers, number, heap)
    while heap:
        _, number, record = heapq.heappop(heap)
        yield record
        await _pull(readers, number, heap)


async def _pull(
    readers: list[trio.MemoryReceiveChannel[LogRecord]], number: int, heap: list[tuple[int, int, LogRecord]]
) -> None:
    try:
        try:
            record = readers[number].receive_nowait()
        except trio.WouldBlock:
            record = await readers[number].receive()
    except trio.EndOfChannel:
        return
    heapq.heappush(heap, (record.at_ms, number, record))
