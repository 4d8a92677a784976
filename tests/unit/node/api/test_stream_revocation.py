"""A download whose token is revoked must not look complete."""

from contextlib import asynccontextmanager

import pytest
import trio

from node.api.stream_revocation import until_revoked
from orca.errors import UnauthorizedError
from orca.http import StreamResponse


async def test_download_is_cut_off_instead_of_ending_with_an_error_line(autojump_clock):
    @asynccontextmanager
    async def content():
        send, receive = trio.open_memory_channel(1)
        send.send_nowait(b"first half")
        yield receive

    async def standing():
        await trio.sleep(1)
        return UnauthorizedError("revoked")

    download = StreamResponse(headers=(("content-type", "application/octet-stream"),), content=content())
    async with until_revoked(download, standing, None).content as chunks:
        assert await anext(chunks) == b"first half"
        with pytest.raises(UnauthorizedError):
            await anext(chunks)
