"""Keep what tests build or install in `~/.cache/orca-tests`."""

import fcntl
import hashlib
import subprocess
import tempfile
from pathlib import Path

from tests.support.paths import CACHE

BUILD_S = 900


def cached(name, inputs, make):
    """Return the directory that `make` fills. Of several test workers, only one calls it."""
    CACHE.mkdir(parents=True, exist_ok=True)
    target = CACHE / f"{name}-{hashlib.sha256(repr(inputs).encode()).hexdigest()[:12]}"
    with target.with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not target.exists():
            with tempfile.TemporaryDirectory(dir=CACHE) as scratch:
                (directory := Path(scratch) / name).mkdir()
                make(directory)
                directory.rename(target)
    return target


def npm_installation(name, packages):
    """Return a directory whose `node_modules` has `packages`."""

    def install(directory):
        run(
            "npm", "install", "--prefix", directory, "--no-audit", "--no-fund", "--save-exact", *packages, cwd=directory
        )

    return cached(name, (packages, ()), install)


def run(*command, cwd):
    done = subprocess.run(command, cwd=cwd, capture_output=True, text=True, check=False, timeout=BUILD_S)
    assert done.returncode == 0, f"{command} failed:\n{done.stdout}{done.stderr}"
