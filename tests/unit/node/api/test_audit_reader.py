"""Audit log queries: merging both rings, paging and filters."""

from types import SimpleNamespace

import pytest

from consensus.state.cluster import AuditRecord, ClusterState
from node.api.audit_reader import SCAN_BATCH, AuditLog
from orca.model.ids import LogIndex
from orca.model.units import WallMs


def record(index: int, actor: str, subject: str, result: str = "ok") -> AuditRecord:
    return AuditRecord(
        index=LogIndex(index), at_ms=WallMs(index * 1000), actor=actor, action="x", subject=subject, result=result
    )


@pytest.fixture
async def state() -> ClusterState:
    made = ClusterState()
    for index in range(1, 3 * SCAN_BATCH + 1):
        table = made.refusals if index % 3 == 0 else made.audit
        actor = "token:ci" if index % 2 else "unix:0"
        table[LogIndex(index)] = record(index, actor, f"shop/s{index % 10}", "forbidden" if index % 3 == 0 else "ok")
    return made


async def test_latest_records_are_listed_oldest_first_with_denials_interleaved(state: ClusterState) -> None:
    page = await AuditLog(SimpleNamespace(state=state)).page(limit=4)
    assert [(one.index, one.result) for one in page] == [
        (2997, "forbidden"), (2998, "ok"), (2999, "ok"), (3000, "forbidden"),
    ]  # fmt: skip
    before = await AuditLog(SimpleNamespace(state=state)).page(limit=2, before=LogIndex(2997))
    assert [one.index for one in before] == [2995, 2996]


async def test_audit_filters_by_actor_action_and_time(state: ClusterState) -> None:
    page = await AuditLog(SimpleNamespace(state=state)).page(
        limit=1000, actor="ci", subject="s7", since_ms=WallMs(2_900_000)
    )
    assert [one.index for one in page] == list(range(2907, 3001, 10))
    assert await AuditLog(SimpleNamespace(state=state)).page(limit=5, actor="nobody") == ()
