"""A log from a superseded epoch is set aside once, even if a step fails."""

from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

import trio

from node.cluster.replication.quorum_recovery import QuorumRecovery
from node.core.supervisor import supervise
from node.core.wakeup import Wakeup
from orca.model.event import EventKind, Severity


async def test_superseded_epoch_is_remembered_across_a_task_restart(autojump_clock: trio.abc.Clock) -> None:
    told: list[EventKind] = []

    def record(kind: EventKind, message: str, severity: Severity) -> None:
        told.append(kind)

    async def start_blank(forget: Callable[[], None], epoch: int) -> None:
        await trio.sleep(1)
        if not told:
            raise RuntimeError("a defect")
        forget()

    around: Any = SimpleNamespace(start_blank=start_blank, raft=SimpleNamespace(epoch=0))
    recovery = QuorumRecovery(
        around, around, around, around, around, alive=list, set_aside=str, record=record, changed=Wakeup()
    )
    recovery.outranked(7)
    with trio.move_on_after(30):
        await supervise("outranking", recovery.run, record)
    assert told == [EventKind.PART_FAILED, EventKind.GROUP_OUTRANKED]
