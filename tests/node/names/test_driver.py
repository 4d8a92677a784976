"""Names come as soon as the computer lets them."""

from ipaddress import IPv4Address
from types import SimpleNamespace
from typing import Any

import pytest
import trio

from node.names import driver


async def test_a_start_that_fails_is_tried_again_ever_more_slowly(
    autojump_clock: trio.abc.Clock, monkeypatch: pytest.MonkeyPatch, nursery: trio.Nursery
) -> None:
    tries: list[tuple[float, str]] = []
    serving = trio.Event()

    class BusyKernel:
        objection = str

        async def install(self, port: int) -> None: ...

        async def run(self) -> None: ...

        async def have_address(self) -> None:
            tries.append((trio.current_time(), names.problem))
            if len(tries) < 3:
                raise OSError("busy")

    async def serve(listener: trio.SocketListener) -> None:
        serving.set()

    monkeypatch.setattr(driver, "DNS_PORT", 0)
    around: Any = SimpleNamespace(node_address=IPv4Address("127.0.0.1"), range=None, any_left=lambda: True, serve=serve)
    names = driver.Names(around, around, around, BusyKernel(), BusyKernel())
    names.need()
    nursery.start_soon(names.run)
    await trio.sleep(4)
    assert tries == [(0, ""), (1, "busy"), (3, "busy")]
    await serving.wait()
    assert not names.problem
