"""The supervisor reports and restarts a failed task without affecting the others."""

from itertools import pairwise

import pytest
import trio
from trio.testing import MockClock

from node.core.tasks.supervisor import RESTART, start_supervised
from orca.model.events import EventKind, Severity


class Events:
    """What was recorded."""

    def __init__(self) -> None:
        self.messages: list[str] = []

    def __call__(self, kind: EventKind, message: str, severity: Severity, /) -> None:
        assert (kind, severity) == (EventKind.PART_FAILED, Severity.ERROR)
        self.messages.append(message)


@pytest.fixture
def events() -> Events:
    return Events()


async def test_failed_task_restarts_and_others_keep_running(autojump_clock: MockClock, events: Events) -> None:
    began: list[float] = []
    other = trio.Event()

    async def fails_within() -> None:
        """As most do: in a task of its own, so that what comes out is a group."""
        began.append(trio.current_time())
        async with trio.open_nursery() as nursery:
            nursery.start_soon(trio.sleep_forever)
            if len(began) < 4:
                raise KeyError("web")
            other.set()

    async with trio.open_nursery() as nursery:
        start_supervised(nursery, events, {"names": fails_within})
        with trio.fail_after(60):
            await other.wait()
        nursery.cancel_scope.cancel()
    assert [later - earlier for earlier, later in pairwise(began)] == [1, 2, 4]
    assert events.messages[0] == "background task 'names' crashed, restarting in 1s: KeyError: 'web'"


async def test_restart_backoff_is_capped_and_resets_after_a_long_run(autojump_clock: MockClock, events: Events) -> None:
    async def fails() -> None:
        await trio.sleep(RESTART.max_s + 1 if len(events.messages) == 9 else 0)
        raise OSError("the disk is gone")

    with trio.move_on_after(400):
        async with trio.open_nursery() as nursery:
            start_supervised(nursery, events, {"contents": fails})
    pauses = [message.partition("restarting in ")[2].partition("s:")[0] for message in events.messages[:11]]
    assert pauses == ["1", "2", "4", "8", "16", "32", "60", "60", "60", "1", "2"]


async def test_finished_or_cancelled_task_is_not_a_failure(autojump_clock: MockClock, events: Events) -> None:
    async def is_done() -> None:
        await trio.sleep(1)

    with trio.move_on_after(10):
        async with trio.open_nursery() as nursery:
            start_supervised(nursery, events, {"GPUs": is_done, "cron": trio.sleep_forever})
    assert events.messages == []
