"""Which history a time means, what retention keeps of the WAL, and when the runner acts."""

import math
import subprocess
from contextlib import asynccontextmanager
from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace

import msgspec
import pytest
import trio
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from consensus.state.commands.base import SCHEMA
from consensus.state.records.backup_repository import ItemStatus, RepositoryRecord, RepositorySettings, RepositoryStatus
from node.app_data.backups.coverage import BackupItem
from node.app_data.backups.repository import wal_driver, wal_shipper
from node.app_data.backups.repository.catalog import (
    Base,
    Bundle,
    Catalog,
    Manifest,
    Origin,
    Part,
    ResticSnapshot,
    backup_tags,
    bundle_tags,
    part_tags,
)
from node.app_data.backups.repository.peer_rpc import ReleaseWal
from node.app_data.backups.repository.retention import expired
from node.app_data.backups.repository.wal_archive import WalArchive, lineage
from node.app_data.backups.repository.wal_capture import ServerReport, keep_size_mb
from node.app_data.backups.repository.wal_positions import Mark, Span, parse_history
from node.app_data.backups.repository.wal_replay import _LAST_COMMIT
from node.app_data.backups.repository.wal_servers import archives_wal
from node.app_data.backups.repository.wal_shipper import _extended
from node.core.tasks.wakeup import Wakeup
from orca.errors import NotAvailableError
from orca.model.restores.views import SourceKind, VolumeSource

VOLUME, MB = "shop/data", 2**20
EPOCH = datetime.fromtimestamp(0, UTC)
OWN = {("c", 0): math.inf}
MARK = Mark(system="7", segment_bytes=16 * MB, timeline=1, tail=0, end=0, until_ms=0)
RECORD = RepositoryRecord(
    settings=RepositorySettings(url="/r", keep=1, keep_daily=0, keep_weekly=0), since_ms=0, runner="n1"
)


def bundle(name, start, end, parent="", bases=(), since=0, times=None):
    """Return its snapshots. The LSN is the time, and each base begins at the given one and takes a millisecond."""
    fields = {"kind": "volume", "name": VOLUME, "copy": "1", "method": "postgres"}
    parts = tuple(Base(id=f"p{at}", at_ms=at, until_ms=at + 1, start=at, end=at + 2, **fields) for at in bases)
    origin = {"cluster": "c", "since_ms": since}
    at_ms, until_ms = times or (start, end)
    mark = replace(MARK, end=end, until_ms=until_ms)
    made = Bundle(
        id=name, at_ms=at_ms, volume=VOLUME, copy="1", start=start, parent=parent, mark=mark, parts=parts, **origin
    )
    uploads = [
        ResticSnapshot(one.id, EPOCH, tuple(part_tags(Origin(id=one.id, at_ms=one.at_ms, **origin), "")))
        for one in parts
    ]
    return [ResticSnapshot(f"{name}@{end}", EPOCH, tuple(bundle_tags(made))), *uploads]


def backup(at):
    part = Part(id=f"p{at}", kind="volume", name=VOLUME, copy="1", at_ms=at, until_ms=at + 1)
    made = Manifest(id=f"b{at}", cluster="c", since_ms=0, at_ms=at, recipient="age1", is_complete=True, parts=(part,))
    return [ResticSnapshot(made.id, EPOCH, tuple(backup_tags(made)))]


def found(snapshots, at_ms, writers=OWN):
    point = WalArchive(Catalog(snapshots)).find(writers, VOLUME, "1", at_ms)
    return point and (point.base.id, point.bundle.id, point.at_ms)


def test_segment_of_a_switch_is_read_from_the_new_timeline_and_history_files_are_rebuilt():
    history = parse_history("1\t0/FF000010\treason\n\n# a comment\n3\t1/1000020\treason\n")
    mark = replace(MARK, timeline=4, history=history)
    assert list(mark.spans(0xFE00_0005, 0x1_0100_0030)) == [
        Span("0000000100000000000000FE", 5, 16 * MB - 5),
        Span("0000000300000000000000FF", 0, 16 * MB),
        Span("000000030000000100000000", 0, 16 * MB),
        Span("000000040000000100000001", 0, 0x30),
    ]
    files = dict(mark.history_files())
    assert list(files) == ["00000003.history", "00000004.history"]
    assert parse_history(files["00000004.history"].decode()) == history


@pytest.mark.parametrize(
    ("at_ms", "expected"),
    [
        (10, None),
        (11, ("p10", "a", 11)),
        (30, ("p10", "b", 30)),
        (55, ("p10", "b", 40)),
        (61, ("p60", "c", 61)),
        (math.inf, ("p60", "c", 70)),
    ],
)
def test_time_means_the_history_that_was_live_and_in_a_gap_the_last_data_before(at_ms, expected):
    snapshots = [*bundle("a", 1, 20, bases=[10]), *bundle("b", 20, 40, "a"), *bundle("c", 50, 70, bases=[60])]
    assert found(snapshots, at_ms) == expected
    assert [(one.from_ms, one.until_ms) for one in WalArchive(Catalog(snapshots)).periods(OWN)] == [(11, 40), (61, 70)]


def test_branch_takes_neither_wal_nor_a_base_from_where_a_former_runner_went_on():
    archive = WalArchive(Catalog([*bundle("a", 1, 40, bases=[10, 30]), *bundle("b", 20, 60, "a")]))
    point = archive.find(OWN, VOLUME, "1", 35)
    assert point.base.id == "p10"
    assert [(one.id, end) for one, end in archive.ranges(point.base, point.bundle)] == [("b", 60), ("a", 20)]


def test_missing_bundle_or_base_ends_the_period():
    first = bundle("a", 1, 20, bases=[10])
    assert found([*first, *bundle("c", 40, 60, "b")], 50) == ("p10", "a", 20)
    assert found(first[:1], 15) is None


def test_restored_cluster_sees_its_original_only_up_to_the_restore_and_no_other_copy():
    snapshots = [*bundle("original", 1, 90, bases=[10]), *bundle("copy", 31, 95, bases=[35], since=30)]
    restored = lineage("c", replace(RECORD, since_ms=50, earlier_since_ms=(0,)))
    assert found(snapshots, math.inf, restored) == ("p10", "original", 50)
    assert found(snapshots, math.inf, WalArchive(Catalog(snapshots)).with_successors(("c", 0))) == (
        "p10",
        "original",
        90,
    )
    snapshots += bundle("successor", 101, 120, bases=[110], since=100)
    assert found(snapshots, math.inf, WalArchive(Catalog(snapshots)).with_successors(("c", 0)))[1] == "successor"


def test_retention_deletes_the_wal_before_the_kept_backups_unless_a_restore_needs_it():
    snapshots = [*bundle("a", 1, 20, bases=[10]), *bundle("b", 20, 40, "a"), *bundle("c", 40, 45, "b")]
    snapshots += [*bundle("c", 40, 60, "b", bases=[50]), *backup(10), *backup(50), *bundle("other", 1, 5, since=3)]
    catalog = Catalog(snapshots)
    assert set(expired(catalog, catalog.backups[0], RECORD.settings, "")) == {"b10", "p10", "a@20", "b@40", "c@45"}
    source = VolumeSource(volume=VOLUME, origin=VOLUME, kind=SourceKind.WAL, at_ms=30, part="p10", wal="b")
    assert set(expired(catalog, catalog.backups[0], RECORD.settings, "", [source])) == {"b10", "c@45"}


@given(st.lists(st.tuples(st.booleans(), st.booleans()), min_size=1, max_size=8), st.integers(0, 90))
def test_retention_changes_no_restore_from_the_horizon_on(steps, horizon_ms):
    snapshots = []
    for index, (continues, has_base) in enumerate(steps):
        start = 10 * index
        snapshots += bundle(str(index), start, start + 10, str(index - 1) * continues, [start + 4] * has_base)
    needed = WalArchive(Catalog(snapshots)).needed(("c", 0), horizon_ms)
    kept = [snapshot for snapshot in snapshots if snapshot.id.partition("@")[0] in needed]
    for at_ms in range(horizon_ms, 95, 3):
        if (before := found(snapshots, at_ms)) and before[2] >= horizon_ms:
            assert found(kept, at_ms) == before
    assert found(kept, math.inf) == found(snapshots, math.inf)


REPORT = {"system": "7", "segment_bytes": 16 * MB, "timeline": 1, "history": "", "tail": 1, "end": 2, "until_ms": 3}
REPORT |= {"wal_bytes": 0, "keep_mb": 0, "is_altered": False, "is_fixed": False}


@pytest.mark.parametrize(
    ("changes", "free_mb", "expected"),
    [
        ({}, 100_000, 1023),
        ({}, 1100, 255),
        ({"keep_mb": 1023, "is_altered": True, "wal_bytes": 1100 * MB}, 100, 255),
        ({"keep_mb": 1023, "is_altered": True}, 100_000, None),
        ({"keep_mb": 16, "is_altered": True}, 100_000, None),
        ({"is_fixed": True}, 100_000, None),
        ({"keep_mb": 1024}, 100, None),
    ],
)
def test_server_keeps_what_fits_its_disk_unless_its_owner_has_chosen(changes, free_mb, expected):
    assert keep_size_mb(msgspec.convert(REPORT | changes, ServerReport), free_mb * MB) == expected


@pytest.mark.parametrize("changes", [{"segment_bytes": 0}, {"end": 1}, {"tail": -1}, {"until_ms": 2**60}])
def test_impossible_report_of_a_container_is_rejected(changes):
    with pytest.raises(msgspec.ValidationError):
        msgspec.convert(REPORT | changes, ServerReport)


def test_drill_does_not_archive():
    state = ClusterState(schema=SCHEMA)
    assert archives_wal(state)
    state.settings = replace(state.settings, is_drill=True)
    assert not archives_wal(state)


class Site(wal_shipper.WalShipper):
    """A runner, its sessions and its shipper, whose rounds only count."""

    node, since_ms, directory, prepare = "n1", 0, Path("/nonexistent"), None

    def __init__(self):
        super().__init__()
        self.wal = self.proposer = self.peers = self
        self.state, self.turn = ClusterState(schema=SCHEMA), trio.Lock()
        self.rounds, self.bases, self.requests, self.is_reachable = 0, 0, [], True
        copies = (ItemStatus(volume=VOLUME, copy="1", at_ms=5, method="postgres"),)
        self.use(replace(RECORD, status=RepositoryStatus(copies=copies)))

    def use(self, record):
        self.state.backups = replace(self.state.known_backups, repository=record)

    def shared_session(self):
        return self

    @asynccontextmanager
    async def session(self):
        async with self.turn:
            yield self

    async def call(self, _node, request):
        self.requests.append(request)

    async def _round(self, _session, track):
        track.is_postgres = True
        if not self.is_reachable:
            raise NotAvailableError("the repository is down")
        self.rounds += 1
        return True

    async def with_base(self, session, copy, _store):
        self.bases += 1
        self.track(session, copy).base_at_ms = 5
        return SimpleNamespace(method="postgres")


async def test_rounds_go_on_during_a_backup_and_an_outage_shows_until_it_is_over(monkeypatch, autojump_clock):
    async def at_once(work):
        return work()

    monkeypatch.setattr(trio.to_thread, "run_sync", at_once)
    monkeypatch.setattr(wal_driver, "coverage", lambda *_: ([BackupItem(VOLUME, "1", "n1", ())], {}))
    for module in (wal_driver, wal_shipper):
        monkeypatch.setattr(module, "containers_writing", lambda *_: [SimpleNamespace(id="db")])
    site = Site()
    driver = wal_driver.WalDriver(site, Wakeup())
    async with trio.open_nursery() as nursery:
        nursery.start_soon(driver.run)
        async with site.turn:
            await trio.sleep(600)
            assert (site.rounds, site.bases, driver.problems()) == (14, 0, {VOLUME: "it awaits a base backup"})
            assert driver.lag_s() > 590
        await trio.sleep(60)
        assert (site.bases, driver.lag_s(), driver.problems()) == (1, 0, {})

        site.is_reachable = False
        await trio.sleep(170)
        assert (driver.lag_s() >= 120, driver.problems()) == (True, {VOLUME: "the repository is down"})
        site.is_reachable = True
        await trio.sleep(15)
        assert (site.bases, driver.lag_s(), driver.problems()) == (1, 0, {})

        site.use(None)
        await trio.sleep(5)
        assert (site.requests, site.tracks) == ([ReleaseWal(volume=VOLUME)], {})
        nursery.cancel_scope.cancel()


def test_bundles_from_a_clock_that_was_ahead_do_not_hide_later_ones():
    snapshots = [
        *bundle("a", 0, 10, bases=[1], times=(0, 9010)),
        *bundle("b", 10, 20, "a", times=(9010, 9020)),
        *bundle("c", 20, 30, "b", times=(9020, 30)),
        *bundle("d", 30, 40, "c"),
    ]
    assert [found(snapshots, at_ms)[1:] for at_ms in (5, 25, math.inf)] == [("c", 5), ("c", 25), ("d", 40)]
    assert WalArchive(Catalog(snapshots)).needed(("c", 0), 35) == {"p1", "a", "b", "c", "d"}


def test_bundle_from_a_clock_that_is_behind_hides_no_earlier_one():
    snapshots = [*bundle("a", 0, 10, bases=[1]), *bundle("b", 10, 50, "a"), *bundle("c", 50, 60, "b", times=(50, 5))]
    assert found(snapshots, 30) == ("p1", "b", 30)


def test_replay_goes_on_after_a_commit_from_a_clock_that_was_ahead():
    lines = ["rmgr: XLOG tx: 0, lsn: 0/1, desc: BACKUP_END 0/0"]
    for lsn, day in enumerate(("01", "28", "02", "04"), 2):
        lines.append(f"rmgr: Transaction tx: {lsn}, lsn: 0/{lsn}, desc: COMMIT 2026-01-{day} 00:00:00.000000 UTC")
    command = ["awk", "-v", "time=2026-01-03", "-v", "latest=2026-01-05", "-v", "base=0/0", _LAST_COMMIT]
    assert subprocess.check_output(command, input="\n".join(lines), text=True) == "0/4\n"


def test_history_goes_on_after_a_true_correction_and_the_repeated_times_are_ambiguous():
    snapshots = [
        *bundle("a", 0, 10, bases=[1], times=(9000, 9010)),
        *bundle("b", 10, 20, "a", times=(9010, 20)),
        *bundle("c", 20, 30, "b", bases=[21]),
    ]
    assert found(snapshots, math.inf) == ("p21", "c", 30)
    archive = WalArchive(Catalog(snapshots))
    assert [archive.is_ambiguous(OWN, VOLUME, at_ms) for at_ms in (25, 10**6)] == [True, False]


def test_step_back_of_the_clock_keeps_a_bundle_of_its_own():
    session = SimpleNamespace(cluster="c", since_ms=0)
    track = SimpleNamespace(files=1, item=SimpleNamespace(volume=VOLUME, name="1"))
    last = None
    times = {}
    for until_ms in (10, 50, 20, 30, 60):
        last = _extended(session, track, last, replace(MARK, until_ms=until_ms))
        times[last.id] = (last.at_ms, until_ms)
    assert list(times.values()) == [(10, 50), (50, 20), (20, 60)]
