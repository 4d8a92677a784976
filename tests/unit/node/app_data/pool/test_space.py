"""How much of its disk a pool's file takes."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from node.app_data.pool.space import HOST_RESERVE_BYTES, MIB, HostDisk, PoolSpace, size_change, spare_bytes

GIB = 1024 * MIB


def change_of(size, unassigned, disk, free_bytes_min=0):
    space = PoolSpace(size, unassigned, unassigned, spare_bytes(size, disk.free, 0))
    return size_change(space, disk, free_bytes_min)


@pytest.mark.parametrize(
    ("disk", "free_bytes_min", "free_gib"),
    [
        (HostDisk(16 * GIB, 10 * GIB, True), 0, 6),
        (HostDisk(1000 * GIB, 900 * GIB, True), 0, 16),
        (HostDisk(1000 * GIB, 900 * GIB, True), 100 * GIB, 100.5),
        (HostDisk(100 * GIB, 16 * GIB, True), 0, 3),
        (HostDisk(16 * GIB, 10 * GIB, False), 0, 2),
    ],
)
def test_new_pool_takes_space_ahead_of_need(disk, free_bytes_min, free_gib):
    assert 2 * GIB + change_of(2 * GIB, 2 * GIB, disk, free_bytes_min) == free_gib * GIB


def test_host_that_runs_short_gets_back_all_but_what_was_asked_for():
    disk = HostDisk(100 * GIB, GIB, True)
    assert change_of(10 * GIB, 8 * GIB, disk) == -6 * GIB
    assert change_of(10 * GIB, 8 * GIB, disk, free_bytes_min=8 * GIB) == 0


@given(*[st.integers(0, 40_000).map(lambda count: count * MIB)] * 4)
def test_resizing_never_reverses_itself_or_takes_the_reserve_of_the_host(used, unassigned, free, others):
    disk = HostDisk(used + unassigned + free + others, free, True)
    change = change_of(used + unassigned, unassigned, disk)
    assert -unassigned <= change <= max(0, free - HOST_RESERVE_BYTES)
    following = change_of(used + unassigned + change, unassigned + change, disk._replace(free=free - change))
    assert change * following >= 0
