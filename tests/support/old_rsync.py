"""Unpack the oldest rsync that apt offers into the test cache: 3.2.7 on Debian 12."""

import fcntl
import functools
import re
import shutil
import subprocess
import tempfile
from pathlib import Path

import pytest

from tests.support.paths import CACHE


@functools.cache
def old_rsync_directory():
    """Return a directory with an `rsync` before 3.3.0, or skip the test."""
    programs = CACHE / "rsync-3.2/usr/bin"
    CACHE.mkdir(parents=True, exist_ok=True)
    with (CACHE / "rsync.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (programs / "rsync").exists():
            offered = _run("apt-cache", "madison", "rsync") if shutil.which("apt-cache") else ""
            if (version := re.search(r"\| +(3\.2\.\S+) \|", offered)) is None:
                pytest.skip("needs rsync 3.2 in apt")
            with tempfile.TemporaryDirectory(prefix="orca-apt-", dir=CACHE) as work:
                _run("apt-get", "-qq", "-oAPT::Sandbox::User=root", "download", f"rsync={version[1]}", cwd=work)
                _run("dpkg-deb", "--extract", next(Path(work).glob("*.deb")), "root", cwd=work)
                Path(work, "root").rename(programs.parents[1])
    return programs


def _run(*command, cwd=None):
    return subprocess.run(command, cwd=cwd, capture_output=True, text=True, timeout=300, check=True).stdout
