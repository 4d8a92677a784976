"""Cron schedules, including daylight saving time changes."""

from datetime import UTC, datetime
from zoneinfo import ZoneInfo

import pytest

from orca.errors import InvalidSpecError
from orca.model.ids import ServiceName
from orca.model.spec.service import MissedRun, OverlapPolicy, ScheduleSpec
from orca.specs.cron_schedule import instant_of, latest_until, next_after, parse_cron, run_name
from orca.specs.text_loader import load_text

BERLIN = ZoneInfo("Europe/Berlin")


def ms(text: str) -> int:
    return int(datetime.fromisoformat(text).replace(tzinfo=UTC).timestamp()) * 1000


def moments(cron: str, after: str, count: int, zone: str = "UTC") -> list[str]:
    """The next `count` moments in UTC."""
    found, at_ms = [], ms(after)
    for _ in range(count):
        following = next_after(ScheduleSpec(cron=cron, time_zone=zone), at_ms)
        assert following is not None
        assert latest_until(ScheduleSpec(cron=cron, time_zone=zone), at_ms, following) == following
        assert latest_until(ScheduleSpec(cron=cron, time_zone=zone), at_ms, following - 1) is None
        at_ms = following
        found.append(f"{datetime.fromtimestamp(at_ms / 1000, UTC):%d %H:%M}")
    return found


@pytest.mark.parametrize(
    ("cron", "expected"),
    [
        ("*/20 * * * *", ["01 00:20", "01 00:40", "01 01:00"]),
        ("5,10 3 * * *", ["01 03:05", "01 03:10", "02 03:05"]),
        ("0 9-17/4 * * *", ["01 09:00", "01 13:00", "01 17:00"]),
        ("0 0 * * mon", ["05 00:00", "12 00:00", "19 00:00"]),
        ("0 0 * * 7", ["04 00:00", "11 00:00", "18 00:00"]),
        ("0 0 13 * fri", ["02 00:00", "09 00:00", "13 00:00"]),
        ("0 0 31 * *", ["31 00:00", "31 00:00", "31 00:00"]),
        ("0 0 29 feb *", ["29 00:00", "29 00:00", "29 00:00"]),
        ("@daily", ["02 00:00", "03 00:00", "04 00:00"]),
    ],
)
def test_cron_fields_select_the_expected_times(cron: str, expected: list[str]) -> None:
    assert moments(cron, "2026-01-01T00:00:00", 3) == expected


@pytest.mark.parametrize(
    ("cron", "same_as"),
    [
        ("@midnight", "0 0 * * *"),
        (" @ANNUALLY ", "0 0 1 1 *"),
        ("0 0 * * sat-sun", "0 0 * * 6,0"),
        ("0 0 * * MON-SUN ", "0 0 * * 0-6"),
        ("0 0 * * Fri-Sun,tue", "0 0 * * 5,6,0,2"),
        ("0 0 * * wed,6-0", "0 0 * * 3,6,0"),
        ("0 0 * * mon-sun/2", "0 0 * * 1,3,5,0"),
        ("0 0 * * tue-sun/2", "0 0 * * 2,4,6"),
        ("0 0 * * 7-sun", "0 0 * * 0"),
        ("0 0 * * 6-7", "0 0 * * 6,0"),
        ("0 0 * * sat-7", "0 0 * * 6,0"),
        ("0 0 * * sun-sun", "0 0 * * 0"),
        ("0-0 0 * * 00-0,1-05", "0 0 * * 0-5"),
        ("0 0 * * sun-tue", "0 0 * * 0,1,2"),
        ("@yearly", "0 0 1 1 *"),
    ],
)
def test_crontab_forms_are_accepted(cron: str, same_as: str) -> None:
    """crontab(5) of cronie."""
    assert parse_cron(cron) == parse_cron(same_as)


def test_nonexistent_dst_time_shifts_forward_by_the_gap() -> None:
    assert moments("30 2 * * *", "2026-03-28T02:00:00", 2, "Europe/Berlin") == ["29 01:30", "30 00:30"]


def test_time_that_comes_twice_counts_once() -> None:
    assert moments("30 2 * * *", "2026-10-24T12:00:00", 2, "Europe/Berlin") == ["25 00:30", "26 01:30"]


def test_every_half_hour_is_every_half_hour_also_when_the_clocks_change() -> None:
    assert moments("*/30 * * * *", "2026-03-29T00:00:00", 4, "Europe/Berlin") == [
        "29 00:30", "29 01:00", "29 01:30", "29 02:00",
    ]  # fmt: skip
    assert moments("*/30 * * * *", "2026-10-24T23:30:00", 5, "Europe/Berlin") == [
        "25 00:00", "25 00:30", "25 01:00", "25 01:30", "25 02:00",
    ]  # fmt: skip


@pytest.mark.parametrize(
    "text",
    ["", "* * * *", "60 * * * *", "* 24 * * *", "* * 0 * *", "5-1 * * * *", "*/0 * * * *", "a * * * *", "1- * * * *"],
)
def test_invalid_schedule_is_rejected(text: str) -> None:
    with pytest.raises(ValueError, match=r"schedule|minute|hour|day"):
        parse_cron(text)


def test_run_time_is_parsed_from_its_name() -> None:
    name, at_ms = ServiceName("back-up"), ms("2026-03-29T01:00:00")
    assert run_name(name, at_ms) == "back-up-202603290100"
    assert instant_of(name, run_name(name, at_ms)) == at_ms
    for other in ("back-up", "up-202603290100", "back-up-202613290100", "back-up-x"):
        assert instant_of(name, ServiceName(other)) is None


def spec_with(lines: str) -> ScheduleSpec | None:
    text = f'[[service]]\nname = "job"\nimage = "job:1"\n{lines}\n'
    return load_text(text, filename="service.toml").specs[0].schedule


def test_schedule_is_read_from_a_service_file() -> None:
    assert spec_with('schedule = "0 3 * * *"') == ScheduleSpec(cron="0 3 * * *")
    table = 'schedule = { cron = "@daily", time_zone = "Europe/Berlin", missed = "run", overlap = "replace" }'
    assert spec_with(table) == ScheduleSpec(
        cron="@daily", time_zone="Europe/Berlin", missed=MissedRun.RUN, overlap=OverlapPolicy.REPLACE
    )


def test_events_are_triggers_too_and_may_come_with_a_schedule() -> None:
    both = 'triggers = ["event:member.*", "event:rollout.failed", "cron:@daily"]'
    assert spec_with(both) == ScheduleSpec(cron="@daily", events=("member.*", "rollout.failed"))
    table = 'schedule = { events = "member.failed", overlap = "allow" }'
    assert spec_with(table) == ScheduleSpec(events=("member.failed",), overlap=OverlapPolicy.ALLOW)


@pytest.mark.parametrize(
    ("lines", "said"),
    [
        ('schedule = "0 25 * * *"', "hour '25': must be between 0 and 23"),
        ('schedule = "0 0 * * fri-mon"', "cannot wrap around; write 5-7,0-1"),
        ('schedule = "0 22-0 * * *"', "cannot wrap around; write 22-23,0"),
        ('schedule = "0 0 * * sunday"', "between 0 and 7, or sun to sat"),
        ('schedule = "@reboot"', "unknown schedule '@reboot': the shorthands are @yearly"),
        ('schedule = "0 0 30 2 *"', "never matches"),
        ('schedule = { cron = "@daily", time_zone = "Mars/Base" }', "unknown time zone 'Mars/Base'"),
        ('schedule = { events = "node.*d", overlap = "allow" }\nport = 80', "cannot serve requests"),
        ('triggers = ["event:pod.*"]', "no event kind matches 'pod.*'"),
        ('schedule = "@daily"\nport = 80', "cannot serve requests"),
        ('schedule = "@daily"\nmode = "global"', "cannot be global"),
    ],
)
def test_invalid_schedule_setting_is_rejected_with_its_line(lines: str, said: str) -> None:
    with pytest.raises(InvalidSpecError) as caught:
        spec_with(lines)
    (problem,) = caught.value.problems
    assert said in problem.message
    assert problem.line == (5 if "\n" in lines and "port" not in lines else 4)
