"""Use the releases that the client has unpacked on the host."""

from pathlib import Path
from typing import Final

from orca.cli.servers.remote.daemon import RELEASES
from orca.cli.servers.remote.programs import run

_PROGRAMS: Final = ("orca", "git-remote-orca")


def python_of(release: str) -> Path:
    """Return the interpreter of a release."""
    return RELEASES / release / "bin/python"


def site_packages(python: Path) -> Path:
    """Return the directory of an interpreter's packages. Raises StepError."""
    return Path(run(f"run {python}", python, "-Ic", "import sysconfig; print(sysconfig.get_path('purelib'))").strip())


def load(release: str) -> None:
    """Check that a node of this release can be imported. Raises StepError."""
    # This also compiles the modules, for which clients would otherwise wait during a restart.
    run("load the new release", python_of(release), "-Ic", "import node.agent.main, orca.cli.up_and_join")


def link_programs(release: str) -> None:
    """Put the programs of a release on the host's PATH."""
    for name in _PROGRAMS:
        partial = Path(f"/usr/local/bin/.{name}.partial")
        partial.parent.mkdir(parents=True, exist_ok=True)
        partial.unlink(missing_ok=True)
        partial.symlink_to(python_of(release).with_name(name))
        partial.replace(partial.with_name(name))


def remove_unused(release: str) -> None:
    """Delete the releases before `release` and its predecessor, unless a process such as a gate still runs one."""
    run("delete old releases", python_of(release), "-Im", "orca.bundle.cleanup")
