"""The hosts that can have no pool."""

import os
import shutil
from types import SimpleNamespace

import pytest

from node.app_data.failover.pool import missing_prerequisite


@pytest.mark.parametrize(
    ("release", "is_suitable"),
    [("4.19.0-27-amd64", False), ("5.4.0-216-generic", False), ("5.8", True), ("5.10.0-rc1", True), ("6.1.0+", True)],
)
def test_kernel_must_report_failed_writes(monkeypatch, release, is_suitable):
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    monkeypatch.setattr(os, "uname", lambda: SimpleNamespace(release=release))
    monkeypatch.setattr(shutil, "which", lambda name, path: name)
    problem = missing_prerequisite()
    assert problem == "" if is_suitable else f"Linux {release}, but only 5.8" in problem
