"""The forms in which backups and snapshots show their time, and accept it back."""

from datetime import UTC, datetime


def format_time(at_ms: int) -> str:
    """Format a time in the way that selects a backup, and that `--since` accepts."""
    return f"{datetime.fromtimestamp(at_ms // 1000, UTC):%Y-%m-%dT%H:%M:%SZ}"


def format_end(at_ms: int) -> str:
    """Format the end of a backup's data. It is rounded up, so that it selects that backup and not the one before."""
    return format_time(at_ms + 999)


def exact_time(at_ms: int) -> str:
    """Return `at_ms` in UTC with its milliseconds, as `--at` accepts it. Snapshots can be less than a second apart."""
    return f"{datetime.fromtimestamp(at_ms // 1000, UTC):%Y-%m-%dT%H:%M:%S}.{at_ms % 1000:03}Z"
