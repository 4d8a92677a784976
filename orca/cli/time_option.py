"""Command-line parameters for durations and points in time."""

import re
import time
from contextlib import suppress
from typing import Any, Final

import asyncclick as click

_DAYS_AGO: Final = {"today": 0, "yesterday": 1}
_EXAMPLES: Final = "2h, 14:30, yesterday, 2026-01-31, '2026-01-31 14:30' or 2026-01-31T14:30:00Z"


def parse_time_ms(text: str, now_s: float) -> int:
    """Parse an age, a Unix time, or a date and time, which is local unless it has a zone. Raises ValueError."""
    from datetime import datetime, timedelta

    from orca.model.units import parse_duration_s

    words = " ".join(text.lower().split())
    if re.fullmatch(r"\d{10}(\.\d+)?|\d{13}", words):
        return int(words) if words.isdecimal() and len(words) == 13 else round(float(words) * 1000)
    with suppress(ValueError):
        return int((now_s - (0 if words == "now" else parse_duration_s(text.strip().removesuffix(" ago")))) * 1000)
    day, _, clock = (f"today {words}" if re.match(r"\d\d?:", words) else words).partition(" ")
    if day in _DAYS_AGO:
        day = str(datetime.fromtimestamp(now_s).date() - timedelta(days=_DAYS_AGO[day]))
    clock = re.sub(r"^(?=\d:)", "0", clock).replace(" ", "").replace("utc", "z")
    with suppress(ValueError, OverflowError):
        if re.fullmatch(r"\d{4}-\d\d-\d\d(t.+)?", day):
            return max(0, round(datetime.fromisoformat(f"{day} {clock}".strip().upper()).timestamp() * 1000))
    raise ValueError(f"{text[:60]!r} is not a duration or a time; use a form such as {_EXAMPLES}")


class PointInTime(click.ParamType[int]):
    """Converts to Unix milliseconds."""

    name = "time"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int:
        """Convert, or fail with a usage error."""
        try:
            return parse_time_ms(str(value), time.time())
        except ValueError as error:
            self.fail(str(error), param, ctx)


class Duration(click.ParamType[float]):
    """Converts `30s`, `2m` or `1h` to seconds.

    With `is_request_error`, a bad value has the error code `invalid_request` instead of `usage`, as it always had.
    """

    name = "duration"

    def __init__(self, *, is_request_error: bool = False) -> None:
        self._is_request_error = is_request_error

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> float:
        """Convert, or fail with exit code 2."""
        from orca.errors import InvalidRequestError
        from orca.model.units import parse_duration_s

        try:
            return parse_duration_s(value)
        except ValueError as error:
            if self._is_request_error and param is not None:
                raise InvalidRequestError(f"{param.opts[0]}: {error}") from error
            self.fail(str(error), param, ctx)


class DurationOrNumber(click.ParamType[float]):
    """Converts a duration to a number of units of `unit_s` seconds. A bare number is in that unit already."""

    name = "duration"

    def __init__(self, number: click.ParamType[Any], *, unit_s: int = 1) -> None:
        self._number = number
        self._unit_s = unit_s

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        """Convert, or fail with a usage error."""
        try:
            float(value)
        except ValueError:
            amount = Duration().convert(value, param, ctx) / self._unit_s
            value = str(int(amount) if amount.is_integer() else amount)
        return self._number.convert(value, param, ctx)


HOURS: Final = DurationOrNumber(click.FLOAT, unit_s=3600)


class BackupSelector(click.ParamType[str]):
    """Converts an age, such as `6h`, to the UTC time that selects a backup. Keeps an ID or a time as it is."""

    name = "id|time"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> str:
        """Convert. The node validates the result."""
        from orca.backup_times import format_time
        from orca.model.units import parse_duration_s

        with suppress(ValueError):
            # An age of 366 days at most, such as `100d`, is shorter than a backup's ID.
            if not re.fullmatch(r"[0-9a-f]{5,}", value):
                return format_time(int((time.time() - parse_duration_s(value.removesuffix(" ago"))) * 1000))
        return str(value)
