"""A replica opens its data only after the previous writer has stopped, whatever that one was called."""

import pytest
import trio
from msgspec.structs import replace

from node.app_data.volumes.previous_writers import PreviousWriters
from node.core.state.observed_state_watch import WatchedObservedTable
from orca.errors import NotAvailableError
from orca.model.replicas.allocation import Phase
from tests.support.node.latest_schema import Upgraded
from tests.unit.consensus.state.test_volume_writers import BIND, NAMED, reserve, writer

SHARED = replace(NAMED, shared=True)


def start_beside(cluster, spec):
    """Place `spec` while the removed service `db` is still stopping; return the wait, and how to end `db`."""
    (old,) = cluster.copies("default/db")
    cluster.remove("default/db")
    assert not cluster.put(spec).error
    cluster.think_all()
    (new,) = cluster.copies(spec.id)
    observed = WatchedObservedTable()
    observed.put_status(cluster.statuses[old.id])

    def stop():
        cluster.report(old.id, Phase.STOPPED)
        observed.put_status(cluster.statuses[old.id])

    return lambda: PreviousWriters(lambda: cluster.state, observed).wait(new, spec), stop


@pytest.mark.parametrize(
    ("old", "new"),
    [
        (NAMED, writer("database")),
        (NAMED, writer("database", deploy={"allows_overlap": True})),
        (NAMED, writer("db", project="linked")),
        (BIND, writer("db", replace(BIND, source="/srv/pg/15"), project="new")),
        (SHARED, writer("database", SHARED, node="b")),
    ],
)
async def test_start_waits_until_the_removed_writer_has_stopped(old, new, autojump_clock):
    cluster = Upgraded.running(writer("db", old))
    if new.project == "linked":
        reserve(cluster, new, engine_name="orca-default-pgdata")
    wait, stop = start_beside(cluster, new)
    with pytest.raises(NotAvailableError, match=r"db\.1 on a"):
        await wait()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(wait)
        await trio.sleep(5)
        assert nursery.child_tasks
        stop()


async def test_start_waits_for_a_writer_whose_directory_was_renamed(tmp_path, autojump_clock):
    cluster = Upgraded.running(writer("db", replace(BIND, source=str(tmp_path / "shop"))))
    (tmp_path / "store").mkdir()
    wait, _ = start_beside(cluster, writer("db", replace(BIND, source=str(tmp_path / "store")), project="store"))
    with pytest.raises(NotAvailableError):
        await wait()
    (tmp_path / "shop").mkdir()
    await wait()


async def test_start_ignores_a_writer_of_other_files():
    wait, _ = start_beside(Upgraded.running(writer("db")), writer("database", replace(NAMED, source="other")))
    with trio.fail_after(5):
        await wait()
