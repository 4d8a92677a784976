"""The lease driver resumes after its task is restarted."""

from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import trio

from node.workloads.singletons.driver import Singletons
from node.workloads.singletons.watchdog_deadlines import Deadlines
from orca.model.ids import NodeId
from orca.model.spec.service import SingletonSpec
from orca.model.units import Instant
from tests.support.consensus.desired_state import make_spec
from tests.support.consensus.scheduler.fake_world import make_node
from tests.support.node.scheduling import Admitted


class Unguarded(Deadlines):
    def ensure_watchdog(self) -> None:
        """Nothing runs that it would have to end."""


async def test_interrupted_lease_request_is_retried(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("node.workloads.singletons.lease_machine.RETRY_S", 0.0)
    world = Admitted(nodes=(make_node("a"),))
    world.put(make_spec("db", singleton=SingletonSpec()))
    world.settle()
    asked: list[object] = []

    async def ask(question: object, answer: type, *, timeout_s: float) -> None:
        asked.append(question)
        run.cancel()
        await trio.sleep_forever()

    service: Any = SimpleNamespace(call=ask)
    singletons = Singletons(
        NodeId("n-a"), lambda: Instant(0), service, Unguarded(tmp_path, "", ()), changed=lambda: None
    )
    assert singletons.permits(world.state)
    for _ in range(2):
        with trio.move_on_after(20) as run:
            await singletons.run()
    assert len(asked) == 2
