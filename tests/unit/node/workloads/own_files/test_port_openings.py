"""When a container that has just started counts as listening."""

import pytest
import trio

from node.workloads.own_files.port_openings import POLL_S, PortOpenings
from orca.errors import RuntimeFailedError
from orca.model.replicas.listener import Listener

WATCH_S = 10


class Engine:
    """Has one container, which listens on `host` unless that is None."""

    def __init__(self):
        self.host = None
        self.is_down = False
        self.calls = 0

    async def listeners(self, _allocation):
        self.calls += 1
        await trio.lowlevel.checkpoint()
        if self.is_down:
            raise RuntimeFailedError("Docker is down")
        return () if self.host is None else (Listener(host=self.host, port=80),)


def now_ms():
    return round(trio.current_time() * 1000)


@pytest.fixture
def engine():
    return Engine()


@pytest.fixture
async def openings(nursery, engine):
    openings = PortOpenings(now_ms, WATCH_S)
    nursery.start_soon(openings.run, engine)
    await trio.sleep(1)
    openings.begin("a")
    return openings


async def test_port_opens_when_others_can_connect_to_it(autojump_clock, openings, engine):
    engine.is_down = True
    await trio.sleep(1)
    engine.is_down = False
    engine.host = "127.0.0.1"
    await trio.sleep(2)
    assert openings.opened_at_ms == {}

    engine.host = "::"
    opened_at_ms = now_ms()
    await trio.sleep(WATCH_S)
    assert opened_at_ms <= openings.opened_at_ms["a"] <= opened_at_ms + POLL_S * 1000


async def test_worker_that_never_listens_is_watched_only_for_a_while(autojump_clock, openings, engine):
    await trio.sleep(WATCH_S + 1)
    calls = engine.calls
    await trio.sleep(3600)
    assert (engine.calls, openings.opened_at_ms) == (calls, {})


async def test_next_run_has_its_own_time(autojump_clock, openings, engine):
    engine.host = "::"
    await trio.sleep(60)

    restarted_at_ms = now_ms()
    openings.begin("a")
    assert openings.opened_at_ms == {}
    await trio.sleep(1)
    assert openings.opened_at_ms == {"a": restarted_at_ms}
