"""Scheduled backups: destinations, reporting, failures and failover."""

import hashlib
import os
import resource
import select
import threading
from collections.abc import AsyncGenerator, AsyncIterator, Iterator
from contextlib import aclosing, asynccontextmanager, contextmanager
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import cast

import pytest
import trio
import trio.testing
from msgspec.structs import replace

from consensus.driver import ReplicaDriver
from consensus.state.commands import AdmitNode, ChangeSettings, ClaimBackup, CommitPlan, RolloutUpdate, WrapDataKey
from consensus.state.handlers.backups.schedule import CLAIM_MS
from consensus.state.records.backup_repository import RepositoryRecord, RepositorySettings, RestoreProgress
from node.app_data.backups.api_operations import BackupManager
from node.app_data.backups.archive_contents import PreparedBackup, SnapshotInfo
from node.app_data.backups.coverage import BackupItem
from node.app_data.backups.diagnosis import local_findings, recorded_problems
from node.app_data.backups.file_destination import FileDestination
from node.app_data.backups.schedule import RETRY_MS
from node.app_data.backups.scheduler import BackupScheduler
from node.cluster.pki.cluster_ca import key_fingerprint
from node.cluster.pki.data_keys import DataKeys
from node.cluster.pki.local_key_store import make_keys
from node.core.state.proposer import Proposer
from node.core.tasks.wakeup import Wakeup
from orca.backups.archive import read_backup
from orca.backups.recovery_key import make_recovery_key
from orca.config import decode_config
from orca.errors import ConflictError, InvalidConfigError
from orca.model.backups.views import BackupSection
from orca.model.events import EventKind, Severity
from orca.model.ids import AllocationId, BlobDigest, LogIndex, NodeId, RequestId, ServiceId, SpecRevision
from orca.model.observation import Observation
from orca.model.replicas.allocation import Allocation
from orca.model.services.views import RolloutState
from orca.model.spec.service import MountSpec
from orca.model.spec.volume_backup import SavingSpec
from tests.support.consensus.desired_state import CountingIds, make_spec
from tests.support.node.cluster.pki.cluster import CLUSTER, HOUR_MS, NOW_MS, Member

KEY, RECIPIENT = make_recovery_key()
SECOND = NodeId("n-second")


def found(directory: Path, pattern: str = "*") -> list[Path]:
    return sorted(directory.glob(pattern))


class Saved:
    """A cluster in memory that nodes save every hour; `content` goes into each backup."""

    def __init__(self, content: Path | None = None) -> None:
        self.member = Member()
        self.content = content
        self.told: list[tuple[EventKind, str]] = []
        self.read_volumes: list[BackupItem] = []
        self.replica = cast("ReplicaDriver", self.member.replica)
        self.proposer = Proposer(self.replica, self.member.clock, CountingIds())
        self.manager = BackupManager(self.proposer, self, self.prepare)
        self.scheduler = BackupScheduler(self.member.clock, Wakeup(), tuple)

    def use_key(self) -> None:
        self.member.state_machine.apply(
            ChangeSettings(request_id=RequestId("k"), at_ms=NOW_MS, actor="ann", backup_recipient=RECIPIENT)
        )

    def destination(self, section: BackupSection, data_keys: DataKeys | None = None) -> FileDestination:
        return FileDestination(section, self.proposer, data_keys or self.member.data_keys, self.read, self.tell)

    def keeper(self, section: BackupSection, data_keys: DataKeys | None = None) -> SimpleNamespace:
        return SimpleNamespace(run_due=partial(self.scheduler.run_due, self.destination(section, data_keys)))

    def overdue_s(self) -> float | None:
        return self.manager.metrics().get("backup_overdue_s")

    def set_repository(self, restore: RestoreProgress | None = None, **settings: object) -> None:
        record = RepositoryRecord(
            settings=RepositorySettings(url="/r", **settings), since_ms=NOW_MS, runner=SECOND, restore=restore
        )
        self.member.state.backups = replace(self.member.state.known_backups, repository=record)

    @asynccontextmanager
    async def read(self, item: BackupItem | None) -> AsyncGenerator[AsyncIterator[bytes]]:
        """A volume holds its own key; `bad` cannot be read."""
        if item is None:
            async with await self.manager.create() as chunks:
                yield chunks
            return
        self.read_volumes.append(item)

        async def content() -> AsyncGenerator[bytes]:
            yield item.key.encode()

        if item.volume == "default/bad":
            raise ConflictError("the dump failed")
        async with aclosing(content()) as chunks:
            yield chunks

    def second(self) -> DataKeys:
        """Another node, which can make backups as well."""
        keys, first = make_keys(SECOND), self.member.data_keys
        wrapped = {SECOND: first.wrap(first.key(1), keys.wrap_public, SECOND, 1)}
        for command in (
            AdmitNode(
                node=SECOND,
                name="second",
                at_ms=NOW_MS,
                key=key_fingerprint(keys.tls_key),
                wrap_key=keys.wrap_public,
            ),
            WrapDataKey(request_id=RequestId("w"), at_ms=NOW_MS, actor="f", version=1, wrapped=wrapped),
        ):
            outcome = self.member.state_machine.apply(command)
            assert not outcome.error, outcome.message
        return DataKeys(CLUSTER, keys, lambda: self.member.state)

    def wait(self, ms: int) -> None:
        self.member.clock.wall_ms += ms

    def tell(self, kind: EventKind, message: str, _severity: Severity) -> None:
        self.told.append((kind, message))

    def observation(self) -> Observation:
        return Observation(observer=self.member.keys.node, at_ms=NOW_MS, state_revision=self.member.state.revision)

    async def prepare(self) -> PreparedBackup:
        moment = SnapshotInfo(
            cluster=CLUSTER, node="a", at_ms=self.member.clock.wall(), index=LogIndex(9), epoch=0, is_confirmed=True
        )
        contents: tuple[tuple[BlobDigest, Path], ...] = ()
        if self.content is not None:
            digest = hashlib.sha256(self.content.read_bytes()).hexdigest()
            contents = ((BlobDigest(f"sha256:{digest}"), self.content),)
        return PreparedBackup(state=self.member.state.freeze(), data_keys={}, moment=moment, contents=contents)


@pytest.fixture
def saved(tmp_path: Path) -> Saved:
    """With a recovery key, and more in each backup than any pipe holds."""
    content = tmp_path / "content"
    content.write_bytes(os.urandom(3 * 2**20))
    made = Saved(content)
    made.use_key()
    return made


@pytest.fixture
def place(tmp_path: Path) -> Path:
    path = tmp_path / "backups"
    path.mkdir()
    return path


def into(place: Path, keep: int = 14) -> BackupSection:
    return BackupSection(every_hours=1, directory=str(place), keep=keep)


def through(script: str) -> BackupSection:
    return BackupSection(every_hours=1, command=("sh", "-c", script))


async def test_hourly_backup_prunes_only_automatic_backups(saved: Saved, place: Path) -> None:
    others = [
        f"orca-{CLUSTER}-20200101T000000Z-before-the-move.age",
        f"orca-{CLUSTER}-2-20200101T000000Z.age",
        "orca-20200101T000000Z.age",
        f"my-orca-{CLUSTER}-20200101T000000Z.age",
    ]
    for name in others:
        (place / name).write_text("of a user, or of another cluster")
    keeper = saved.keeper(into(place, keep=2))
    for number in range(4):
        assert not await keeper.run_due()
        assert not await keeper.run_due()
        assert len(saved.told) == number + 1
        saved.wait(HOUR_MS)
    files = [one for one in found(place) if one.name not in others]
    assert len(found(place)) == len(files) + len(others)
    assert len(files) == 2
    assert read_backup(files[-1], KEY).about.cluster == CLUSTER
    assert [one.place for one in saved.member.state.known_backups.made] == [str(one) for one in files]
    assert {kind for kind, _ in saved.told} == {EventKind.BACKUP_MADE}
    assert str(files[-1]) in saved.told[-1][1]
    assert saved.overdue_s() == 0
    assert saved.manager.list().backups[0].place == str(files[-1])


async def test_backup_command_gets_the_backup_on_stdin(saved: Saved, place: Path) -> None:
    assert not await saved.keeper(through(f'cat > "{place}/$ORCA_BACKUP_NAME"')).run_due()
    (file,) = found(place)
    assert read_backup(file, KEY).about.index == 9
    assert file.name in saved.member.state.known_backups.made[0].place
    assert saved.member.state.known_backups.made[0].size_bytes == file.stat().st_size


@pytest.mark.parametrize(
    ("script", "reason"),
    [
        ("cat >/dev/null; echo so; echo no route >&2; exit 3", "sh exited with code 3: no route"),
        ("head -c 1000 >/dev/null", "sh exited with code 0 before reading all input: no output"),
    ],
)
async def test_failed_backup_command_reports_its_last_output(saved: Saved, script: str, reason: str) -> None:
    assert await saved.keeper(through(script)).run_due()
    assert saved.told == [(EventKind.BACKUP_FAILED, f"backup failed: {reason}")]
    assert saved.manager.list().failure == reason
    assert saved.overdue_s() == 0
    saved.wait(2 * HOUR_MS)
    assert saved.overdue_s() == 2 * HOUR_MS / 1000


async def test_hung_backup_command_is_killed_with_its_children(
    saved: Saved, place: Path, mock_clock: trio.testing.MockClock, nursery: trio.Nursery
) -> None:
    async def start_clock_once_begun() -> None:
        await trio.to_thread.run_sync(select.select, [held], [], [], 60)
        mock_clock.autojump_threshold = 0

    os.mkfifo(place / "held")
    held = os.open(place / "held", os.O_RDONLY | os.O_NONBLOCK)
    nursery.start_soon(start_clock_once_begun)
    assert await saved.keeper(through(f"exec 9>{place}/held; echo begun >&9; sleep 1000 | sleep 1000")).run_due()
    assert "10 minutes" in saved.told[0][1]
    assert _read_to_end(held) == b"begun\n"
    os.close(held)


async def test_missing_backup_command_is_reported(saved: Saved) -> None:
    assert await saved.keeper(BackupSection(every_hours=1, command=("rklone",))).run_due()
    assert saved.told[0][1] == "backup failed: cannot run rklone: No such file or directory"


async def test_missing_backup_directory_is_reported(saved: Saved, place: Path) -> None:
    assert await saved.keeper(into(place / "away")).run_due()
    assert f"{place}/away" in saved.told[0][1]
    assert "No such file or directory" in saved.manager.list().failure


def _read_to_end(descriptor: int) -> bytes:
    """What is written to a FIFO until nobody holds it open any more."""
    read = b""
    while select.select([descriptor], [], [], 30)[0]:
        piece = os.read(descriptor, 100)
        if not piece:
            return read
        read += piece
    raise AssertionError("somebody still holds it open")


@contextmanager
def files_of_at_most(size: int) -> Iterator[None]:
    before = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (size, before[1]))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, before)


async def test_full_disk_leaves_no_partial_backup_and_keeps_older_ones(saved: Saved, place: Path) -> None:
    keeper = saved.keeper(into(place, keep=1))
    assert not await keeper.run_due()
    before = found(place)
    saved.wait(HOUR_MS)
    with files_of_at_most(2**20):
        assert await keeper.run_due()
    assert found(place) == before
    assert "File too large" in saved.told[-1][1]


async def test_directory_that_hangs_holds_up_nothing_but_its_backup(
    saved: Saved, place: Path, mock_clock: trio.testing.MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    is_back = threading.Event()

    def hang(_descriptor: int) -> None:
        trio.from_thread.run_sync(setattr, mock_clock, "autojump_threshold", 0)  # earlier, it would skip the writes
        is_back.wait()

    monkeypatch.setattr(os, "fsync", hang)
    try:
        assert await saved.keeper(into(place)).run_due()
    finally:
        is_back.set()
    assert "10 minutes" in saved.told[0][1]


async def test_backup_is_skipped_and_reported_overdue_without_a_recovery_key(place: Path) -> None:
    saved = Saved()
    keeper = saved.keeper(into(place))
    assert not await keeper.run_due()
    saved.wait(HOUR_MS)
    assert not await keeper.run_due()
    assert (saved.told, found(place)) == ([], [])
    assert saved.overdue_s() == HOUR_MS / 1000
    saved.use_key()
    assert not await keeper.run_due()
    assert len(found(place)) == 1
    assert saved.overdue_s() == 0


async def test_another_node_takes_over_a_failed_backup(saved: Saved, place: Path) -> None:
    first, second = saved.keeper(through("exit 1")), saved.keeper(into(place), saved.second())
    assert await first.run_due()
    assert not await second.run_due()
    assert saved.member.state.known_backups.made[-1].node == SECOND
    saved.wait(HOUR_MS)
    at_ms = saved.member.clock.wall()
    dying = ClaimBackup(node=saved.member.keys.node, began_ms=at_ms, at_ms=at_ms)
    assert not saved.member.state_machine.apply(dying).error
    assert not await second.run_due()
    assert len(found(place)) == 1
    saved.wait(CLAIM_MS)
    assert not await second.run_due()
    assert len(found(place)) == 2


async def test_opted_in_volumes_are_backed_up_with_the_cluster(saved: Saved, place: Path) -> None:
    cluster, node = saved.member.state_machine, saved.member.keys.node
    for name, saving in (("db", SavingSpec(before="dump")), ("bad", SavingSpec()), ("cache", None)):
        cluster.put(make_spec(name, mounts=(MountSpec(target="/data", source=name),), backup=saving))
        allocation = Allocation(
            id=AllocationId(name),
            service=ServiceId(f"default/{name}"),
            revision=SpecRevision(1),
            template=cluster.record(f"default/{name}").current.template,
            slot=0,
            node=node,
        )
        assert not cluster.apply(CommitPlan(base=cluster.state.revision, at_ms=NOW_MS, placements=(allocation,))).error
    keeper = saved.keeper(into(place, keep=1))
    assert not await keeper.run_due()
    assert not saved.read_volumes, "the replicas are still starting"
    completed = tuple(
        RolloutUpdate(
            service=one, revision=SpecRevision(1), state=RolloutState.COMPLETED, healthy=1, deadline_at_ms=NOW_MS
        )
        for one in cluster.state.services
    )
    assert not cluster.apply(CommitPlan(base=cluster.state.revision, at_ms=NOW_MS, rollouts=completed)).error
    assert await keeper.run_due(), "one of them failed"
    assert [(item.volume, item.before) for item in saved.read_volumes] == [("default/bad", ""), ("default/db", "dump")]
    assert saved.told[-2] == (EventKind.BACKUP_FAILED, "backup of volume default/bad failed: the dump failed")
    bad, good = saved.manager.list().volumes
    assert (bad.failure, bad.made_at_ms, good.failure) == ("the dump failed", None, "")
    (file,) = found(place, "*+db+*")
    assert (good.place, file.read_text()) == (str(file), f"default/db@{node}")
    assert file.name.startswith(f"orca-{CLUSTER}+default+db+{node}-")
    assert [text for _, text, _ in recorded_problems(cluster.state)] == [
        "of default/bad failed at the last attempt: the dump failed",
        f"leave out volume default/cache: {saved.manager.list().left_out['default/cache']}",
    ]
    saved.wait(RETRY_MS - 1)
    assert not await keeper.run_due(), "a failure is not repeated at every poll"
    saved.wait(HOUR_MS - RETRY_MS)
    assert await keeper.run_due()
    assert len(saved.read_volumes) == 3, "only what failed is tried again"
    assert saved.overdue_s() == HOUR_MS // 1000 - 1
    saved.wait(1)
    assert not await keeper.run_due(), "the others do not wait for the retry"
    assert len(found(place, "*+db+*")) == len(found(place, f"orca-{CLUSTER}-*")) == 1, "each has its own newest one"
    assert not cluster.remove("default/bad").error
    assert saved.overdue_s() == 0


async def test_node_reports_that_its_backups_were_disabled(saved: Saved, place: Path) -> None:
    assert not await saved.keeper(into(place)).run_due()
    disabled = saved.destination(BackupSection())
    assert not await saved.scheduler.run_due(disabled)
    assert disabled.poll_s() is None
    assert saved.overdue_s() is None
    assert len(saved.manager.list().backups) == 1


async def test_restore_of_the_cluster_holds_backup_files(saved: Saved, place: Path) -> None:
    keeper = saved.keeper(into(place))
    saved.set_repository(RestoreProgress())
    assert not await keeper.run_due()
    assert not found(place)
    saved.set_repository(RestoreProgress(holds_all=False))
    assert not await keeper.run_due()
    assert len(found(place)) == 1


async def test_punctual_files_do_not_hide_an_overdue_repository(saved: Saved, place: Path) -> None:
    saved.set_repository()
    saved.wait(HOUR_MS)
    assert not await saved.keeper(into(place)).run_due()
    assert saved.overdue_s() == saved.manager.list().overdue_s == HOUR_MS / 1000
    saved.set_repository(every_ms=0)
    assert saved.overdue_s() == saved.manager.list().overdue_s == 0


async def test_destinations_are_checked_at_the_same_time(autojump_clock: trio.testing.MockClock) -> None:
    async def time_out(seconds: int) -> list[int]:
        await trio.sleep(seconds)
        return [seconds]

    assert await local_findings([SimpleNamespace(check=partial(time_out, seconds)) for seconds in (12, 10)]) == [12, 10]
    assert autojump_clock.current_time() == 12


@pytest.mark.parametrize(
    ("text", "word"),
    [
        ("every_hours = 6", "one of directory and command"),
        ('directory = "/b"', "every_hours"),
        ('every_hours = 6\ndirectory = "b"', "absolute path"),
        ('every_hours = -1\ndirectory = "/b"', "a minute"),
        ('every_hours = 1\ndirectory = "/b"\nkeep = 0', "backup.keep"),
    ],
)
def test_settings_that_would_save_nothing_are_rejected(text: str, word: str) -> None:
    with pytest.raises(InvalidConfigError, match=word):
        decode_config(f"[backup]\n{text}".encode(), filename="cluster.toml")
