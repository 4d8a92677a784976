"""The hosts that can have no pool."""

import os
import platform
import shutil
import subprocess
from types import SimpleNamespace

import pytest

from node.app_data.pool import prerequisites
from node.app_data.pool.prerequisites import missing_prerequisite


@pytest.fixture(autouse=True)
def file_systems(monkeypatch, tmp_path):
    """Make the host suitable, and return its list of file systems."""
    path = tmp_path / "filesystems"
    path.write_text("nodev\tproc\n\tbtrfs\n")
    monkeypatch.setattr(prerequisites, "_FILE_SYSTEMS", path)
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    monkeypatch.setattr(os, "uname", lambda: SimpleNamespace(release="5.14.0"))
    monkeypatch.setattr(shutil, "which", lambda name, path: name)
    return path


@pytest.mark.parametrize(
    ("release", "is_suitable"),
    [("4.19.0-27-amd64", False), ("5.4.0-216-generic", False), ("5.8", True), ("5.10.0-rc1", True), ("6.1.0+", True)],
)
def test_kernel_must_report_failed_writes(monkeypatch, release, is_suitable):
    monkeypatch.setattr(os, "uname", lambda: SimpleNamespace(release=release))
    problem = missing_prerequisite()
    assert problem == "" if is_suitable else f"Linux {release}, but only 5.8" in problem


@pytest.mark.parametrize(("system", "advice"), [("rocky", "ELRepo"), ("ol", "UEK"), ("ubuntu", "modules")])
def test_kernel_must_have_btrfs_or_its_module(monkeypatch, file_systems, system, advice):
    file_systems.write_text("nodev\tproc\n\txfs\n")
    monkeypatch.setattr(platform, "freedesktop_os_release", lambda: {"ID": system})
    modprobe = SimpleNamespace(returncode=0)
    monkeypatch.setattr(subprocess, "run", lambda *_, **__: modprobe)
    assert missing_prerequisite() == ""

    modprobe.returncode = 1
    assert advice in missing_prerequisite()


@pytest.mark.parametrize(
    ("release", "is_safe"),
    [
        ("6.1.0-59-amd64", False),
        ("6.8.0-100-generic", False),
        ("6.12-100-custom", False),
        ("6.12.76", False),
        ("6.12.77+deb13-amd64", True),
        ("6.14.11", False),
        ("6.15.0-rc1", True),
        ("7.0.1", True),
    ],
)
def test_checksums_are_trusted_only_on_kernels_that_copy_direct_writes(release, is_safe):
    assert prerequisites.checksums_are_safe(release) == is_safe
