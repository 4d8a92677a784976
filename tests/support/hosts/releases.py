"""Directories with Orca's packages to install on hosts: the working tree, or a commit from the repository's history."""

import compileall
import functools
import shutil
import subprocess
import tempfile
from pathlib import Path

from tests.support.paths import CACHE, ROOT

PACKAGES = ("orca", "gossip", "consensus", "node")
FIRST_RELEASE = "dbbb153"
"""Reports 0.1.0 like the next one, but has state schema 1."""
RELEASE_0_1 = "44ad23f"
RELEASE_0_2 = "ca2448c6"
RELEASE_0_3 = "bb33d613"
RELEASE_0_4 = "f464901e"
RELEASE_0_5 = "310a42d9"
RELEASE_0_6 = "f8890117"
LAST_RELEASE = "74446104"
"""The commit of 0.7.0."""


@functools.cache
def working_tree():
    """Return the checkout, with its bytecode up to date so that no host has to compile it."""
    for package in PACKAGES:
        compileall.compile_dir(ROOT / package, quiet=1)
    return ROOT


def _add_missing_calls(release):
    """The first releases ran only on a distribution's Python, and call functions that a portable build lacks."""
    if not any(release.glob("node/core/**/system_calls.py")):
        with (release / "orca/__init__.py").open("a") as package:
            package.write(Path(__file__).with_name("missing_calls.py").read_text())


def export_commit(commit):
    """Return a cached directory with the packages of `commit`."""
    found = subprocess.run(["git", "rev-parse", f"{commit}^{{commit}}"], cwd=ROOT, capture_output=True, check=False)
    assert found.returncode == 0, (
        f"commit {commit} is not in the repository's history; use a full clone or run `git fetch --unshallow`"
    )
    directory = CACHE / f"release-{found.stdout.decode().strip()}"
    if not directory.exists():
        CACHE.mkdir(parents=True, exist_ok=True)
        partial = Path(tempfile.mkdtemp(prefix="partial-", dir=CACHE))
        archive = subprocess.run(["git", "archive", commit, *PACKAGES], cwd=ROOT, capture_output=True, check=True)
        subprocess.run(["tar", "-x", "-C", partial], input=archive.stdout, check=True)
        _add_missing_calls(partial)
        compileall.compile_dir(partial, quiet=1)
        try:
            partial.rename(directory)
        except OSError:  # another process was faster
            shutil.rmtree(partial)
    return directory


def export_file(commit, path):
    """Return a cached copy of a file of `commit` that is in none of its packages."""
    copy = export_commit(commit) / path
    if not copy.exists():
        content = subprocess.run(["git", "show", f"{commit}:{path}"], cwd=ROOT, capture_output=True, check=True).stdout
        copy.parent.mkdir(parents=True, exist_ok=True)
        copy.write_bytes(content)
    return copy
