"""The estimate of a day's writes follows the recent rate, and changes seldom."""

from node.app_data.pool.disk_wear import PERIOD_S, PERIODS_KEPT, DiskWear


def test_estimate_is_rounded_steady_and_forgets_a_burst():
    wear = DiskWear()
    estimates = []
    for second in range(1200):
        estimates.append(wear.daily_bytes(second))
        wear.add(500_000 if second < 300 else 0)

    assert set(estimates[: int(PERIOD_S)]) == {0}
    assert set(estimates[int(PERIOD_S) : 300]) == {43 * 10**9}
    assert len(set(estimates)) <= 2 * PERIODS_KEPT
    assert estimates[-1] == 0
