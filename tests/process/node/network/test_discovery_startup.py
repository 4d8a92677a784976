"""Service discovery starts as soon as the host lets it."""

import contextlib
from types import SimpleNamespace

import trio

from node.network.discovery_startup import ServiceDiscovery


async def test_failed_start_is_retried_with_backoff(autojump_clock, nursery):
    tries = []
    serving = trio.Event()

    class BusyHost:
        address = "127.0.0.1"
        unsupported_reason = str

        async def add_address(self): ...

        async def run(self): ...

        @contextlib.asynccontextmanager
        async def listening(self):
            async with trio.open_nursery():
                yield self.run

        async def install(self, port):
            tries.append((trio.current_time(), discovery.problem))
            if len(tries) < 3:
                raise OSError("busy")

        async def serve(self, listener, _neighbours):
            serving.set()

    host = BusyHost()
    discovery = ServiceDiscovery(host, SimpleNamespace(any_left=lambda: True), host, host, host, lambda: False)
    discovery.need()
    nursery.start_soon(discovery.run)
    await serving.wait()
    assert tries == [(0, ""), (1, "busy"), (3, "busy")]
    assert not discovery.problem
