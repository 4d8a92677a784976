"""Only the runtime's word ends a probation."""

from types import SimpleNamespace

import pytest
import trio

from node.runtime.interface import InstanceState
from node.workloads.health.probation import Probation
from orca.errors import RuntimeUnavailableError


class Engine:
    def __init__(self, state):
        self.state = state

    async def status(self, _allocation):
        if self.state is None:
            raise RuntimeUnavailableError("down")
        return SimpleNamespace(state=self.state)


@pytest.mark.parametrize("state", [InstanceState.EXITED, None])
async def test_silence_of_the_engine_is_not_taken_for_survival(nursery, autojump_clock, state):
    passed, engine = [], Engine(state)
    probation = Probation(passed.append)
    await nursery.start(probation.run)
    probation.begin("a", engine)
    await trio.sleep(5)
    assert (passed, "a" in probation) == ([], True)
    engine.state = InstanceState.RUNNING
    await trio.sleep(2)
    assert (passed, "a" in probation) == (["a"], False)


async def test_short_runs_do_not_add_up(nursery, autojump_clock):
    passed = []
    probation = Probation(passed.append)
    await nursery.start(probation.run)
    for _ in range(3):
        probation.begin("a", Engine(InstanceState.RUNNING))
        await trio.sleep(0.9)
        probation.interrupt("a")
    await trio.sleep(5)
    assert (passed, "a" in probation) == ([], True)
