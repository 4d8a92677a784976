"""A cached directory with the wheels of a node's dependencies, for hosts that reach no package index."""

import fcntl
import hashlib
import platform
import subprocess
import sys

from tests.support.paths import CACHE, ROOT

REQUIREMENTS = ROOT / ".ci/constraints-node.txt"


def node_wheels(python=sys.executable, lock=REQUIREMENTS):
    """Return the wheels for that interpreter. pip runs under it, because markers in `lock` depend on its version."""
    script = "import sysconfig; print(sysconfig.get_python_version())"
    python_version = subprocess.check_output([python, "-c", script], text=True).strip()
    directory = CACHE / f"wheels-{python_version}-{hashlib.sha256(lock.read_bytes()).hexdigest()[:16]}"
    CACHE.mkdir(parents=True, exist_ok=True)
    with (CACHE / "wheels.lock").open("w") as cache_lock:
        fcntl.flock(cache_lock, fcntl.LOCK_EX)
        if not directory.exists():
            partial = directory.with_name(f"partial-{directory.name}")
            tags = ("2014", *(f"_2_{minor}" for minor in range(17, 37)))
            command = [sys.executable, "-m", "pip", f"--python={python}", "download", "--no-deps"]
            command += ["--only-binary=:all:", "-r", lock, f"--dest={partial}"]
            command += [f"--platform=manylinux{tag}_{platform.machine()}" for tag in tags]
            done = subprocess.run(command, capture_output=True, text=True, timeout=900, check=False)
            assert done.returncode == 0, f"cannot download the wheels:\n{done.stderr[-2000:]}"
            partial.rename(directory)
    return directory


def pip_conf(directory):
    return f"[global]\nno-index = true\nfind-links = {directory}\n"
