"""Wake-up signals wake every waiter and are not missed during processing."""

import math

import trio
import trio.testing

from node.core.tasks.wakeup import Wakeup


async def test_every_waiter_is_woken(autojump_clock: trio.testing.MockClock) -> None:
    bell, woken = Wakeup(), []

    async def wait(name: str) -> None:
        await bell.wait(bell.count)
        woken.append(name)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(wait, "one")
        nursery.start_soon(wait, "other")
        await trio.testing.wait_all_tasks_blocked()
        assert not woken
        bell.notify()
    assert sorted(woken) == ["one", "other"]


async def test_signal_during_processing_is_not_missed(autojump_clock: trio.testing.MockClock) -> None:
    bell = Wakeup()
    heard = bell.count
    bell.notify()
    with trio.fail_after(1):
        await bell.wait(heard)


async def test_timed_wait_returns_without_a_signal(autojump_clock: trio.testing.MockClock) -> None:
    bell, began_at = Wakeup(), trio.current_time()
    await bell.wait(bell.count, 7.0)
    await bell.wait(bell.count, -math.inf)
    assert trio.current_time() - began_at == 7.0
