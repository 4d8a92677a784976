"""Command-line parameters for durations and points in time."""

import re
import time
from contextlib import suppress
from typing import Any, Final

import asyncclick as click

from orca.cli.parser_and_dispatch import Notice, add_notice

_CLOCK_SKEW_S: Final = 5


def _is_backup_id(text: str) -> bool:
    """An age such as `100d` is shorter than a backup's ID, and a Unix time has 10 or 13 digits instead of 12."""
    return bool(re.fullmatch(r"[0-9a-f]{5,}", text)) and not re.fullmatch(r"\d{10}|\d{13}", text)


def _is_date(text: str) -> bool:
    return bool(re.fullmatch(r"\d{4}-\d\d-\d\d", text))


def _announce(text: str, at_ms: int, ctx: click.Context | None) -> None:
    """Show how a time was understood, before the command acts on it."""
    from orca.cli.arguments.time_parser import describe_instant

    add_notice(ctx, Notice(f"{text!r} is {describe_instant(at_ms)}"))


class PointInTime(click.ParamType[int]):
    """Converts to Unix milliseconds. If the time `selects_data`, the command first prints the instant."""

    name = "time"

    def __init__(self, *, selects_data: bool = False) -> None:
        self._selects_data = selects_data

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int:
        """Convert, or fail with a usage error."""
        from orca.cli.arguments.time_parser import parse_time_ms

        try:
            at_ms = parse_time_ms(str(value), time.time())
        except ValueError as error:
            self.fail(str(error), param, ctx)
        if self._selects_data:
            _announce(str(value), at_ms, ctx)
        return at_ms


class TimeOrBackup(click.ParamType[int | str]):
    """Converts a time to Unix milliseconds, and keeps a backup's ID as it is."""

    name = "time|id"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int | str:
        """Convert, or fail with a usage error."""
        if re.fullmatch(r"[0-9a-f]{12}", str(value)):
            return str(value)
        try:
            return PointInTime(selects_data=True).convert(value, param, ctx)
        except click.BadParameter:
            if _is_backup_id(str(value)):
                self.fail(f"{value[:60]!r} is neither a time nor a backup's ID, which has 12 characters", param, ctx)
            raise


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
    """Converts a time to the text in UTC that selects a backup, and keeps an ID as it is.

    Unlike elsewhere, a date without a zone is in UTC. Scripts rely on that, so it stays, with a warning.
    """

    name = "id|time"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> str:
        """Convert. The node validates whatever is not a time."""
        from orca.cli.arguments.time_parser import UnclearTimeError, parse_time_ms, parse_utc_date_ms, utc_text

        text, now_s = str(value), time.time()
        if not text or _is_backup_id(text):
            return text
        try:
            at_ms = parse_utc_date_ms(text, now_s)
            if at_ms is None:
                at_ms = parse_time_ms(text, now_s)
                _announce(text, at_ms, ctx)
            else:
                add_notice(ctx, _utc_notice(text, at_ms, now_s))
        except UnclearTimeError as error:
            self.fail(str(error), param, ctx)
        except ValueError:
            return text
        return text if _is_date(text) else utc_text(at_ms)


def _utc_notice(text: str, at_ms: int, now_s: float) -> Notice:
    """Say that `text` was read in UTC, as a warning if `orca restore` reads it otherwise. Raises UnclearTimeError."""
    from orca.cli.arguments.time_parser import UnclearTimeError, describe_instant, parse_time_ms, utc_text

    local_ms = None
    with suppress(ValueError):  # the local clocks may have changed then
        local_ms = parse_time_ms(text, now_s)
    if local_ms == at_ms:
        return Notice(f"{text!r} is {describe_instant(at_ms)}")

    if _is_date(text):
        meaning = f"{text!r} is read as the END of that day in UTC: {describe_instant(at_ms)}"
        return Notice(f"{meaning}; `orca restore` reads it as the start of your local day", is_warning=True)

    meaning = f"{text!r} has no zone, so this command reads it as UTC, NOT as local time: {describe_instant(at_ms)}"
    if local_ms is None:
        return Notice(meaning, is_warning=True)
    advice = f"for your local time, as `orca restore` reads it, write {utc_text(local_ms)}"

    # Someone east of Greenwich has typed the time of a recent mistake. Going on would select the damaged data.
    if local_ms <= (now_s + _CLOCK_SKEW_S) * 1000 < at_ms:
        raise UnclearTimeError(f"{meaning}. That has yet to come; {advice}")
    return Notice(f"{meaning}; {advice}", is_warning=True)
