"""The tests of pools, on Debian 12's Linux 6.1 instead of this machine's kernel."""

import os
import shlex
import sys

import pytest

from tests.support.guest_image import run
from tests.support.kernel_guest import run_in_guest
from tests.support.mariadb import mariadb_root
from tests.support.paths import ROOT

pytestmark = pytest.mark.guests

TIMEOUT_S = 3600
SELECTION = """
    tests/system/test_pool_direct_io.py tests/system/test_pool_mount.py tests/system/test_pool_space.py
    tests/system/test_failover_pool.py tests/system/test_snapshot_equality.py tests/system/test_journal.py
    -k "not fresh and not two_standbys"
"""
"""The arguments of pytest in the guest. ORCA_GUEST_TESTS gives others.

The test of two standbys takes two minutes there, and is about a fault of later kernels.
"""


def test_pools_work_on_linux_6_1():
    # Importing every installed plugin would take half a minute of emulation.
    command = [sys.executable, "-m", "pytest", "--disable-plugin-autoload", "-p", "pytest_trio.plugin"]
    command += ["-vv", "--color=no", "--tb=short", "--durations=20", "-o", "faulthandler_timeout=0"]
    command += shlex.split(os.environ.get("ORCA_GUEST_TESTS", SELECTION))

    # Fill the caches at native speed. The guest could not download anything, and would compile every module.
    mariadb_root()
    environment = {name: value for name, value in os.environ.items() if name != "PYTHONDONTWRITEBYTECODE"}
    run(*command, "--collect-only", cwd=ROOT, env=environment)

    print(run_in_guest(*command, timeout_s=TIMEOUT_S))  # noqa: T201
