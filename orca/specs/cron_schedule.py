"""Cron expressions with time zones, and a service's `schedule`. No I/O.

The fields are `minute hour day-of-month month day-of-week`. Each is `*`, a number, a range (`1-5`), a step (`*/5`,
`1-9/2`) or a list of these. Months and weekdays may be three-letter English names, and a range may end on Sunday
(`fri-sun`). The `@` shorthands are those of crontab(5), except `@reboot`. As in cron, if both day fields are
restricted, either may match.

Daylight saving time: a skipped time runs later by the size of the shift. A repeated time runs only once, unless the
schedule covers every hour.
"""

import re
from collections.abc import Callable, Iterable, Iterator
from datetime import UTC, date, datetime, time, timedelta
from functools import lru_cache
from typing import Final
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

import msgspec

from orca.model.ids import ServiceId, ServiceName, split_service_id
from orca.model.spec.service import MissedRun, OverlapPolicy, ScheduleSpec, ServiceSpec
from orca.model.units import WallMs
from orca.specs.error_collector import Fault
from orca.specs.event_trigger import EVENT, find_event_faults
from orca.specs.typed_cursor import Item, Section

CRON: Final = "cron"
"""Prefix of cron triggers."""
NAME_CHARS_MAX: Final = 50
"""Name limit for a scheduled service: run names add 13 characters."""
EVENT_NAME_CHARS_MAX: Final = 41
"""Name limit for an event-triggered service: run names add 22 characters."""
_DAYS_AHEAD: Final = 366 * 9
"""Search limit. The longest gap is between two 29 Februaries across a skipped leap year."""
_SHIFT_HOURS: Final = 2
"""Largest daylight saving shift."""
_MONTHS: Final = ("jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec")
_DAYS: Final = ("sun", "mon", "tue", "wed", "thu", "fri", "sat")
_SHORT: Final = {
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
    "@monthly": "0 0 1 * *",
    "@weekly": "0 0 * * 0",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@hourly": "0 * * * *",
}
_PART: Final = re.compile(r"(?:\*|(?P<low>\w+)(?:-(?P<high>\w+))?)(?:/(?P<step>\d{1,4}))?")
_EVENT_RUN: Final = re.compile(r"(?P<stem>.+)-(?P<moment>[0-9]{14})-(?P<mark>[0-9a-f]{6})")
_EXAMPLE: Final = 'five fields, for example "*/5 * * * *" or "0 3 * * mon-fri", or @daily'


class Cron(msgspec.Struct, frozen=True, kw_only=True):
    """Parsed cron expression. `weekdays` starts at 0 for Sunday."""

    minutes: tuple[int, ...]
    hours: tuple[int, ...]
    days: frozenset[int]
    months: frozenset[int]
    weekdays: frozenset[int]
    is_any_day: bool
    is_any_weekday: bool

    def has_day(self, day: date) -> bool:
        """Return whether the expression matches `day`."""
        if day.month not in self.months:
            return False
        by_month, by_week = day.day in self.days, day.isoweekday() % 7 in self.weekdays
        if self.is_any_day or self.is_any_weekday:
            return by_month and by_week
        return by_month or by_week


@lru_cache(maxsize=1024)
def parse_cron(text: str) -> Cron:
    """Parse a cron expression. Raises ValueError."""
    fields = _SHORT.get(text.strip().lower(), text).lower().split()
    if fields and fields[0].startswith("@"):
        raise ValueError(f"unknown schedule {text.strip()!r}: the shorthands are {', '.join(_SHORT)}")
    if len(fields) != 5:
        raise ValueError(f"a schedule needs five fields, got {len(fields)}")
    minutes = _field(fields[0], "minute", 0, 59)
    hours = _field(fields[1], "hour", 0, 23)
    days = _field(fields[2], "day of the month", 1, 31)
    months = _field(fields[3], "month", 1, 12, _MONTHS)
    weekdays = _field(fields[4], "day of the week", 0, 7, _DAYS)
    return Cron(
        minutes=tuple(sorted(minutes)),
        hours=tuple(sorted(hours)),
        days=days,
        months=months,
        weekdays=frozenset(day % 7 for day in weekdays),
        is_any_day=fields[2].startswith("*"),
        is_any_weekday=fields[4].startswith("*"),
    )


def _field(text: str, what: str, low: int, high: int, names: tuple[str, ...] = ()) -> frozenset[int]:
    found: set[int] = set()
    for part in text.split(","):
        match = _PART.fullmatch(part)
        if match is None:
            raise ValueError(f"invalid {what} {part!r}")
        first, last = low, high
        if match["low"] is not None:
            first = last = _number(match["low"], what, low, high, names)
            if match["high"] is not None:
                last = _number(match["high"], what, low, high, names)
            elif match["step"] is not None:
                last = high
        if names is _DAYS and first > last == 0:
            last = high  # Sunday is both 0 and 7
        if last < first:
            raise ValueError(f"invalid {what} {part!r}: a range cannot wrap around; {_unwrap(first, last, low, high)}")
        step = int(match["step"] or 1)
        if step < 1:
            raise ValueError(f"invalid {what} {part!r}: the step must be at least 1")
        found.update(range(first, last + 1, step))
    return frozenset(found)


def _unwrap(first: int, last: int, low: int, high: int) -> str:
    ranges = (str(start) if start == end else f"{start}-{end}" for start, end in ((first, high), (low, last)))
    return f"write {','.join(ranges)}"


def _number(text: str, what: str, low: int, high: int, names: tuple[str, ...]) -> int:
    if text in names:
        return names.index(text) + low
    if not (text.isascii() and text.isdecimal() and low <= int(text) <= high):
        named = f", or {names[0]} to {names[-1]}" if names else ""
        raise ValueError(f"invalid {what} {text!r}: must be between {low} and {high}{named}")
    return int(text)


@lru_cache(maxsize=256)
def zone_of(name: str) -> ZoneInfo:
    """Load a time zone. Raises ValueError if this host does not know it."""
    try:
        return ZoneInfo(name)
    except (ZoneInfoNotFoundError, ValueError, OSError) as error:
        raise ValueError(f"unknown time zone {name!r}") from error


def daily_schedule(time_of_day: str, time_zone: str) -> ScheduleSpec:
    """Return the schedule for a time such as `08:00` on every day. Raises ValueError."""
    found = re.fullmatch(r"([01]?[0-9]|2[0-3]):([0-5][0-9])", time_of_day)
    if found is None:
        raise ValueError(f"invalid time of day {time_of_day[:40]!r}: expected one such as 08:00")
    zone_of(time_zone)
    return ScheduleSpec(cron=f"{int(found[2])} {int(found[1])} * * *", time_zone=time_zone)


def _instants(cron: Cron, zone: ZoneInfo, day: date, hour: int) -> Iterator[int]:
    """Yield the scheduled times in one local hour, in milliseconds, unsorted and possibly repeated."""
    folds = (0, 1) if len(cron.hours) == 24 else (0,)
    for minute in cron.minutes:
        for fold in folds:
            local = datetime.combine(day, time(hour, minute, fold=fold), zone)
            yield int(local.timestamp()) * 1000
            if local.utcoffset() == local.replace(fold=1 - fold).utcoffset():
                break  # not a repeated time


def _nearest(cron: Cron, zone: ZoneInfo, day: date, hours: Iterable[int], is_meant: Callable[[int], bool]) -> list[int]:
    """Return the matches of the first of `hours` that has any, plus those of hours that a clock shift could reorder."""
    found: list[int] = []
    first = 0
    for hour in hours:
        if found and abs(hour - first) > _SHIFT_HOURS:
            break
        meant = [one for one in _instants(cron, zone, day, hour) if is_meant(one)]
        first = hour if meant and not found else first
        found += meant
    return found


def next_after(schedule: ScheduleSpec, after_ms: int) -> WallMs | None:
    """Return the first scheduled time after `after_ms`, or None if there is none. Raises ValueError if invalid."""
    cron, zone = parse_cron(schedule.cron), zone_of(schedule.time_zone)
    after = datetime.fromtimestamp(after_ms / 1000, zone)
    hours = [hour for hour in cron.hours if hour >= after.hour - _SHIFT_HOURS]
    for ahead in range(_DAYS_AHEAD):
        day = after.date() + timedelta(days=ahead)
        if cron.has_day(day):
            found = _nearest(cron, zone, day, hours if not ahead else cron.hours, lambda one: one > after_ms)
            if found:
                return WallMs(min(found))
    return None


def latest_until(schedule: ScheduleSpec, after_ms: int, until_ms: int) -> WallMs | None:
    """Return the last scheduled time in (`after_ms`, `until_ms`], if any. Raises ValueError if invalid."""
    cron, zone = parse_cron(schedule.cron), zone_of(schedule.time_zone)
    until, first = (datetime.fromtimestamp(one / 1000, zone) for one in (until_ms, after_ms))
    hours = [hour for hour in reversed(cron.hours) if hour <= until.hour + _SHIFT_HOURS]
    day = until.date()
    while day >= first.date():
        if cron.has_day(day):
            found = _nearest(cron, zone, day, hours, lambda one: after_ms < one <= until_ms)
            if found:
                return WallMs(max(found))
        day -= timedelta(days=1)
        hours = list(reversed(cron.hours))
    return None


def run_name(service: ServiceName, instant_ms: int) -> ServiceName:
    """Return the name of the run at `instant_ms`, in UTC: `backup-202603290100`."""
    return ServiceName(f"{service}-{datetime.fromtimestamp(instant_ms / 1000, UTC):%Y%m%d%H%M}")


def instant_of(service: ServiceName, run: ServiceName) -> WallMs | None:
    """Return the scheduled time of `run`, or None if it is not a run of `service`."""
    stem, _, digits = run.rpartition("-")
    if stem != service or not re.fullmatch(r"[0-9]{12}", digits):
        return None
    try:
        moment = datetime(
            int(digits[:4]), int(digits[4:6]), int(digits[6:8]), int(digits[8:10]), int(digits[10:]), tzinfo=UTC
        )
    except ValueError:
        return None
    return WallMs(int(moment.timestamp()) * 1000)


def event_run_name(service: ServiceName, at_ms: int, mark: int) -> ServiceName:
    """Return the name of an event-triggered run, from the event's UTC time and hash: `notify-20260329010059-3fa2c1`."""
    moment = datetime.fromtimestamp(at_ms / 1000, UTC)
    return ServiceName(f"{service}-{moment:%Y%m%d%H%M%S}-{mark & 0xFFFFFF:06x}")


def event_of_run(service: ServiceName, run: ServiceName) -> tuple[WallMs, int] | None:
    """Return the event time (to the second) and hash in `run`, or None if it is not an event run of `service`."""
    found = _EVENT_RUN.fullmatch(run)
    if found is None or found["stem"] != service:
        return None
    try:
        moment = datetime.strptime(found["moment"], "%Y%m%d%H%M%S").replace(tzinfo=UTC)
    except ValueError:
        return None
    return WallMs(int(moment.timestamp()) * 1000), int(found["mark"], 16)


def is_event_run(service: ServiceId) -> bool:
    """Return whether `service` is named like an event-triggered run."""
    return _EVENT_RUN.fullmatch(split_service_id(service)[1]) is not None


def read_schedule(item: Item) -> ScheduleSpec | None:
    """Read `"0 3 * * *"` or a table with `cron`, `events`, `time_zone`, `missed`, `overlap` and `timeout`."""
    if not item.is_table:
        text = item.filled_text()
        return None if text is None else ScheduleSpec(cron=text)
    table = Section(item, ("cron", "events", "time_zone", "missed", "overlap", "timeout"))
    if not table.has("cron", "events"):
        item.refuse("the schedule needs cron or events", 'cron = "0 3 * * *", or events = ["member.failed"]')
        return None
    return ScheduleSpec(
        cron=table.read("cron", Item.filled_text, ""),
        events=table.read("events", Item.strings_or_one, ()),
        time_zone=table.read("time_zone", Item.filled_text, "UTC"),
        missed=table.read("missed", lambda one: one.choice({m.value: m for m in MissedRun}), MissedRun.SKIP),
        overlap=table.read(
            "overlap", lambda one: one.choice({o.value: o for o in OverlapPolicy}), OverlapPolicy.FORBID
        ),
        timeout_s=table.read("timeout", Item.duration, None),
    )


def read_schedule_and_triggers(section: Section, origins: dict[str, Item]) -> ScheduleSpec | None:
    """Read a service's `schedule` and merge in the shorthand triggers `cron:…` and `event:…`."""
    schedule = section.read("schedule", read_schedule, None)
    given = section.get("triggers")
    for item in given.items() if given is not None and given.is_list else []:
        value = item.node.value
        kind, _, what = value.partition(":") if isinstance(value, str) else ("", "", "")
        if kind not in (CRON, EVENT):
            continue
        before = schedule or ScheduleSpec()
        if kind == EVENT:
            schedule = msgspec.structs.replace(before, events=(*before.events, what.strip()))
        elif before.cron:
            item.refuse("a service can have only one cron schedule", "one trigger cron:… or a schedule")
            continue
        else:
            schedule = msgspec.structs.replace(before, cron=what.strip())
        origins["schedule"] = item
    return schedule


def find_cron_faults(path: str, cron: str) -> Iterator[Fault]:
    """Validate the cron expression at `path`."""
    try:
        if next_after(ScheduleSpec(cron=cron), 0) is None:
            yield Fault(path, f"{cron!r} never matches a date", _EXAMPLE)
    except ValueError as error:
        yield Fault(path, str(error), _EXAMPLE)


def find_schedule_faults(spec: ServiceSpec) -> Iterator[Fault]:
    """Validate a scheduled service."""
    schedule = spec.schedule
    if schedule is None:
        return
    if schedule.cron or not schedule.events:
        yield from find_cron_faults("schedule", schedule.cron)
    if schedule.timeout_s is not None and not 1 <= schedule.timeout_s <= 366 * 86_400:
        yield Fault("schedule", f"invalid timeout of {schedule.timeout_s:g} s", "1s to 366 days; omit it for no limit")
    yield from find_event_faults(schedule.events)
    try:
        zone_of(schedule.time_zone)
    except ValueError as error:
        yield Fault("schedule", str(error), "a name such as Europe/Berlin")
    if spec.ports or spec.routes or spec.readiness or spec.liveness or spec.startup:
        message = "a scheduled or event-triggered job cannot serve requests"
        yield Fault("schedule", message, "no port, domain, path, HTTP trigger or health check")
    if spec.is_global:
        yield Fault("mode", "a scheduled or event-triggered job cannot be global", '"replicated"')
    longest = EVENT_NAME_CHARS_MAX if schedule.events else NAME_CHARS_MAX
    if len(spec.name) > longest:
        yield Fault("name", "the name is too long to derive run names from", f"at most {longest} characters")
