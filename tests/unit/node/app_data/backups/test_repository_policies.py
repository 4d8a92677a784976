"""What counts as a backup, which one a time means, and what retention may delete."""

import math
from datetime import UTC, datetime
from types import SimpleNamespace

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from consensus.state.records.backup_repository import (
    RepositoryRecord,
    RepositorySettings,
    RepositoryStatus,
    RestoreProgress,
    Verification,
)
from node.app_data.backups.job_catalog import is_outdated, repository_job
from node.app_data.backups.repository.catalog import (
    Catalog,
    Manifest,
    Origin,
    Part,
    ResticSnapshot,
    backup_tags,
    part_tags,
)
from node.app_data.backups.repository.destination import RepositoryDestination
from node.app_data.backups.repository.retention import expired
from node.app_data.backups.repository.views import backup_view
from node.app_data.backups.schedule import due_ms, verification_due_ms
from node.app_data.restores.backup_choice import named_backup
from orca.backups.recovery_key import make_recovery_key, repository_access
from orca.backups.repository_address import parse_repository
from orca.cli.data.backups.repository_output import print_advice
from orca.cli.output.console import Console
from orca.errors import ConflictError, InvalidRequestError, NotAvailableError, NotFoundError
from orca.messages.times import format_end
from orca.model.restores.views import SourceKind, VolumeSource

HOUR = 3_600_000
ONLY_LAST = RepositorySettings(url="/r", keep=1, keep_daily=0, keep_weekly=0)


def time_of(hour):
    return datetime.fromtimestamp(hour * 3600, UTC)


def upload(hour, cluster="c", since=0):
    origin = Origin(id=f"p{hour}", cluster=cluster, since_ms=since * HOUR, at_ms=hour * HOUR)
    return ResticSnapshot(origin.id, time_of(hour), tuple(part_tags(origin, "shop/data")))


def backup(hour, cluster="c", since=0, reuses=None, files=1):
    """Return the snapshots of a backup of one volume. One that `reuses` an earlier part is incomplete."""
    part = Part(
        id=f"p{reuses or hour}",
        kind="volume",
        name="shop/data",
        at_ms=(reuses or hour) * HOUR,
        files=files,
        storage="/srv/a, b&c",
    )
    made = Manifest(
        id=f"b{hour}",
        cluster=cluster,
        since_ms=since * HOUR,
        at_ms=hour * HOUR,
        recipient="age1",
        is_complete=not reuses,
        parts=(part,),
    )
    return [
        ResticSnapshot(made.id, time_of(hour), tuple(backup_tags(made))),
        *([] if reuses else [upload(hour, cluster, since)]),
    ]


def deleted(snapshots, settings=ONLY_LAST, verified=""):
    catalog = Catalog(snapshots)
    return set(expired(catalog, catalog.backups[0], settings, verified))


def test_tags_carry_any_path_without_the_comma_at_which_restic_splits():
    assert Catalog(backup(1)).backups[0].parts[0].storage == "/srv/a, b&c"
    assert "," not in "".join(backup(1)[0].tags)


def test_upload_that_no_backup_names_is_not_offered_and_is_deleted_later():
    assert Catalog([*backup(1), upload(2)]).select("").parts[0].id == "p1"
    assert deleted([upload(2), *backup(3), upload(4)]) == {"p2"}


def test_backup_whose_part_was_deleted_is_incomplete():
    assert not Catalog(backup(1)[:1]).backups[0].is_complete


@pytest.mark.parametrize(
    ("snapshots", "expected"),
    [
        ([*backup(1), *backup(2)], {"b1", "p1"}),
        ([*backup(1), *backup(2, reuses=1), *backup(3, reuses=1)], {"b2"}),
        ([*backup(1), *backup(2, files=0), *backup(3, files=0)], {"b2", "p2"}),
        ([ResticSnapshot("theirs", time_of(0)), *backup(1, "other"), upload(2, "other"), *backup(3)], set()),
        ([*backup(1), *backup(2), *backup(4, since=3)], set()),
        ([*backup(1), *backup(3, since=2, reuses=1), *backup(4)], {"b1"}),
    ],
    ids=["old", "failing", "emptied", "other cluster", "before a restore", "needed by a restored cluster"],
)
def test_retention_spares_what_may_be_needed(snapshots, expected):
    assert deleted(snapshots) == expected


def test_retention_keeps_days_weeks_and_the_verified_backup():
    snapshots = [one for hour in range(12, 24 * 14, 12) for one in backup(hour)]
    gone = deleted(snapshots, replace(ONLY_LAST, keep=2, keep_daily=2, keep_weekly=2), "b24")
    assert {one.id for one in snapshots if one.id[0] == "b"} - gone == {"b324", "b312", "b300", "b252", "b24"}


@given(st.lists(st.booleans(), max_size=12), st.integers(1, 3))
def test_every_kept_backup_stays_whole(outcomes, keep):
    snapshots, good = backup(1), 1
    for hour, works in enumerate(outcomes, 2):
        good = hour if works else good
        snapshots += backup(hour, reuses=None if works else good)
        gone = deleted(snapshots, replace(ONLY_LAST, keep=keep))
        snapshots = [one for one in snapshots if one.id not in gone]
        assert all(one.parts for one in Catalog(snapshots).backups)
        assert Catalog(snapshots).find(f"b{good}")


@pytest.mark.parametrize(
    ("at", "expected"),
    [
        ("", "b30"),
        ("b1", "b1"),
        ("1970-01-01", "b5"),
        ("1970-01-01 04:59", "b1"),
        ("1970-01-01T05:00:00Z", "b5"),
        ("1970-01-01T06:00+02:00", "b1"),
    ],
)
def test_backup_is_selected_by_id_or_time(at, expected):
    assert Catalog([*backup(1), *backup(5), *backup(30)]).select(at).id == expected


def slow_backup(name, began_s, committed_s, **until_s):
    """Return the snapshots of a backup whose volumes end at the given seconds. Release 0.2.0 records none: 0."""
    parts = [
        Part(id=f"{name}-{volume}", kind="volume", name=volume, at_ms=began_s * 1000, until_ms=round(end * 1000))
        for volume, end in until_s.items()
    ]
    origin = {"cluster": "c", "since_ms": 0, "at_ms": began_s * 1000}
    made = Manifest(id=name, recipient="age1", is_complete=True, parts=tuple(parts), **origin)
    tags = tuple(tag.replace("&until_ms=0&pause_ms=0", "") for tag in backup_tags(made))
    uploads = [
        ResticSnapshot(part.id, time_of(0), tuple(part_tags(Origin(id=part.id, **origin), ""))) for part in parts
    ]
    return [ResticSnapshot(name, datetime.fromtimestamp(committed_s, UTC), tags), *uploads]


@pytest.mark.parametrize(
    ("until_s", "volume", "second", "expected"),
    [
        ({"db": 30.4, "files": 40}, "db", "20", "first"),
        ({"db": 30.4, "files": 40}, "db", "30", "first"),
        ({"db": 30.4, "files": 40}, "db", "31", "second"),
        ({"db": 30.4, "files": 40}, "", "39", "first"),
        ({"db": 30.4, "files": 40}, "", "40", "second"),
        ({"db": 0, "files": 0}, "db", "49", "first"),
        ({"db": 0, "files": 0}, "", "49", "first"),
        ({"db": 0, "files": 0}, "db", "50", "second"),
    ],
)
def test_time_never_selects_a_backup_that_was_still_reading(until_s, volume, second, expected):
    catalog = Catalog([*slow_backup("first", 1, 3, db=2, files=2), *slow_backup("second", 20, 50, **until_s)])
    assert catalog.select(f"1970-01-01T00:00:{second}Z", volume=volume).id == expected


def test_listed_time_selects_its_own_backup():
    catalog = Catalog([*slow_backup("first", 1, 3, db=2.001), *slow_backup("second", 20, 50.5, db=0)])
    for made in catalog.backups:
        assert catalog.select(format_end(backup_view(made, catalog).until_ms)) == made


@pytest.mark.parametrize("at", ["1969-12-31", "yesterday", "01/02/1970", "b2", "20260101a012", "202601011012"])
def test_unknown_backup_or_time_is_rejected(at):
    with pytest.raises(NotFoundError):
        Catalog(backup(1)).select(at)


def test_latest_backup_is_never_guessed_among_clusters():
    restored = [*backup(1), *backup(4, since=2)]
    assert Catalog(restored).select("").id == "b4"
    assert Catalog([*restored, *backup(5)]).select("").id == "b5"
    assert Catalog([*restored, *backup(3)]).select("", ("c", 0)).id == "b3"
    for rival in (backup(3), backup(3, "other")):
        with pytest.raises(ConflictError):
            Catalog([*restored, *rival]).select("")


def test_schedule_retries_with_backoff_and_waits_for_a_restore():
    record = RepositoryRecord(settings=ONLY_LAST, since_ms=7, runner="n")

    def due(**status):
        tried = replace(record, status=RepositoryStatus(**status))
        return due_ms(replace(repository_job(tried), is_outdated=is_outdated(ClusterState(), tried)))

    assert due() == 7
    assert [due(tried_at_ms=0, failures=count) / 60_000 for count in (0, 1, 2, 99)] == [1440, 5, 10, 1440]
    assert due(tried_at_ms=0, recipient="the old key") == 300_000
    assert due_ms(repository_job(replace(record, restore=RestoreProgress()))) == math.inf


@pytest.mark.parametrize(
    ("runner", "needs_runner", "is_worker", "has_job"),
    [
        ("self", False, False, True),
        ("alive", False, False, False),
        ("alive", True, False, True),
        ("dead", False, False, True),
        ("dead", True, True, False),
    ],
)
def test_member_takes_the_job_only_from_a_dead_or_failed_runner(runner, needs_runner, is_worker, has_job):
    state, status = ClusterState(), RepositoryStatus(needs_runner=needs_runner)
    record = RepositoryRecord(settings=ONLY_LAST, since_ms=0, runner=runner, status=status)
    state.backups = replace(state.known_backups, repository=record)
    node = SimpleNamespace(
        node="self",
        proposer=SimpleNamespace(state=state),
        substitutes=lambda: ("alive",) if is_worker else (),
        is_alive=lambda other: other != "dead",
    )
    assert bool(RepositoryDestination(node, "n1").jobs()) == has_job


def test_failed_verification_is_repeated_on_the_next_backup():
    def due(made_at_ms, failure):
        results = (Verification(subject="db", at_ms=5, backup="b", failure=failure),)
        status = RepositoryStatus(made_at_ms=made_at_ms, verified_at_ms=5, verifications=results)
        return verification_due_ms(RepositoryRecord(settings=ONLY_LAST, since_ms=0, runner="n", status=status))

    assert (due(9, "broken"), due(4, "broken"), due(9, "")) == (9, 5 + 168 * HOUR, 5 + 168 * HOUR)


@pytest.mark.parametrize(
    "url",
    [
        "",
        "backups",
        "s3://bucket",
        "s3:host",
        "s3:https://id:hunter2@host/b",
        "sftp:-oX=y:/p",
        "sftp:u:hunter2@h:/p",
        "rclone:x:y",
        "/a\nb",
    ],
)
def test_invalid_repository_is_rejected_without_quoting_it(url):
    with pytest.raises(InvalidRequestError) as raised:
        parse_repository(url)
    assert "hunter2" not in raised.value.message


def test_s3_needs_explicit_credentials():
    with pytest.raises(InvalidRequestError, match="AWS_SECRET_ACCESS_KEY"):
        repository_access("s3:s3.example.com/b", make_recovery_key()[0], {"AWS_ACCESS_KEY_ID": "id"})


@pytest.mark.parametrize(
    ("url", "option", "reason"),
    [
        ("sftp:nas:/orca", "sftp.command=sh", "not allowed"),
        ("sftp:nas:/orca", "sftp.args=-oProxyCommand=sh", "not allowed"),
        ("sftp:nas:/orca", "SFTP.Command=sh", "invalid option"),
        ("sftp:nas:/orca", " sftp.command=sh", "invalid option"),
        ("sftp:nas:/orca", "sftp.connections=2,sftp.args=-v", "invalid option"),
        ("sftp:nas:/orca", "rclone.program=sh", "options begin with `sftp.`"),
        ("/mnt/orca", "s3.bucket-lookup=dns", "options begin with `local.`"),
        ("/mnt/orca", "--password-command=sh", "invalid option"),
        ("/mnt/orca", "local.connections", "KEY=VALUE"),
    ],
)
def test_option_that_could_run_a_program_or_has_no_effect_is_rejected(url, option, reason):
    with pytest.raises(InvalidRequestError, match=reason):
        repository_access(url, make_recovery_key()[0], {}, [option])


def test_options_are_kept_unless_others_or_none_are_asked_for():
    key = make_recovery_key()[0]
    assert repository_access("/mnt/orca", key, {}).options is None
    assert repository_access("/mnt/orca", key, {}, [""]).options == ()
    assert repository_access("sftp:nas:/orca", key, {}, ["sftp.connections=2"]).options == ("sftp.connections=2",)


def test_backups_from_a_clock_that_was_ahead_do_not_push_out_later_ones():
    catalog = Catalog([*backup(1), *backup(2), *backup(3), *backup(9000), *backup(9001)])
    assert set(expired(catalog, catalog.find("b3"), replace(ONLY_LAST, keep=2), "")) == {"b1", "p1"}


def test_backup_with_a_part_that_may_be_unread_cannot_be_selected():
    catalog = Catalog([*backup(1), backup(2)[0]], unread=["p2"])
    assert catalog.select("b1").is_complete
    with pytest.raises(NotAvailableError, match="snapshots/p2"):
        catalog.select("b2")


def test_project_is_restored_only_from_a_named_backup_of_its_own_cluster():
    catalog = Catalog([*backup(1), *backup(2, cluster="other"), *backup(4, since=3)])
    writers = {("c", 0): math.inf}
    assert named_backup(catalog, writers, "b1").id == "b1"
    for foreign in ("b2", "b4"):
        with pytest.raises(NotFoundError, match="another cluster"):
            named_backup(catalog, writers, foreign)
    with pytest.raises(NotFoundError, match="has no backup 'b9'"):
        named_backup(catalog, writers, "b9")


def test_listing_marks_a_backup_that_a_wrong_clock_has_dated_in_the_future(capsys):
    catalog = Catalog([*backup(1), *backup(900)])
    print_advice(Console(), [backup_view(made, catalog) for made in catalog.backups], "shop", now_s=2 * 3600)
    shown = capsys.readouterr().out
    assert "backup b900 is dated in the future" in shown
    assert "backup b1 " not in shown


def test_retention_deletes_nothing_while_a_snapshot_cannot_be_read():
    """It may be the backup that names `p1`, which now looks like an abandoned upload."""
    snapshots = [upload(1), *backup(2)]
    assert deleted(snapshots) == {"p1"}
    catalog = Catalog(snapshots, unread=["b1"])
    assert expired(catalog, catalog.backups[0], ONLY_LAST, "") == []


def test_retention_spares_the_data_that_a_restore_or_its_undo_needs():
    catalog = Catalog([*backup(1), *backup(2)])
    needed = VolumeSource(volume="shop/data", origin="shop/data", kind=SourceKind.BACKUP, at_ms=HOUR, part="p1")
    assert expired(catalog, catalog.backups[0], ONLY_LAST, "", spared=[needed]) == ["b1"]
