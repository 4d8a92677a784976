"""The window of a paced upload follows the standby's speed."""

import pytest
from msgspec.structs import replace

from node.proxy.upload_window import REMEMBERED_S, UploadSpeeds, UploadWindow
from orca.model.failover.settings import WriteHold

KIB = 1024
MIB = 1024 * KIB
HOLD = WriteHold(project="shop", group="g", epoch=1, timeout_s=10)


def test_window_is_full_after_a_mebibyte_and_empty_after_a_confirmation():
    window = UploadWindow()
    window.add(MIB - 1)
    assert not window.is_full
    window.add(1)
    assert window.is_full
    window.on_confirmed(0.5)
    assert not window.is_full


@pytest.mark.parametrize(
    ("pauses_s", "size_bytes"),
    [
        ([0.0], 2 * MIB),
        ([0.1], 2 * MIB),
        ([0.4], 1280 * KIB),
        ([0.5], MIB),
        ([0.1, 0.1, 1.0], 2 * MIB),
        ([9.0], MIB),
        ([0.1] * 10, 32 * MIB),
        ([0.1] * 10 + [4.0], 4 * MIB),
    ],
)
def test_window_at_most_doubles_and_shrinks_in_proportion(pauses_s, size_bytes):
    window = UploadWindow()
    for pause_s in pauses_s:
        window.on_confirmed(pause_s)
    assert window.size_bytes == size_bytes


@pytest.mark.parametrize("bytes_per_s", [3e6, 6e6, 60e6])
def test_pause_settles_at_half_a_second(bytes_per_s):
    window = UploadWindow()
    for _ in range(12):
        pause_s = 0.05 + window.size_bytes / bytes_per_s
        window.on_confirmed(pause_s)
    assert pause_s == pytest.approx(0.5, rel=0.01)


@pytest.mark.parametrize(("took_s", "size_bytes"), [(0.1, 32 * MIB), (2.0, 5 * MIB), (60.0, MIB)])
def test_first_window_is_half_a_second_of_the_last_upload(took_s, size_bytes):
    speeds = UploadSpeeds()
    speeds.record(HOLD, 20 * MIB, 0.0, took_s)
    assert speeds.take_window_bytes(HOLD, took_s) == size_bytes


def test_speed_serves_only_one_upload():
    speeds = UploadSpeeds()
    speeds.record(HOLD, 20 * MIB, 0.0, 1.0)
    assert [speeds.take_window_bytes(HOLD, 1.0) for _ in range(2)] == [10 * MIB, MIB]


def test_speed_serves_neither_another_owner_nor_a_much_later_upload():
    speeds = UploadSpeeds()
    speeds.record(HOLD, 20 * MIB, 0.0, 1.0)
    assert speeds.take_window_bytes(replace(HOLD, epoch=2), 1.0) == MIB
    assert speeds.take_window_bytes(HOLD, 1.0 + REMEMBERED_S) == MIB
