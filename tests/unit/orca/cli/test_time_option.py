"""The values of `--since`, `--until`, `--at` and `--data-at`."""

import time
from datetime import datetime

import pytest

from orca.cli.arguments.time_option import BackupSelector, TimeOrBackup
from orca.cli.arguments.time_parser import parse_time_ms
from orca.cli.parser_and_dispatch import make_group, run_program, run_without_loop
from orca.messages.times import format_time

NOW = datetime.fromisoformat("2026-01-31T15:00").timestamp()


@pytest.mark.parametrize(
    ("text", "meant"),
    [
        ("90s", "2026-01-31T14:58:30"),
        ("2h ago", "2026-01-31T13:00"),
        ("10 minutes ago", "2026-01-31T14:50"),
        ("an hour ago", "2026-01-31T14:00"),
        ("1 hour and 30 mins ago", "2026-01-31T13:30"),
        ("2 Days ago", "2026-01-29T15:00"),
        ("yesterday 9am", "2026-01-30T09:00"),
        ("yesterday at 9:15 p.m.", "2026-01-30T21:15"),
        ("9 AM yesterday", "2026-01-30T09:00"),
        ("today 14:30", "2026-01-31T14:30"),
        ("2:30pm", "2026-01-31T14:30"),
        ("9 am", "2026-01-31T09:00"),
        ("12am", "2026-01-31T00:00"),
        ("12pm", "2026-01-31T12:00"),
        ("2026-01-02 2:30pm UTC", "2026-01-02T14:30Z"),
        ("9:05", "2026-01-31T09:05"),
        ("Yesterday 23:00", "2026-01-30T23:00"),
        ("2026-01-02", "2026-01-02T00:00"),
        ("2026-01-02 03:04:05 UTC", "2026-01-02T03:04:05Z"),
        ("2026-01-02T03:04:05.678+02:00", "2026-01-02T01:04:05.678Z"),
        ("1800000000", "2027-01-15T08:00Z"),
    ],
)
def test_time_is_local_unless_it_has_a_zone(text, meant):
    assert parse_time_ms(text, NOW) == round(datetime.fromisoformat(meant).timestamp() * 1000)


@pytest.mark.parametrize(
    "text", ["", "01/02/2026", "2026-02-30", "25:00", "soon", "-1h", "9", "14", "1M", "13pm", "0am", "ago"]
)
def test_ambiguous_or_invalid_time_is_rejected(text):
    with pytest.raises(ValueError, match="such as 2h"):
        parse_time_ms(text, NOW)


@pytest.fixture
def in_berlin():
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TZ", "CET-1CEST,M3.5.0,M10.5.0/3")
        time.tzset()
        yield
    time.tzset()


def notices(*words):
    return run_without_loop(make_group().main(list(words), prog_name="orca", standalone_mode=False)).notices


@pytest.mark.usefixtures("in_berlin")
@pytest.mark.parametrize(
    ("day", "problem"), [("2025-10-26", "occurs twice"), ("2025-03-30", "does not exist")], ids=["autumn", "spring"]
)
def test_local_time_at_a_clock_change_is_rejected_with_both_exact_forms(day, problem):
    with pytest.raises(ValueError, match=problem) as raised:
        parse_time_ms(f"{day} 2:30am", NOW)
    earlier, later = f"{day}T02:30:00+02:00", f"{day}T02:30:00+01:00"
    assert f"{earlier} for the earlier instant, or {later} for the later" in str(raised.value)
    assert parse_time_ms(later, NOW) - parse_time_ms(earlier, NOW) == 3_600_000


@pytest.mark.usefixtures("in_berlin")
@pytest.mark.parametrize(
    "command", ["backup restore --volume a/b", "backup verify", "init root@host --restore /r", "up --restore /r"]
)
def test_backup_commands_keep_reading_a_date_in_utc_and_warn_of_it(command):
    assert BackupSelector().convert("2025-01-31 14:30", None, None) == "2025-01-31T14:30:00Z"
    (notice,) = notices(*command.split(), "--at", "2025-01-31 14:30")
    assert notice.is_warning
    assert "2025-01-31T14:30:00Z (2025-01-31 15:30:00 CET)" in notice.text
    assert "write 2025-01-31T13:30:00Z" in notice.text
    assert notices(*command.split(), "--at", "2025-01-31")[0].is_warning
    assert not notices(*command.split(), "--at", "2025-01-31T14:30+01:00")[0].is_warning


@pytest.mark.usefixtures("in_berlin")
def test_recent_local_time_that_has_yet_to_come_in_utc_selects_no_backup(capsys):
    meant_s = int(time.time()) - 60
    typed = f"{datetime.fromtimestamp(meant_s):%Y-%m-%d %H:%M:%S}"
    assert run_program(["backup", "restore", "--volume", "a/b", "--overwrite", "--at", typed]) == 2
    assert format_time(meant_s * 1000) in capsys.readouterr().err


@pytest.mark.usefixtures("in_berlin")
@pytest.mark.parametrize("command", ["restore shop --at", "deploy --data-from shop --data-at"])
def test_commands_that_select_data_print_the_instant_in_both_zones(command):
    (notice,) = notices(*command.split(), "2025-07-01 2:30pm")
    assert "2025-07-01T12:30:00Z (2025-07-01 14:30:00 CEST)" in notice.text


@pytest.mark.usefixtures("in_berlin")
def test_time_without_a_date_is_the_same_instant_in_every_command():
    at_ms = TimeOrBackup().convert("yesterday 9am", None, None)
    assert BackupSelector().convert("yesterday 9am", None, None) == format_time(at_ms)


@pytest.mark.parametrize("backup_id", ["0bb18e8cfd0a", "123456789012", "00000000001d"])
def test_id_of_a_backup_is_never_taken_for_a_time(backup_id):
    assert TimeOrBackup().convert(backup_id, None, None) == backup_id
