"""Prerequisites and failure reports of the scenarios that run on test hosts."""

import contextlib
import os
import shutil
import subprocess

import pytest

from tests.support.apps.images import app_layers
from tests.support.bundles import input_mirror
from tests.support.hosts.docker_release import current_docker_directory
from tests.support.hosts.image_layers import image_layers
from tests.support.hosts.releases import working_tree
from tests.support.hosts.servers import laptop_wheels
from tests.support.images import why_no_docker

PROGRAMS = (
    "apt-get", "btrfs", "debootstrap", "docker-registry", "dockerd", "git", "ip", "iptables", "mkfs.ext4", "nft",
    "nsenter", "patchelf", "pivot_root", "rsync", "setfacl", "tcpdump", "unshare", "wg", "wireguard-go",
)  # fmt: skip
FAILED_STEP = pytest.StashKey[str]()


def missing_prerequisite():
    if os.geteuid() != 0:
        return "needs root"
    missing = [program for program in PROGRAMS if not shutil.which(program)]
    return f"needs {', '.join(missing)}" if missing else why_no_docker()


def uses_hosts(item):
    return "cluster" in getattr(item, "fixturenames", ())


@pytest.hookimpl(tryfirst=True)
def pytest_collection_finish(session):
    """Fill the caches before any worker starts a test. If that fails, the tests try again and report it."""
    if any(map(uses_hosts, session.items)) and not session.config.option.collectonly and not missing_prerequisite():
        with contextlib.suppress(AssertionError, OSError, subprocess.SubprocessError):
            working_tree()
            current_docker_directory()
            image_layers()
            app_layers()
            laptop_wheels()
            input_mirror()


def pytest_runtest_setup(item):
    if uses_hosts(item) and (reason := missing_prerequisite()):
        pytest.skip(reason)
    if step := item.parent.stash.get(FAILED_STEP, ""):
        pytest.skip(f"an earlier step failed: {step}")


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item):
    report = yield
    if report.failed and item.get_closest_marker("steps"):
        item.parent.stash.setdefault(FAILED_STEP, item.name)
    if report.failed and report.when == "call" and hasattr(item.funcargs.get("cluster"), "diagnostics"):
        report.sections.append(("cluster", item.funcargs["cluster"].diagnostics()))
    return report
