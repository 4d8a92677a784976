"""A command-line parameter for a point in time."""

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
