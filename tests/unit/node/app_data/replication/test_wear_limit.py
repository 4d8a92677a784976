"""How far the limit on disk wear slows rounds."""

import pytest

from node.app_data.replication.wear_limit import BYTES_PER_S, INTERVAL_S_MAX, REMEMBERED_S, WearLimit

ROUND_S = 0.004


def run_rounds(limit, count, round_bytes, now=0.0):
    """Run rounds as fast as the limit lets them, and return when the last one ends."""
    for _ in range(count):
        began_at = max(now, limit.next_round_at)
        now = began_at + ROUND_S
        limit.on_round(round_bytes, began_at, now)
    return now


@pytest.mark.parametrize("round_bytes", [150_000, 10**9], ids=["patches", "large files"])
def test_import_of_ten_thousand_rows_runs_at_full_speed(round_bytes):
    limit = WearLimit(0.0)
    now = run_rounds(limit, 10_000, round_bytes)
    assert (now, limit.has_slowed(now)) == (pytest.approx(10_000 * ROUND_S), False)


@pytest.mark.parametrize(
    ("round_bytes", "interval_s"), [(150_000, 150_000 / BYTES_PER_S), (1_500_000, INTERVAL_S_MAX)], ids=str
)
def test_endless_writes_are_slowed_to_the_limit_and_that_is_reported(round_bytes, interval_s):
    limit = WearLimit(0.0)
    exhausted_at = run_rounds(limit, 20_000, 2_000_000)
    exhausted_at = run_rounds(limit, 10, round_bytes, exhausted_at)
    now = run_rounds(limit, 1000, round_bytes, exhausted_at)
    assert now - exhausted_at == pytest.approx(1000 * interval_s, rel=0.01)
    assert limit.has_slowed(now)
    assert not limit.has_slowed(now + REMEMBERED_S + 1)


def test_allowance_returns_after_a_quiet_hour():
    limit = WearLimit(0.0)
    rested_at = run_rounds(limit, 20_000, 2_000_000) + 3600
    assert run_rounds(limit, 10_000, 2_000_000, rested_at) == pytest.approx(rested_at + 10_000 * ROUND_S)
