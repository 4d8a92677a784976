"""The output buffer against a model of Docker, which drops output that is still unread soon after an exit."""

import math

import pytest
import trio

from node.runtime.docker.streams.output_buffer import OutputBuffer
from node.runtime.interface import LogStream
from orca.errors import RuntimeFailedError

CHUNK = bytes(2**15)
ENGINE_CHUNKS, PIPE_CHUNKS = 32, 6


class Engine:
    def __init__(self, chunks, stall_s=0):
        self.unread, self.stall_s, self.exited_at = chunks, stall_s, math.inf

    async def read(self):
        await trio.lowlevel.checkpoint()
        if self.unread == ENGINE_CHUNKS + PIPE_CHUNKS:
            self.exited_at = trio.current_time()
            await trio.sleep(self.stall_s)
        if trio.current_time() >= self.exited_at + 2:
            self.unread = min(self.unread, ENGINE_CHUNKS)
        self.unread -= 1
        return (LogStream.STDOUT, CHUNK) if self.unread >= 0 else None

    async def is_running(self):
        if self.exited_at < math.inf:
            await trio.sleep_until(self.exited_at + 2 + self.stall_s)
        return self.exited_at == math.inf


async def read_slowly(nursery, engine, pause_s):
    buffer, total, received = OutputBuffer(engine.read, engine.is_running), engine.unread, 0
    nursery.start_soon(buffer.run)
    while await buffer.receive():
        received += 1
        assert total - engine.unread - received < 50, "the buffer is bounded"
        await trio.sleep(pause_s)
    return received


@pytest.mark.parametrize("pause_s", [0, 0.3, 3])
async def test_slow_reader_gets_all_output(nursery, autojump_clock, pause_s):
    assert await read_slowly(nursery, Engine(150), pause_s) == 150


async def test_output_that_was_read_too_late_is_an_error(nursery, autojump_clock):
    with pytest.raises(RuntimeFailedError):
        await read_slowly(nursery, Engine(150, stall_s=5), 1)
