"""Break a streaming connection whose node has died or hangs.

Silence proves nothing: a log may be idle, and a command may not read its input. So while a read or write waits, the
node is checked by other means, which works with a node of any release.
"""

import contextlib
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final

import trio

from orca.client.task_scope import task_scope
from orca.errors import OrcaError
from orca.http import Connect, HttpClient
from orca.release import USER_AGENT

type IsAlive = Callable[[], Awaitable[bool]]

QUIET_S: Final = 2.0
RESPONSE_S: Final = 8
SILENT: Final = "it stopped responding"


class NodeSilentError(trio.BrokenResourceError):
    """The node stopped responding."""


class WatchedStream(trio.abc.Stream):
    """Raises NodeSilentError from a waiting read or write once `is_alive` returns False."""

    def __init__(self, stream: trio.abc.Stream, is_alive: IsAlive) -> None:
        self._stream = stream
        self._is_alive = is_alive
        self._is_silent = False

    async def receive_some(self, max_bytes: int | None = None) -> bytes | bytearray:
        """Receive data."""
        return await self._watched(partial(self._stream.receive_some, max_bytes))

    async def send_all(self, data: bytes | bytearray | memoryview) -> None:
        """Send data."""
        await self._watched(partial(self._stream.send_all, data))

    async def wait_send_all_might_not_block(self) -> None:
        """Wait for capacity."""
        await self._watched(self._stream.wait_send_all_might_not_block)

    async def aclose(self) -> None:
        """Close the connection."""
        if self._is_silent:
            await trio.aclose_forcefully(self._stream)
        else:
            await self._stream.aclose()

    async def _watched[T](self, operation: Callable[[], Awaitable[T]]) -> T:
        async with task_scope() as tasks:
            tasks.start_soon(self._fail_when_silent)
            return await operation()

    async def _fail_when_silent(self) -> None:
        while not self._is_silent:
            await trio.sleep(QUIET_S)
            if not await self._is_alive():
                self._is_silent = True
        raise NodeSilentError


def watched(connect: Connect, host: str) -> Connect:
    """Return a connector whose streams break when the node no longer responds on another connection."""
    check = _HealthCheck(connect, host)

    async def connect_watched() -> trio.abc.Stream:
        return WatchedStream(await connect(), check.is_alive)

    return connect_watched


class _HealthCheck:
    """Requests `/healthz` on behalf of all streams of a client. Any response counts."""

    def __init__(self, connect: Connect, host: str) -> None:
        self._http = HttpClient(connect, host=host, idle_connections_max=0)
        self._lock = trio.Lock()
        self._trusted_until = float("-inf")

    async def is_alive(self) -> bool:
        async with task_scope() as tasks:
            responded = trio.Event()
            tasks.start_soon(self._request, responded)
            # Counted in steps, so that the time for which this process was suspended or blocked is only one of them.
            for _ in range(RESPONSE_S):
                with trio.move_on_after(1):
                    await responded.wait()
        return responded.is_set()

    async def _request(self, responded: trio.Event) -> None:
        async with self._lock:
            while trio.current_time() >= self._trusted_until:
                with contextlib.suppress(OSError, OrcaError, trio.BrokenResourceError, trio.TooSlowError):
                    await self._http.request("GET", "/healthz", headers=(USER_AGENT,))
                    self._trusted_until = trio.current_time() + QUIET_S / 2
                    break
                await trio.sleep(1)
        responded.set()
