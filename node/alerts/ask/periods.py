"""The period that a summary covers. No I/O."""

from typing import Final, NamedTuple

from orca.errors import InvalidRequestError
from orca.messages.times import format_time
from orca.model.units import format_duration

HOUR_MS: Final = 3_600_000
DAY_MS: Final = 24 * HOUR_MS
_HOURS: Final = {
    "last night": (-6, 8),
    "overnight": (-6, 8),
    "tonight": (18, 32),
    "yesterday": (-24, 0),
    "today": (0, 24),
    "this morning": (0, 12),
    "this afternoon": (12, 18),
    "this evening": (18, 24),
}
"""The start and end of each, in hours after the asker's last midnight."""


class Period(NamedTuple):
    """`text` completes a sentence, as in "in the last 2h"."""

    since_ms: int
    until_ms: int
    text: str
    utc_offset_s: int = 0

    def clock(self, at_ms: int) -> str:
        """Format a time on the asker's clock, with its date unless the time alone is clear."""
        is_clear = 0 <= self.until_ms - at_ms <= DAY_MS + HOUR_MS
        day, _, time_of_day = format_time(at_ms + 1000 * self.utc_offset_s).partition("T")
        return f"at {time_of_day[:5]}" if is_clear else f"on {day} at {time_of_day[:5]}"

    def overlaps(self, since_ms: int, until_ms: int) -> bool:
        """Return whether any moment from `since_ms` to `until_ms` is in the period."""
        return since_ms <= self.until_ms and until_ms >= self.since_ms


def period_between(since_ms: int | None, until_ms: int | None, now_ms: int, utc_offset_s: int = 0) -> Period:
    """Return the period, which by default ends now and lasts a day. Raises InvalidRequestError."""
    until_ms = now_ms if until_ms is None else min(until_ms, now_ms)
    if since_ms is None:
        since_ms = until_ms - DAY_MS
    if since_ms >= until_ms:
        raise InvalidRequestError("the period must start before it ends, and in the past")

    start = format_duration((now_ms - since_ms) // 1000)
    end = format_duration((now_ms - until_ms) // 1000)
    text = f"in the last {start}" if until_ms == now_ms else f"between {start} and {end} ago"
    return Period(since_ms, until_ms, text, utc_offset_s)


def asked_period(words: str, span_s: int, now_ms: int, utc_offset_s: int) -> Period:
    """Return the period that `words` such as "last night" mean on the asker's clock, or else the last `span_s`."""
    hours = _HOURS.get(words.removeprefix("since "))
    if hours is None:
        return period_between(now_ms - span_s * 1000, None, now_ms, utc_offset_s)

    midnight_ms = now_ms - (now_ms + utc_offset_s * 1000) % DAY_MS
    since_ms, until_ms = (midnight_ms + hour * HOUR_MS for hour in hours)
    if since_ms > now_ms:  # "tonight", asked after midnight
        since_ms -= DAY_MS
        until_ms -= DAY_MS

    def clock(at_ms: int) -> str:
        day = "yesterday" if at_ms < midnight_ms else "today"
        return f"{(at_ms - midnight_ms) // HOUR_MS % 24:02}:00 {day}"

    if until_ms >= now_ms or words.startswith("since "):
        return Period(since_ms, now_ms, f"since {clock(since_ms)}", utc_offset_s)
    return Period(since_ms, until_ms, f"between {clock(since_ms)} and {clock(until_ms)}", utc_offset_s)
