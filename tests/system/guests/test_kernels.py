"""The tests of pools, on other kernels than this machine's."""

import os
import shlex
import sys
import sysconfig

import pytest

from orca.bundle.lock import SITE_PACKAGES
from tests.support.bundles import PLATFORM, unpack_release
from tests.support.guest_image import run
from tests.support.kernel_guest import arm_with_16k_pages, debian_12, run_in_guest
from tests.support.mariadb import mariadb_root
from tests.support.paths import ROOT

pytestmark = pytest.mark.guests

TIMEOUT_S = 3600
LINUX_6_1_TESTS = """
    tests/system/test_pool_direct_io.py tests/system/test_pool_mount.py tests/system/test_pool_space.py
    tests/system/test_failover_pool.py tests/system/test_snapshot_equality.py tests/system/test_journal.py
    tests/system/test_patch_equality.py tests/system/test_patch_cases.py tests/system/test_patch_comparison.py
    -k "not fresh and not two_standbys"
"""
"""The test of two standbys takes two minutes there, and is about a fault of later kernels."""
ARM_TESTS = """
    tests/system/test_pool_mount.py tests/system/test_pool_space.py tests/system/test_failover_pool.py
    tests/system/test_journal.py -k "not fresh and not two_standbys"
"""
"""The other files need databases that were built for this machine."""


def pytest_arguments(selection):
    """Return the arguments of Python that run `selection`, or the tests in ORCA_GUEST_TESTS."""
    # Importing every installed plugin would take half a minute of emulation.
    arguments = ["-m", "pytest", "--disable-plugin-autoload", "-p", "pytest_trio.plugin"]
    arguments += ["-vv", "--color=no", "--tb=short", "--durations=20", "-o", "faulthandler_timeout=0"]
    return [*arguments, *shlex.split(os.environ.get("ORCA_GUEST_TESTS", selection))]


def compile_modules(python, arguments):
    """Write the bytecode at native speed, because the guest would compile every module."""
    environment = {name: value for name, value in os.environ.items() if name != "PYTHONDONTWRITEBYTECODE"}
    run(python, *arguments, "--collect-only", cwd=ROOT, env=environment)


def release_with_test_tools(platform, directory):
    """Return the Python of a release, which finds what it lacks in the environment of the tests."""
    python = unpack_release(platform, directory)
    (directory / SITE_PACKAGES / "tests.pth").write_text(sysconfig.get_path("purelib"))
    return python


def test_pools_work_on_linux_6_1():
    arguments = pytest_arguments(LINUX_6_1_TESTS)
    mariadb_root()  # the guest cannot download it
    compile_modules(sys.executable, arguments)

    print(run_in_guest(debian_12(), sys.executable, *arguments, timeout_s=TIMEOUT_S))  # noqa: T201


def test_pools_work_on_arm_with_16k_pages(tmp_path):
    arguments = pytest_arguments(ARM_TESTS)
    compile_modules(release_with_test_tools(PLATFORM, tmp_path / "native"), arguments)
    python = release_with_test_tools("linux-aarch64", tmp_path / "arm")
    script = """ "$0" -c 'import mmap; assert mmap.PAGESIZE == 16384' && "$0" "$@" """

    print(run_in_guest(arm_with_16k_pages(), "sh", "-c", script, python, *arguments, timeout_s=TIMEOUT_S))  # noqa: T201
