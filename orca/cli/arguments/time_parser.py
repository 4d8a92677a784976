"""Parse the points in time that users type. Never blocks, except for the host's time zone."""

import re
from contextlib import suppress
from datetime import UTC, datetime, timedelta, timezone
from typing import Final

from orca.messages.times import exact_time, format_time
from orca.model.units import parse_duration_s

_EXAMPLES: Final = "2h, '10 minutes ago', 14:30, 'yesterday 9am', '2026-01-31 14:30' or 2026-01-31T14:30:00Z"
_DAYS_AGO: Final = {"today": 0, "yesterday": 1}
_UNIT_SECONDS: Final = {
    "sec": 1,
    "second": 1,
    "min": 60,
    "minute": 60,
    "hr": 3600,
    "hour": 3600,
    "day": 86_400,
    "week": 7 * 86_400,
}
_AGE_PART: Final = re.compile(rf"(an? |\d+(?:\.\d+)? ?)({'|'.join(_UNIT_SECONDS)})s?\b(?:,? and |,? )?")
_TWELVE_HOURS: Final = re.compile(r"(1[0-2]|0?[1-9])(:\d\d(?::\d\d)?)?([ap])\.?m\.?(.*)")
_DATE: Final = re.compile(r"\d{4}-\d\d-\d\d")


class UnclearTimeError(ValueError):
    """The text is a time, but does not name exactly one instant."""


def parse_time_ms(text: str, now_s: float) -> int:
    """Parse an age, a Unix time, or a date and time, which is local unless it has a zone. Raises ValueError."""
    words = _normalized(text)
    if re.fullmatch(r"\d{13}", words):
        return int(words)
    if re.fullmatch(r"\d{10}(\.\d+)?", words):
        return round(float(words) * 1000)
    if (age_s := _age_s(text)) is not None:
        return int((now_s - age_s) * 1000)

    try:
        moment = _calendar_time(words, now_s)
        instants = {moment.replace(fold=fold).timestamp() for fold in (0, 1)}
    except ValueError, OverflowError:
        raise ValueError(f"{text[:60]!r} is not a duration or a time; use a form such as {_EXAMPLES}") from None

    # A day has exactly one start, even where the clocks change at midnight.
    is_whole_day = words in _DAYS_AGO or _DATE.fullmatch(words)
    if len(instants) > 1 and not is_whole_day:
        raise _clock_change_error(text, moment, sorted(instants))
    return max(0, round(moment.timestamp() * 1000))


def parse_utc_date_ms(text: str, now_s: float) -> int | None:
    """Parse a text that starts with a date and has no zone as the backup commands do; None for any other text.

    It is in UTC, and a date alone means the end of that day.
    """
    words = _normalized(text)
    if not _DATE.match(words):
        return None
    if _DATE.fullmatch(words):
        words += " 23:59:59.999"
    try:
        moment = _calendar_time(words, now_s)
    except ValueError:
        return None
    return None if moment.tzinfo else max(0, round(moment.replace(tzinfo=UTC).timestamp() * 1000))


def utc_text(at_ms: int) -> str:
    """Return the shortest text in UTC that selects exactly `at_ms`."""
    return exact_time(at_ms) if at_ms % 1000 else format_time(at_ms)


def describe_instant(at_ms: int) -> str:
    """Return `at_ms` in UTC, followed by the local time if that differs."""
    local = datetime.fromtimestamp(at_ms // 1000, UTC).astimezone()
    if not local.utcoffset():
        return format_time(at_ms)
    return f"{format_time(at_ms)} ({local:%Y-%m-%d %H:%M:%S %Z})"


def _normalized(text: str) -> str:
    return " ".join(text.lower().split())


def _age_s(text: str) -> float | None:
    """Return the seconds of `90m` or `an hour and 30 minutes ago`; None if `text` is not an age."""

    def in_seconds(part: re.Match[str]) -> str:
        count = 1 if part[1].startswith("a") else float(part[1])
        return f"{count * _UNIT_SECONDS[part[2]]:.3f}s"

    words = _normalized(text)
    if words == "now":
        return 0
    # The short units keep their case, because `1M` is a month to other programs and must not become a minute.
    duration = _AGE_PART.sub(in_seconds, words) if _AGE_PART.search(words) else text.strip()
    with suppress(ValueError):
        return parse_duration_s(duration.removesuffix("ago"))
    return None


def _calendar_time(words: str, now_s: float) -> datetime:
    """Parse a day, a time of day, or both. The result has a zone only if `words` has one. Raises ValueError."""
    if found := re.fullmatch(rf"(today|yesterday|{_DATE.pattern})(?:(?: at |[ t_])(.+))?", words):
        day, clock = found[1], found[2] or "00:00"
    elif found := re.fullmatch(r"(.+) (today|yesterday)", words):
        day, clock = found[2], found[1]
    else:
        day, clock = "today", words
    if day in _DAYS_AGO:
        day = str(datetime.fromtimestamp(now_s).date() - timedelta(days=_DAYS_AGO[day]))

    clock = clock.replace(" ", "").replace("utc", "z").replace("noon", "12:00")
    if found := _TWELVE_HOURS.fullmatch(clock):
        hour = int(found[1]) % 12 + (12 if found[3] == "p" else 0)
        clock = f"{hour}{found[2] or ':00'}{found[4]}"
    clock = re.sub(r"^(?=\d:)", "0", clock)

    # Without a day, a bare number could as well be an age that lacks its unit.
    has_day = any(name in words for name in _DAYS_AGO) or _DATE.match(words)
    if not has_day and not re.match(r"\d\d:", clock):
        raise ValueError(words)
    return datetime.fromisoformat(f"{day} {clock.upper()}")


def _clock_change_error(text: str, moment: datetime, instants_s: list[float]) -> UnclearTimeError:
    """Return the error for a local time that daylight saving time repeats or skips, with both of its readings."""
    wall_s = moment.replace(tzinfo=UTC).timestamp()
    zones = [timezone(timedelta(seconds=round(wall_s - instant_s))) for instant_s in instants_s]
    earlier, later = (moment.replace(tzinfo=zone).isoformat() for zone in zones)
    is_repeated = datetime.fromtimestamp(instants_s[0]).replace(microsecond=0) == moment.replace(microsecond=0)
    problem = "occurs twice" if is_repeated else "does not exist"
    return UnclearTimeError(
        f"{text[:60]!r} {problem} in your time zone, because the clocks change then; "
        f"write {earlier} for the earlier instant, or {later} for the later one"
    )
