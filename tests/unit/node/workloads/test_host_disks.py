"""When a host's own disk counts as full."""

import os
from types import SimpleNamespace

import pytest

from node.workloads.host_disks import RECOVERY_FACTOR, disk_problem

ROOMY = {"f_frsize": 4096, "f_blocks": 10**7, "f_bavail": 10**6, "f_files": 10**6, "f_favail": 10**5}


@pytest.mark.parametrize(
    ("fields", "factor", "expected"),
    [
        ({}, RECOVERY_FACTOR, ""),
        ({"f_bavail": 1000}, 1, "the disk holding /d is full"),
        ({"f_bavail": 10_000}, 1, ""),
        ({"f_bavail": 10_000}, RECOVERY_FACTOR, "the disk holding /d is full"),
        ({"f_favail": 0}, 1, "the disk holding /d has no free inodes"),
        pytest.param({"f_files": 0, "f_favail": 0}, 1, "", id="btrfs counts no inodes"),
        pytest.param({"f_blocks": 2000, "f_bavail": 1000}, 1, "", id="a tiny disk"),
    ],
)
def test_disk_is_full_until_it_has_real_room_again(monkeypatch, fields, factor, expected):
    monkeypatch.setattr(os, "statvfs", lambda _path: SimpleNamespace(**ROOMY | fields))
    assert disk_problem(["/d"], factor) == expected
