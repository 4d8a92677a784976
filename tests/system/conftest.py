"""Prerequisites, fixtures and failure reports of the acceptance scenarios."""

import functools
import os
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.support.hosts.cluster import running_cluster
from tests.support.hosts.image_layers import image_layers
from tests.support.hosts.releases import export_working_tree
from tests.support.images import why_no_docker

TOOLS = (
    "debootstrap",
    "docker-registry",
    "dockerd",
    "git",
    "ip",
    "iptables",
    "nsenter",
    "pivot_root",
    "rsync",
    "setfacl",
    "unshare",
)
FAILED_STEP = pytest.StashKey[str]()


def missing_prerequisite():
    if os.geteuid() != 0:
        return "needs root"
    missing = [tool for tool in TOOLS if not shutil.which(tool)]
    return f"needs {', '.join(missing)}" if missing else why_no_docker()


@functools.cache
def layers_or_error():
    try:
        return image_layers()
    except (AssertionError, OSError, subprocess.SubprocessError) as error:
        return error


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_protocol(item):
    """Build the layers before the test's time limit starts. This hook is also called for tests in other directories."""
    if Path(__file__).parent in item.path.parents and not missing_prerequisite():
        layers_or_error()
    return (yield)


def pytest_runtest_setup(item):
    """Skip steps that cannot run. In CI, skipping a test marked `docker` is a failure."""
    if reason := missing_prerequisite():
        pytest.skip(reason)
    if step := item.parent.stash.get(FAILED_STEP, ""):
        pytest.skip(f"an earlier step failed: {step}")


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item):
    report = yield
    if report.failed and report.when == "call" and "cluster" in item.funcargs:
        item.parent.stash[FAILED_STEP] = item.name
        report.sections.append(("cluster", item.funcargs["cluster"].diagnostics()))
    return report


@pytest.fixture(scope="session")
def current_release(tmp_path_factory):
    return export_working_tree(tmp_path_factory.mktemp("current-release"))


@pytest.fixture(scope="module")
def initial_release(current_release):
    """The release that the hosts start with. A module may override it."""
    return current_release


@pytest.fixture(scope="module")
def initial_size():
    """The number of hosts that the cluster starts with. A module may override it."""
    return 3


@pytest.fixture(scope="module")
def cluster(initial_release, initial_size):
    layers = layers_or_error()
    if isinstance(layers, Exception):
        raise layers
    with running_cluster(initial_release, layers, initial_size) as running:
        yield running
