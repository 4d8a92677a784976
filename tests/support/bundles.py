"""The executable of the working tree, and mirrors of its inputs for hosts that reach no package index."""

import contextlib
import fcntl
import shutil
import subprocess
import sys

from orca.bundle import interpreter
from orca.bundle.lock import fingerprint, read_lock
from orca.bundle.own_code import pack_release
from orca.bundle.parts import engine_part, obtain, required_parts
from orca.bundle.wheels import run_pip, target_options
from orca.weights.runtime_packages import own_engine
from tests.support.paths import CACHE, ROOT

PLATFORM = "linux-64" if own_engine().name == engine_part("linux-64").name else "linux-aarch64"
"""This machine's."""


@contextlib.contextmanager
def one_builder():
    """Keep the workers of a run from assembling the same part at once."""
    CACHE.mkdir(parents=True, exist_ok=True)
    with (CACHE / "bundles.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield


def build_executable(path, platforms=(PLATFORM,), source=ROOT):
    """Build the file from the packages in `source`. The parts are kept in the user's cache, as for any client."""
    command = [sys.executable, "-m", "orca.bundle", path, *(f"--platform={platform}" for platform in platforms)]
    with one_builder():
        done = subprocess.run(command, cwd=source, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return path


def engine_archive():
    with one_builder():
        return obtain(own_engine(), lambda _: None)


def dependency_archives():
    """Return the parts with Python and the dependencies for this machine, which take a minute or more to assemble."""
    with one_builder():
        parts = required_parts(pack_release(), PLATFORM)
        return [obtain(part, lambda _: None) for part in parts if part.work]


def unpack_release(platform, directory):
    """Unpack the working tree's release without its engine, and return its Python, which may need an emulator."""
    directory.mkdir(parents=True)
    with one_builder():
        for part in required_parts(pack_release(), platform):
            subprocess.run(["tar", "-xzof", obtain(part, lambda _: None), "-C", directory], check=True)
    return directory / "bin/python"


def input_mirror():
    """Return a directory with the wheels of a release for this machine, and with its packages in `conda-forge/`."""
    lock = read_lock()
    wheels, packages = lock.libraries | lock.extensions[PLATFORM], lock.interpreter[PLATFORM]
    directory = CACHE / f"bundle-inputs-{fingerprint(wheels | packages)}"
    with one_builder():
        if not directory.exists():
            partial = directory.with_name(f"partial-{directory.name}")
            shutil.rmtree(partial, ignore_errors=True)
            channel = partial / "conda-forge" / PLATFORM
            channel.mkdir(parents=True)
            for name, hashes in packages.items():
                (channel / name).write_bytes(interpreter._download(f"{PLATFORM}/{name}", hashes))
            run_pip(wheels, "download", f"--dest={partial}", *target_options(PLATFORM))
            partial.rename(directory)
    return directory
