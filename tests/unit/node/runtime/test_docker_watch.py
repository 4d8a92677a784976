"""Detection of hung and slow engines, on virtual time over in-memory streams."""

from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import asynccontextmanager
from functools import partial

import pytest
import trio
import trio.testing

from node.runtime.docker.container.stats import StatsSampler
from node.runtime.docker.engine.connection import Engine, engine_address
from node.runtime.docker.engine.event_watch import EngineLostError, EngineWatch
from node.runtime.docker.engine.response_parser import EngineEvent, ListedContainer
from node.runtime.docker.engine.sdk_threads import SdkPool
from node.runtime.docker.image.durability import ImageDurability
from node.runtime.docker.image.pull_and_build import Images
from node.workloads.local_logs_exec import STATS_DEADLINE_S
from orca.errors import InstanceNotFoundError, RuntimeUnavailableError
from orca.model.images.pins import ImagePin
from orca.model.spec.service import PullPolicy

DETECTION_S = 5.0
"""What is promised between the last word of an engine and its loss."""

EVENT = b'{"Type":"container","Action":"start","Actor":{"ID":"c1","Attributes":{"orca.allocation":"a1"}}}\n'


class MemoryEngine(Engine):
    """Answers at once, or after `answer_s`, until the moment `hangs_at`; says an event every `event_s`."""

    def __init__(self, nursery: trio.Nursery) -> None:
        super().__init__(engine_address("unix:///memory"))
        self.hangs_at = float("inf")
        self.answer_s = 0.0
        self.event_s = float("inf")
        self.last_word_at = 0.0
        self._nursery = nursery

    async def _connect(self) -> trio.abc.HalfCloseableStream:
        ours, theirs = trio.testing.memory_stream_pair()
        self._nursery.start_soon(self._serve, theirs)
        return ours

    async def _serve(self, stream: trio.abc.HalfCloseableStream) -> None:
        try:
            path = (await stream.receive_some(65536)).split(b" ")[1].partition(b"?")[0]
            if path == b"/events":
                await self._say(stream, b"HTTP/1.1 200 OK\r\n\r\n")
                while True:
                    await trio.sleep(self.event_s)
                    await self._say(stream, EVENT)
            if path.endswith(b"/stats"):
                await trio.sleep(self.answer_s)
                await self._say(stream, b"HTTP/1.1 200 OK\r\n\r\n" + (b"" if b"/removed/" in path else b"{}"))
                await stream.aclose()
                return
            if path == b"/_ping":
                await trio.sleep(self.answer_s)
            body = b"OK" if path == b"/_ping" else b"[]"
            await self._say(stream, b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n" + body)
        except trio.BrokenResourceError, trio.ClosedResourceError:
            return  # the caller has given up

    async def _say(self, stream: trio.abc.HalfCloseableStream, words: bytes) -> None:
        if trio.current_time() >= self.hangs_at:
            await trio.sleep_forever()
        self.last_word_at = trio.current_time()
        await stream.send_all(words)


@asynccontextmanager
async def following() -> AsyncGenerator[
    tuple[MemoryEngine, Callable[[], Awaitable[EngineLostError]], list[EngineEvent]]
]:
    """An engine, a function that follows it until it is lost, and the events so far."""
    events: list[EngineEvent] = []

    def synced(_: tuple[ListedContainer, ...]) -> None:
        pass

    async def handle(event: EngineEvent) -> None:
        events.append(event)

    async with trio.open_nursery() as nursery:
        engine = MemoryEngine(nursery)

        async def follow() -> EngineLostError:
            with pytest.raises(EngineLostError) as caught:
                await EngineWatch(engine, []).follow(synced, handle)
            return caught.value

        yield engine, follow, events
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize("hangs_at", [0.001, 1.0, 1.999, 2.0, 2.001, 3.5, 4.0, 100.3])
async def test_hung_engine_is_detected_within_five_seconds(
    autojump_clock: trio.testing.MockClock, hangs_at: float
) -> None:
    async with following() as (engine, follow, _):
        engine.hangs_at = trio.current_time() + hangs_at
        lost = await follow()
        assert lost.is_hung
        assert trio.current_time() - engine.last_word_at <= DETECTION_S
        assert trio.current_time() >= engine.hangs_at


async def test_hang_after_an_event_burst_is_detected_in_the_same_time(
    autojump_clock: trio.testing.MockClock,
) -> None:
    async with following() as (engine, follow, events):
        engine.event_s = 0.3
        engine.hangs_at = trio.current_time() + 30.0
        assert (await follow()).is_hung
        assert len(events) == 99
        assert trio.current_time() - engine.last_word_at <= DETECTION_S


async def test_engine_too_busy_to_ping_is_alive_while_it_sends_events(
    autojump_clock: trio.testing.MockClock,
) -> None:
    async with following() as (engine, follow, events):
        engine.answer_s, engine.event_s = 60.0, 2.2
        engine.hangs_at = trio.current_time() + 600.0
        assert (await follow()).is_hung
        assert len(events) == 272
        assert trio.current_time() >= engine.hangs_at - engine.event_s


async def test_engine_that_takes_two_seconds_for_a_ping_is_not_lost(autojump_clock: trio.testing.MockClock) -> None:
    async with following() as (engine, follow, _):
        engine.answer_s = 2.0
        with trio.move_on_after(3600.0) as hour:
            await follow()
        assert hour.cancelled_caught


async def test_hundreds_of_containers_are_measured_in_time_by_an_engine_that_samples_once_a_second(
    autojump_clock: trio.testing.MockClock,
) -> None:
    """Eight at a time, `orca stats` had no answer for 19 of 50."""
    async with following() as (engine, _, _):
        engine.answer_s, samples = 1.0, StatsSampler(engine)
        async with trio.open_nursery() as nursery:
            for number in range(400):
                nursery.start_soon(samples.take, f"c{number}")
        assert trio.current_time() < STATS_DEADLINE_S


async def test_container_that_is_removed_while_its_sample_is_waited_for_is_not_found() -> None:
    async with following() as (engine, _, _):
        with pytest.raises(InstanceNotFoundError):
            await StatsSampler(engine).take("removed")


@pytest.mark.parametrize("answer_s", [3.0, 8.0, 25.0])
async def test_slow_engine_soon_stays_available_and_its_hang_is_still_detected(autojump_clock, answer_s):
    async def handle(_):
        pass

    async with following() as (engine, _, _):
        engine.answer_s, engine.hangs_at = answer_s, 3600.0
        watch, losses = EngineWatch(engine, []), []
        while trio.current_time() < engine.hangs_at:
            await watch.connect()
            with pytest.raises(EngineLostError):
                await watch.follow(lambda _: None, handle)
            losses.append(trio.current_time())
        assert len(losses) <= 5
        assert losses[-2] < 200
        assert losses[-1] <= engine.hangs_at + 33


async def test_one_pause_does_not_delay_the_detection_of_the_next_hang(autojump_clock):
    async def handle(_):
        pass

    async with following() as (engine, _, _):
        watch = EngineWatch(engine, [])
        for _ in range(2):
            engine.hangs_at = float("inf")
            await watch.connect()
            engine.hangs_at = trio.current_time() + 1
            with pytest.raises(EngineLostError):
                await watch.follow(lambda _: None, handle)
            assert trio.current_time() - engine.last_word_at <= DETECTION_S


async def test_pull_survives_a_missed_ping_and_the_next_attempt_joins_it(autojump_clock, monkeypatch):
    pulls = []

    async def pull_slowly(self, pull):
        pulls.append("begun")
        await trio.sleep(60)
        pulls.append("finished")

    monkeypatch.setattr(Images, "_pull_from_registry", pull_slowly)
    async with trio.open_nursery() as nursery:
        calls = SdkPool("unix:///memory", 1)
        images = Images(MemoryEngine(nursery), calls, None, ImageDurability(None, None))
        prepare = partial(images.prepare, nursery, "app:1", ImagePin(), PullPolicy.ALWAYS, "shop", lambda _: None)

        async def miss_a_ping():
            await trio.sleep(10)
            calls.close("no response to a ping")

        calls.open(nursery, "1.41")
        nursery.start_soon(miss_a_ping)
        with pytest.raises(RuntimeUnavailableError):
            await prepare()
        calls.open(nursery, "1.41")
        await prepare()
    assert pulls == ["begun", "finished"]
