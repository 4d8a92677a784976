"""Format the instant that selects one snapshot."""

from datetime import UTC, datetime


def exact_time(at_ms: int) -> str:
    """Return `at_ms` in UTC with its milliseconds, as `--at` accepts it. Snapshots can be less than a second apart."""
    return f"{datetime.fromtimestamp(at_ms // 1000, UTC):%Y-%m-%dT%H:%M:%S}.{at_ms % 1000:03}Z"
