"""A silent stream lasts as long as its node responds, and no longer."""

import pytest
import trio
import trio.testing

from orca.client.liveness import NodeSilentError, watched

HANGS_AT = 100


@pytest.mark.parametrize("wait", [lambda stream: stream.receive_some(), lambda stream: stream.send_all(b"unread")])
async def test_waiting_stream_fails_soon_after_its_node_hangs(autojump_clock, wait):
    streams = [trio.testing.lockstep_stream_pair()[0]]

    async def connect():
        if streams:
            return streams.pop()
        ours, theirs = trio.testing.memory_stream_pair()
        if trio.current_time() < HANGS_AT:
            await theirs.send_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n")
        return ours

    with pytest.raises(NodeSilentError):
        await wait(await watched(connect, "node")())
    assert HANGS_AT < trio.current_time() <= HANGS_AT + 10
