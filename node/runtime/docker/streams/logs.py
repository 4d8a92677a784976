"""Read a container's logs, following them across restarts."""

from collections.abc import AsyncGenerator
from contextlib import aclosing
from typing import Final

import trio

from node.runtime.docker.container_state_record import Record
from node.runtime.docker.engine.connection import Engine, deadline
from node.runtime.docker.engine.stream_frames import EngineStreamError, LogReader
from node.runtime.docker.errors import DockerApiError, as_error
from node.runtime.interface import LogLine
from orca.errors import InstanceNotFoundError, RuntimeFailedError, RuntimeUnavailableError
from orca.model.units import WallMs

HEAD_TIMEOUT_S: Final = 15.0
READ_TIMEOUT_S: Final = 30.0
"""Read timeout when not following; the engine only has to read the log from disk."""

REOPEN_PAUSE_S: Final = 0.1
"""The engine may close a dead container's stream before it publishes the exit."""

RECHECK_S: Final = 30.0


async def read_lines(
    engine: Engine, record: Record, *, now_ms: WallMs, follow: bool, tail: int | None, since_ms: WallMs | None
) -> AsyncGenerator[LogLine]:
    """Yield the log lines of the container in `record`.

    The engine ends a followed log when the process exits, so this waits for a restart and resumes after the last line.
    """
    # The engine's `since` is inclusive and in nanoseconds; skip the whole millisecond.
    after_ns = 0 if since_ms is None else (since_ms + 1) * 10**6 - 1
    is_first = True
    while not record.is_removed:
        changed, reader = record.changed, LogReader(after_ns)
        try:
            async with aclosing(_stream(engine, record, reader, follow=follow, tail=tail)) as lines:
                async for line in lines:
                    yield line
        except InstanceNotFoundError:
            if is_first:
                raise
            return
        except RuntimeUnavailableError:
            if not follow:
                raise
        if not follow:
            return
        # Lines that `tail` skipped must not reappear after reconnecting.
        after_ns = reader.last_ns if reader.has_lines or tail is None else max(after_ns, now_ms * 10**6)
        tail, is_first = None, False
        await _wait_for_more(record, changed)


async def _wait_for_more(record: Record, changed: trio.Event) -> None:
    if record.is_running:
        await trio.sleep(REOPEN_PAUSE_S)
    else:
        with trio.move_on_after(RECHECK_S):
            await changed.wait()


async def _stream(
    engine: Engine, record: Record, reader: LogReader, *, follow: bool, tail: int | None
) -> AsyncGenerator[LogLine]:
    query = {"stdout": "1", "stderr": "1", "timestamps": "1", "follow": "1" if follow else "0"}
    query["tail"] = "all" if tail is None else str(tail)
    if reader.last_ns:
        query["since"] = f"{reader.last_ns // 10**9}.{reader.last_ns % 10**9:09}"
    target = engine.target(f"/containers/{record.container}/logs", query)
    try:
        async with engine.exchange("GET", target, head_timeout_s=HEAD_TIMEOUT_S) as exchange:
            while True:
                if follow:
                    chunk = await exchange.receive()  # no deadline: the workload may be silent
                else:
                    with deadline(READ_TIMEOUT_S, f"Docker did not send the log of replica {record.allocation}"):
                        chunk = await exchange.receive_many()
                for line in () if chunk == b"" else reader.feed(chunk or b""):
                    yield line
                if chunk is None:
                    return
    except DockerApiError as refusal:
        raise as_error(refusal, f"read the log of replica {record.allocation}") from refusal
    except ValueError as error:
        if follow and isinstance(error, EngineStreamError):
            return  # the caller resumes after the last line
        raise RuntimeFailedError(f"cannot read the log of replica {record.allocation}: {error}") from error
