"""Copies of Orca's source to install on hosts: the working tree, or a commit from the repository's history."""

import compileall
import shutil
import subprocess

from tests.integration.node import ROOT

PACKAGES = ("orca", "gossip", "consensus", "node")


def export_working_tree(directory):
    for package in PACKAGES:
        shutil.copytree(ROOT / package, directory / package)
    compileall.compile_dir(directory, quiet=1)
    return directory


def export_commit(commit, directory):
    archive = subprocess.run(["git", "archive", commit, *PACKAGES], cwd=ROOT, capture_output=True, check=False)
    assert archive.returncode == 0, (
        f"this test needs commit {commit} from the repository's history; use a full clone or run "
        f"`git fetch --unshallow`: {archive.stderr.decode()}"
    )
    subprocess.run(["tar", "-x", "-C", directory], input=archive.stdout, check=True)
    compileall.compile_dir(directory, quiet=1)
    return directory
