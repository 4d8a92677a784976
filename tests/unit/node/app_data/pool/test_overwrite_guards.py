"""A pool overwrites no device that has data, and an owner that may have been replaced backs nothing up."""

from pathlib import Path
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from node.app_data.pool import btrfs, file_system
from node.app_data.pool.backup_snapshots import BackupSnapshots
from node.app_data.pool.member_record import MemberRecord
from orca.errors import ConflictError, NotAvailableError
from orca.model.failover.reports import SnapshotId
from tests.unit.consensus.failover.groups import EPOCH, MOUNT, group, snapshots

OWNER = MemberRecord(node="a", group=group(), snapshots=snapshots(1), has_live=True)


@pytest.mark.parametrize(
    ("signature", "outcome"),
    [("", "formatted"), (f"btrfs {file_system.LABEL}", "kept"), ("ext4", "rejected"), ("btrfs photos", "rejected")],
)
async def test_only_an_empty_device_is_formatted(monkeypatch, signature, outcome):
    programs = []

    async def run(program, *_arguments):
        programs.append(program)
        return signature

    monkeypatch.setattr(btrfs, "run", run)
    if outcome == "rejected":
        with pytest.raises(ConflictError, match="has data"):
            await file_system._prepare_device(Path("device"))
    else:
        await file_system._prepare_device(Path("device"))
    assert ("mkfs.btrfs" in programs) == (outcome == "formatted")


def backup_snapshots(catch_up):
    """Return those of the owner. `catch_up` gets its state, and stands for a read from the quorum."""
    state = SimpleNamespace(failover={"shop": group()})
    store = SimpleNamespace(record=OWNER, pool=SimpleNamespace(mount=MOUNT))
    return BackupSnapshots({"g1": store}, lambda: state, lambda: catch_up(state))


async def test_owner_backs_up_only_while_the_quorum_says_that_it_is_the_owner():
    async def confirm(_state):
        pass

    async def fail(_state):
        raise NotAvailableError("no leader")

    async def report_takeover(state):
        state.failover["shop"] = group(owner="b", epoch=EPOCH + 1)

    await backup_snapshots(confirm).check_current("shop/data")
    with pytest.raises(NotAvailableError, match="without a quorum"):
        await backup_snapshots(fail).check_current("shop/data")
    with pytest.raises(ConflictError, match="another owner"):
        await backup_snapshots(report_takeover).check_current("shop/data")


def test_only_live_data_of_the_present_epoch_counts_in_an_election():
    assert OWNER.live_position(7) == replace(OWNER.newest, patch=7)
    assert replace(OWNER, has_live=False).live_position(7) is None
    assert replace(OWNER, snapshots=(SnapshotId(EPOCH - 1, 1),)).live_position(7) is None
