"""Make the parts `libraries` and `extensions` from pinned wheels. pip fetches them, so its mirrors apply."""

import os
import re
import sys
import tempfile
from collections.abc import Mapping
from typing import Final

from orca.bundle.archive import Archive
from orca.bundle.build_tools import run_tool, scratch_directory
from orca.bundle.lock import GLIBC_MINOR, SITE_PACKAGES, Pins, python_of
from orca.errors import NotAvailableError

_PROCESSORS: Final = {"linux-64": "x86_64", "linux-aarch64": "aarch64"}
_UNUSED: Final = re.compile(
    r"bin/.+"
    r"|(numpy|trio)/(.+/)?_?tests/.+"
    # Managed DNS needs Route 53 and the services that sign in. The others take 100 MB.
    r"|botocore/data/(?!(route53|sts|sso|sso-oidc|signin)/)[^/]+/.+"
)


def add_wheels(platform: str, pins: Pins, archive: Archive) -> None:
    """Add the packages in `pins`, as they are installed on `platform`. Raises NotAvailableError."""
    with scratch_directory("orca-wheels-") as site:
        run_pip(pins, "install", "--no-compile", f"--target={site}", *target_options(platform))
        for path in sorted(site.rglob("*")):
            name = path.relative_to(site).as_posix()
            if path.is_file() and not _UNUSED.fullmatch(name):
                archive.add(f"{SITE_PACKAGES}/{name}", path.read_bytes())


def target_options(platform: str) -> list[str]:
    """Return the options that make pip choose the wheels of a release's Python on `platform`."""
    if platform in _PROCESSORS:
        # pip does not derive the older tags from the newest one.
        names = [f"manylinux_2_{minor}" for minor in range(GLIBC_MINOR, 16, -1)]
        tags = [f"{name}_{_PROCESSORS[platform]}" for name in (*names, "manylinux2014")]
    else:
        tags = ["macosx_15_0_arm64"]
    return ["--only-binary=:all:", f"--python-version={python_of(platform)}", *(f"--platform={tag}" for tag in tags)]


def run_pip(pins: Pins, *arguments: str, variables: Mapping[str, str] | None = None) -> None:
    """Run a command of pip on exactly the files in `pins`. Raises NotAvailableError."""
    with tempfile.NamedTemporaryFile("w", prefix="orca-pins-", suffix=".txt") as requirements:
        for requirement, hashes in pins.items():
            options = " ".join(f"--hash=sha256:{digest}" for digest in hashes)
            requirements.write(f"{requirement} {options}\n")
        requirements.flush()

        command = [sys.executable, "-P", "-m", "pip", "--disable-pip-version-check", "--no-input", *arguments]
        command += ["--no-deps", "--require-hashes", f"--requirement={requirements.name}"]
        # These settings are meant for the user's own installations, and would fail this one.
        environ = {**os.environ, "PIP_USER": "0", "PIP_REQUIRE_VIRTUALENV": "0", **(variables or {})}
        done = run_tool(command, environ)

    if done.returncode:
        lines = done.stderr.strip().splitlines() or [f"exit code {done.returncode}"]
        errors = [line for line in lines if line.lower().startswith("error")] or lines
        raise NotAvailableError(
            f"cannot fetch Orca's dependencies: pip says: {errors[-1]}",
            hint="check the connection and the free space here, or name a mirror in pip.conf or $PIP_INDEX_URL",
        )
