"""Regenerate `orca/bundle/lock.toml`, the inputs of the executable. It needs micromamba and a package index."""

import hashlib
import json
import os
import subprocess
import sys
import tempfile
import tomllib
from pathlib import Path

from packaging.markers import Marker
from packaging.utils import parse_wheel_filename

from orca.bundle.lock import GLIBC_MINOR, LOCK_FILE, NODE_PLATFORMS, PLATFORMS, python_of
from orca.bundle.wheels import target_options

COMPILER = ("cmake", "ninja", "scikit-build-core", "ziglang>=0.15,<0.16")
NOT_NEEDED = {
    *("tk", "ncurses", "readline", "libedit", "libpython"),  # no module that Orca imports links these
    *("libgomp", "_openmp_mutex", "ld_impl_linux-64", "ld_impl_linux-aarch64"),  # for compiling extensions
}
SYSTEMS = {
    "linux-64": ("linux", "Linux", "x86_64"),
    "linux-aarch64": ("linux", "Linux", "aarch64"),
    "osx-arm64": ("darwin", "Darwin", "arm64"),
}
HEADER = """\
# The inputs of the executable and of a server's release, each with the SHA-256 of the accepted files.
# Made from pyproject.toml by: python -m tests --constraints
"""


def previous_pins(table):
    """Return a table of the present lock as lines for the resolver."""
    return "\n".join(tomllib.loads(LOCK_FILE.read_text())[table]) if LOCK_FILE.exists() else ""


def write_lock(dependencies, engine, compiler, *, upgrade):
    """Write the lock. The arguments are the resolver's output."""
    previous = tomllib.loads(LOCK_FILE.read_text()) if LOCK_FILE.exists() else {}
    tables = {}
    for platform in PLATFORMS:
        kept = None if upgrade else previous.get("interpreter", {}).get(platform)
        tables[f"interpreter.{platform}"] = kept or solve_interpreter(platform)

    wheels = {platform: choose_wheels(dependencies, platform) for platform in PLATFORMS}
    first = wheels[PLATFORMS[0]]
    shared = {pin: hashes for pin, hashes in first.items() if all(own.get(pin) == hashes for own in wheels.values())}
    for platform, own in wheels.items():
        tables[f"extensions.{platform}"] = {pin: hashes for pin, hashes in own.items() if pin not in shared}
    tables["libraries"] = shared
    tables["engine"] = {pin: hashes for pin, _, hashes in read_pins(engine) if pin.startswith("llama-cpp-python==")}
    tables["compiler"] = {pin: hashes for pin, _, hashes in read_pins(compiler)}

    lines = [HEADER]
    for name, pins in tables.items():
        lines.append(f"\n[{name}]\n")
        for pin, hashes in sorted(pins.items()):
            lines.append(f'"{pin}" = {json.dumps(hashes, indent=2 if len(hashes) > 1 else None)}\n')
    LOCK_FILE.write_text("".join(lines))


def read_pins(text):
    """Yield the pin, the marker and the hashes of each requirement."""
    for line in text.replace("\\\n", " ").splitlines():
        if line.strip() and not line.startswith("#"):
            requirement, *hashes = line.split("--hash=sha256:")
            pin, _, marker = requirement.partition(";")
            yield pin.strip(), marker.strip(), [digest.strip() for digest in hashes]


def solve_interpreter(platform):
    # Some wheels need libstdc++, which a node's host need not have.
    python = python_of(platform)
    wanted = [f"python={python}.*=*_cp{python.replace('.', '')}", *(["libstdcxx"] * (platform in NODE_PLATFORMS))]
    command = ["micromamba", "create", "--name=unused", "--dry-run", "--json", "--override-channels"]
    command += ["--channel=conda-forge", f"--platform={platform}", *wanted]
    environ = os.environ | {"CONDA_OVERRIDE_GLIBC": f"2.{GLIBC_MINOR}", "CONDA_OVERRIDE_OSX": "15.0"}
    packages = json.loads(subprocess.check_output(command, env=environ))["actions"]["LINK"]
    needed = [one for one in packages if one["subdir"] == platform and one["name"] not in NOT_NEEDED]
    return {package["fn"]: [package["sha256"]] for package in needed}


def choose_wheels(dependencies, platform):
    """Return the hash of the one wheel that each dependency has for `platform`, so that every pip takes the same."""
    environment = dict(zip(("sys_platform", "platform_system", "platform_machine"), SYSTEMS[platform], strict=True))
    environment |= {"python_version": python_of(platform), "python_full_version": f"{python_of(platform)}.0"}
    pins = [pin for pin, marker, _ in read_pins(dependencies) if not marker or Marker(marker).evaluate(environment)]
    with tempfile.TemporaryDirectory(prefix="orca-lock-") as scratch:
        command = [sys.executable, "-m", "pip", "download", "--quiet", "--no-deps", f"--dest={scratch}"]
        subprocess.run([*command, *target_options(platform), *pins], check=True)
        wheels = {parse_wheel_filename(wheel.name)[0]: wheel for wheel in Path(scratch).iterdir()}
        return {pin: [hashlib.sha256(wheels[pin.partition("==")[0]].read_bytes()).hexdigest()] for pin in pins}
