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


def test_estimates_of_members_that_began_apart_change_together():
    early, late = DiskWear(), DiskWear()
    early.daily_bytes(3)
    late.daily_bytes(17)

    changed_at = []
    for wear in (early, late):
        wear.add(10**9)
        estimates = {now: wear.daily_bytes(now) for now in range(18, 200)}
        changed_at.append([now for now in range(19, 200) if estimates[now] != estimates[now - 1]])

    assert changed_at[0] == changed_at[1] == [60, 90, 120, 150, 180]
