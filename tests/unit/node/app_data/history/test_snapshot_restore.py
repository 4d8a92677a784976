"""A restore replaces the live data only from an intact snapshot, and only once a standby has the present data."""

from types import SimpleNamespace

import pytest
import trio

from node.app_data.history.snapshot_restore import PoolWork, SnapshotRestore
from node.app_data.pool.member_record import MemberRecord
from orca.errors import ConflictError, NotAvailableError
from orca.model.restores.views import RestorePhase, SourceKind, VolumeSource
from tests.unit.consensus.failover.groups import group, snapshots

KEPT, DELETED = snapshots(1, 2)


def restore_on_owner():
    """Its store cannot be changed, and no standby ever confirms."""
    store = SimpleNamespace(record=MemberRecord(node="a", group=group(), snapshots=(KEPT,), has_live=True))
    unused = dict.fromkeys(("mounts", "mounting", "binds", "keep", "make_room"))
    shared = SimpleNamespace(stores={"g1": store})
    return SnapshotRestore(shared=shared, store=store, confirm=trio.sleep_forever, **unused)


async def test_restore_does_not_go_on_without_a_confirmation(autojump_clock):
    with pytest.raises(NotAvailableError, match="no standby has confirmed"):
        await restore_on_owner()._confirm_in_time(group())


@pytest.mark.parametrize(("pool", "snapshot"), [("g1", DELETED), ("another", KEPT)])
async def test_live_data_is_not_replaced_from_a_snapshot_that_has_gone(pool, snapshot):
    source = VolumeSource(
        volume="shop/data", origin="shop/data", kind=SourceKind.SNAPSHOT, at_ms=1, group=pool, snapshot=snapshot
    )
    work = PoolWork("r1", RestorePhase.REPLACING, (source,), frozenset({"shop/data"}))
    with pytest.raises(ConflictError, match="no longer in its pool"):
        await restore_on_owner()._replace(group(), work)
