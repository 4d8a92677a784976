"""The records in a release's pools keep their meaning.

`tests/process/node/app_data/test_released_pools.py` mounts the pools themselves, which needs root.
"""

import json
import shutil
from itertools import pairwise
from pathlib import Path
from types import SimpleNamespace

import pytest

from node.app_data.history.retention import thinned
from node.app_data.pool.member_store import directory_of, read_record
from node.app_data.pool.set_aside import SetAsideArea, entry_name
from node.app_data.replication.journal import Journal
from node.app_data.replication.journal_file import JournalFile
from node.app_data.replication.record_changes import parent_for
from orca.model.failover.reports import SnapshotId
from tests.recorded.pool_images import NODES
from tests.recorded.recordings import JOURNALS, POOLS, covers, meaning

DAY_MS = 86_400_000


@pytest.fixture(params=sorted(POOLS.iterdir()), ids=lambda path: path.name)
def recording(request):
    return request.param


def contents_of(recording: Path):
    return json.loads((recording / "contents.json").read_text())


def record_of(recording: Path, node):
    return read_record(recording / "records" / node / "shop-g1")


@pytest.mark.parametrize("node", NODES)
def test_record_is_found_and_means_what_it_meant(recording, node):
    record = record_of(recording, node)
    pool = SimpleNamespace(root=recording / "records" / node)
    assert read_record(directory_of(pool, record.group)) == record
    assert covers(meaning(record), contents_of(recording)["records"][node])
    assert (record.is_owner, record.has_live) == (node == "owner", node == "owner")
    assert (record.position, record.damage) == (SnapshotId(1, 4), "")


@pytest.mark.parametrize("node", NODES)
def test_history_finds_the_snapshot_of_each_time(recording, node):
    history = record_of(recording, node).history
    for version in contents_of(recording)["versions"]:
        assert history.at(version["at_ms"]).snapshot == SnapshotId(*version["snapshot"])


@pytest.mark.parametrize("node", NODES)
def test_pins_keep_their_snapshots_until_they_expire(recording, node):
    history = record_of(recording, node).history
    last_ms = history.entries[-1].at_ms
    assert history.before_release(1).snapshot == SnapshotId(1, 2)

    # The first snapshot is pinned for an hour, and the newest always stays.
    # The second is pinned for a week, and so is an update's checkpoint in the releases that have one.
    for_a_week = [2, 3] if "checkpoint" in contents_of(recording) else [2]
    for age_ms, kept in ((0, [1, *for_a_week, 4]), (DAY_MS, [*for_a_week, 4]), (8 * DAY_MS, [4])):
        remaining = thinned(history, last_ms + age_ms, keep_s=0)
        assert [snapshot.number for snapshot in remaining.snapshots] == kept


def test_owner_goes_on_with_an_increment_to_the_newest_snapshot(recording):
    owner = record_of(recording, "owner")
    standby = record_of(recording, "standby")
    assert owner.may_send(owner.group.mount)
    assert owner.next_snapshot() == SnapshotId(1, 5)
    assert parent_for(owner, Journal().inventory(standby, has_room=True).snapshots) == SnapshotId(1, 4)


def test_data_that_was_set_aside_is_still_reported(recording, tmp_path):
    shutil.copytree(recording / "records/standby", tmp_path, dirs_exist_ok=True)
    (tmp_path / "set-aside/aside1").mkdir()  # The recording has only the note.
    (note,) = SetAsideArea(tmp_path, ids=None).unreported()
    assert (note.name, note.reason) == ("aside1", "were left behind by a takeover")
    assert [entry_name(volume) for volume in note.volumes] == ["data"]


@pytest.mark.parametrize("recording", sorted(JOURNALS.iterdir()), ids=lambda path: path.name)
def test_journal_continues_the_newest_snapshot_without_a_gap(recording):
    record = record_of(recording, "standby")
    increments = JournalFile(recording / "records/standby/shop-g1/journal", record.group.id).read()
    pending = Journal(increments).pending(record)

    assert record.newest == SnapshotId(1, 2)
    snapshots = [SnapshotId(*version["snapshot"]) for version in contents_of(recording)["versions"]]
    assert [(increment.parent, increment.snapshot) for increment in pending] == list(pairwise(snapshots[1:]))
    assert len(pending) == 3

    has_patches = recording.name not in {"0.4.0", "0.5.0", "0.6.0"}
    assert [increment.snapshot.is_patch for increment in pending] == [has_patches] * 3
