"""Regular checks that share their wake-ups."""

import trio

from node.core.clock.polling import sleep_until_poll


async def test_checks_that_began_apart_meet_and_are_never_late(autojump_clock):
    times = {}

    async def poll(delay_s, interval_s):
        await trio.sleep(delay_s)
        for _ in range(3):
            await sleep_until_poll(interval_s)
            times.setdefault(interval_s, []).append(trio.current_time())

    async with trio.open_nursery() as nursery:
        nursery.start_soon(poll, 0.3, 1)
        nursery.start_soon(poll, 0.7, 2)

    assert times == {1: [1, 2, 3], 2: [2, 4, 6]}
