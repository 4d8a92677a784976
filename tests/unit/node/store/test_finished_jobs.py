"""Ends of jobs survive the agent, and a record that cannot be read is never taken for none."""

import pytest

from node.store.finished_jobs import FinishedJobs
from node.store.lmdb_environment import Environment
from node.store.transaction import Database
from orca.errors import StoreCorruptError
from orca.model.ids import AllocationId, NodeId, ServiceId, SpecRevision
from orca.model.replicas.allocation import AllocationStatus, Phase


def ended(name: str, reason: str = "") -> AllocationStatus:
    return AllocationStatus(
        allocation=AllocationId(name),
        service=ServiceId("default/job"),
        node=NodeId("n-1"),
        revision=SpecRevision(1),
        phase=Phase.COMPLETED,
        reason=reason,
        version=3,
    )


async def test_saved_records_are_found_and_deleted_ones_are_not(environment: Environment) -> None:
    jobs = FinishedJobs(environment)
    assert jobs.load() == {}
    await jobs.keep(ended("a"))
    await jobs.keep(ended("b"))
    await jobs.keep(ended("b", reason="newer"))
    await jobs.forget(AllocationId("a"))
    await jobs.forget(AllocationId("never seen"))
    assert FinishedJobs(environment).load() == {AllocationId("b"): ended("b", reason="newer")}


@pytest.mark.parametrize(
    "record", [b"\xc1", b"\x80", b"\x81\xa6reason\xa2\xff\xfe"], ids=["garbage", "empty", "no UTF-8"]
)
def test_corrupt_record_stops_the_node_rather_than_run_a_job_twice(environment: Environment, record: bytes) -> None:
    environment.write_blocking(lambda view: view.put(Database.LOCAL, b"ended/a", record))
    with pytest.raises(StoreCorruptError, match="finished job"):
        FinishedJobs(environment).load()
