"""A log from a superseded epoch is set aside once, even if a step fails."""

from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

import pytest
import trio

from consensus.state.cluster import ClusterState
from consensus.state.records.access import AuditRecord
from node.cluster.replication.quorum_recovery import QuorumRecovery
from node.core.tasks.supervisor import supervise
from node.core.tasks.wakeup import Wakeup
from orca.model.events import EventKind, Severity
from tests.unit.consensus.raft.machine_harness import Bench


async def test_superseded_epoch_is_remembered_across_a_task_restart(autojump_clock: trio.abc.Clock) -> None:
    told: list[EventKind] = []

    def record(kind: EventKind, message: str, severity: Severity) -> None:
        told.append(kind)

    async def start_blank(forget: Callable[[], None], epoch: int) -> None:
        await trio.sleep(1)
        if not told:
            raise RuntimeError("a defect")
        forget()

    around: Any = SimpleNamespace(
        start_blank=start_blank, read_barrier=trio.lowlevel.checkpoint, raft=Bench().machine, state=ClusterState()
    )
    recovery = QuorumRecovery(
        around, around, around, around, around, alive=list, set_aside=str, record=record, changed=Wakeup()
    )
    recovery.outranked(7)
    with trio.move_on_after(30):
        await supervise("outranking", recovery.run, record)
    assert told == [EventKind.PART_FAILED, EventKind.GROUP_OUTRANKED]


def audited(subjects):
    fields = {"at_ms": 0, "actor": "ann", "action": "put_secrets", "result": "ok"}
    return ClusterState(audit={at: AuditRecord(index=at, subject=name, **fields) for at, name in subjects.items()})


@pytest.mark.parametrize(("kept", "is_lost"), [({1: "a", 2: "other"}, True), ({2: "b", 3: "c"}, False)])
async def test_only_changes_that_the_new_group_lacks_are_reported(kept, is_lost, autojump_clock):
    events = {}

    async def start_blank(forget, epoch):
        forget()

    async def read_barrier():
        replica.state = audited(kept)

    def record(kind, message, severity):
        events[kind] = message

    replica = SimpleNamespace(start_blank=start_blank, read_barrier=read_barrier, raft=Bench().machine)
    replica.state = audited({1: "a", 2: "b"})
    recovery = QuorumRecovery(
        replica, None, None, None, None, alive=list, set_aside=str, record=record, changed=Wakeup()
    )
    recovery.outranked(7)
    with trio.move_on_after(30):
        await recovery.run()
    assert (EventKind.GROUP_DISCARDED in events) is is_lost
    assert not is_lost or events[EventKind.GROUP_DISCARDED].endswith(": put_secrets b by ann")
