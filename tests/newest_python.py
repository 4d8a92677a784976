"""`python -m tests.newest_python [demo | PYTEST ARGUMENTS]`: run the demo or tests on conda-forge's newest Python.

The interpreter and the dependencies are cached, and all clones share them. Orca itself is installed on every run, into
a temporary virtual environment on top of the cached one, so each run tests the checkout that it was started from.

The dependencies have the versions of `.ci/constraints.txt`. A pin without a wheel for this Python takes the newest
later release with a wheel that pyproject.toml allows. If there is none, the pinned version is built from source.
"""

import fcntl
import hashlib
import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
import tomllib
from pathlib import Path

from packaging.requirements import Requirement
from packaging.specifiers import SpecifierSet
from packaging.utils import canonicalize_name

from tests.support.constraints import ALL, parse_pins
from tests.support.paths import CACHE, ROOT

DEFAULT_TESTS = (
    "tests/unit",
    "tests/recorded",
    "--length=short",
    "-o",
    "faulthandler_timeout=900",
    "-n",
    "2",
    "--dist",
    "loadfile",
)
MICROMAMBA_CREATE = ("micromamba", "create", "--yes", "--quiet", "--override-channels", "--channel=conda-forge")
MICROMAMBA_MISSING = (
    "micromamba is not on PATH, and this check needs it to get the newest Python from conda-forge. "
    "Install it as described at https://mamba.readthedocs.io, then run the check again."
)


def report(message: str) -> None:
    """Print a line at once, so that it appears before the output of the next child process."""
    print(message, flush=True)  # noqa: T201


def output_of(*command: str | Path) -> str:
    """Run a setup command and return its output. If it fails, exit with everything that it printed."""
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    if result.returncode != 0:
        sys.exit(f"{' '.join(map(str, command))} failed:\n{result.stdout}{result.stderr}")
    return result.stdout


def newest_version() -> str:
    """Return the version of Python that conda-forge would install today."""
    with tempfile.TemporaryDirectory(prefix="orca-newest-") as scratch:
        plan = json.loads(output_of(*MICROMAMBA_CREATE, f"--prefix={scratch}/plan", "--dry-run", "--json", "python"))
    versions = {package["name"]: package["version"] for package in plan["actions"]["LINK"]}
    return versions["python"]


def allowed_versions() -> dict[str, SpecifierSet]:
    """Return the versions that pyproject.toml allows, by normalised package name."""
    settings = tomllib.loads((ROOT / "pyproject.toml").read_text())
    requirements = [*settings["build-system"]["requires"], *settings["project"]["dependencies"]]
    for extra in settings["project"]["optional-dependencies"].values():
        requirements += extra

    allowed: dict[str, SpecifierSet] = {}
    for requirement in map(Requirement, requirements):
        name = canonicalize_name(requirement.name)
        allowed[name] = requirement.specifier & allowed.get(name, "")
    return allowed


def install_wheels(python: Path, requirements: list[str]) -> str | None:
    """Install `requirements` from wheels. If one has no wheel, install nothing and return its name."""
    command = [python, "-m", "pip", "install", "--quiet", "--no-deps", "--only-binary=:all:", *requirements]
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    if result.returncode == 0:
        return None
    missing = re.search(r"No matching distribution found for ([\w.-]+)", result.stderr)
    if missing is None:
        sys.exit(f"pip cannot install the dependencies:\n{result.stderr}")
    return canonicalize_name(missing[1])


def install_dependencies(python: Path, pins: dict[str, str], allowed: dict[str, SpecifierSet]) -> list[str]:
    """Install the pinned packages, and return a line for each that has no wheel of the pinned version."""
    # The hashes are not checked, because wheels for a new Python are often added to a release after it was locked.
    pins = dict(pins)

    # pip reports only the first pin that has no wheel, so each attempt finds one more.
    without_wheel: dict[str, str] = {}
    while missing := install_wheels(python, [f"{name}=={version}" for name, version in pins.items()]):
        without_wheel[missing] = pins.pop(missing)

    deviations = []
    for name, version in without_wheel.items():
        later_versions = SpecifierSet(f">{version}") & allowed.get(name, "")
        if install_wheels(python, [f"{name}{later_versions}"]) is None:
            installed = output_of(python, "-c", f"from importlib.metadata import version; print(version({name!r}))")
            deviations.append(f"{name} {version} has no wheel for this Python: using {installed.strip()}.")
        else:
            output_of(python, "-m", "pip", "install", "--quiet", "--no-deps", f"{name}=={version}")
            deviations.append(f"{name} {version} has no wheel for this Python: built from source.")
    return deviations


def cached_python(version: str) -> Path:
    """Return an interpreter of `version` that has the dependencies, and print how they deviate from the lock."""
    lock = (ROOT / ALL).read_text()
    allowed = allowed_versions()
    digest = hashlib.sha256(f"{lock}{allowed}".encode()).hexdigest()[:16]
    prefix = CACHE / f"python-{version}-{digest}"
    python = prefix / "bin/python"
    # A conda environment cannot be renamed into place. This file is written last and marks it as complete.
    deviations_file = prefix / "deviations.txt"

    CACHE.mkdir(parents=True, exist_ok=True)
    with (CACHE / "newest-python.lock").open("w") as cache_lock:
        fcntl.flock(cache_lock, fcntl.LOCK_EX)
        if not deviations_file.exists():
            report(f"Installing Python {version} and the dependencies into {prefix} …")
            shutil.rmtree(prefix, ignore_errors=True)
            output_of(*MICROMAMBA_CREATE, f"--prefix={prefix}", f"python=={version}", "pip")
            pins = {name: pinned for name, (pinned, _) in parse_pins(lock, version).items()}
            deviations_file.write_text("\n".join(install_dependencies(python, pins, allowed)))

    for deviation in deviations_file.read_text().splitlines():
        report(deviation)
    return python


def main(arguments: list[str]) -> int:
    if shutil.which("micromamba") is None:
        sys.exit(MICROMAMBA_MISSING)
    version = newest_version()
    report(f"The newest Python on conda-forge is {version}.")
    base_python = cached_python(version)

    # The user's own packages would take precedence over the cached ones.
    os.environ["PYTHONNOUSERSITE"] = "1"
    # Test hosts copy the checkout's packages meanwhile, and that fails if a half-written bytecode file disappears.
    os.environ["PYTHONPYCACHEPREFIX"] = str(CACHE / "newest-python-bytecode")
    with tempfile.TemporaryDirectory(prefix="orca-newest-") as environment:
        python = f"{environment}/bin/python"
        output_of(base_python, "-m", "venv", "--without-pip", "--system-site-packages", environment)
        output_of(python, "-m", "pip", "install", "--quiet", "--no-deps", "--no-build-isolation", "-e", ROOT)
        if arguments == ["demo"]:
            command = [f"{environment}/bin/orca", "demo"]
        else:
            command = [python, "-m", "pytest", *(arguments or DEFAULT_TESTS)]
        return subprocess.run(command, cwd=ROOT, stdin=subprocess.DEVNULL, check=False).returncode


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
