"""Install what downloads and runs a model into Orca's own environment. The executable already has all of it.

The packages are named one by one, never as an extra: `orca` on PyPI is another project.
"""

import importlib.util
import os
import platform
import sys
import sysconfig
import tarfile
import tempfile
from collections.abc import Iterable, Sequence
from importlib import metadata
from pathlib import Path
from typing import Final

from orca.bundle.build_tools import run_tool
from orca.bundle.engine import PACKAGE_DIR
from orca.bundle.parts import Part, engine_part, obtain
from orca.errors import NotAvailableError

REQUIREMENTS: Final = {
    "gguf": "gguf>=0.19,<1",
    "huggingface_hub": "huggingface-hub>=2.8,<3",
    "llama_cpp": "llama-cpp-python>=0.3.38",
}
"""The `ai` extra, by module."""
_PLATFORMS: Final = {("Linux", "x86_64"): "linux-64", ("Linux", "aarch64"): "linux-aarch64"}
_OWNER_HINT: Final = "run this as the owner of that environment, with free space and access to a package index"


def missing_requirements(modules: Iterable[str]) -> list[str]:
    """Return the requirements of those `modules` that are not installed."""
    return [REQUIREMENTS[module] for module in modules if importlib.util.find_spec(module) is None]


def install_requirements(requirements: Sequence[str]) -> None:
    """Install values of `REQUIREMENTS`. In place of llama-cpp-python it installs Orca's build. Raises OrcaError."""
    packages = [requirement for requirement in requirements if requirement != REQUIREMENTS["llama_cpp"]]
    if packages:
        _install_packages(packages)
    if REQUIREMENTS["llama_cpp"] in requirements:
        _install_engine()
    importlib.invalidate_caches()


def own_engine() -> Part:
    """Return the engine for this host. Raises NotAvailableError if there is none."""
    host = (platform.system(), platform.machine())
    if host not in _PLATFORMS:
        raise NotAvailableError(
            f"Orca has no build of llama.cpp for {' '.join(host)}",
            hint="a model runs on Linux with x86-64 or arm64; use --share to install it on your servers",
        )
    return engine_part(_PLATFORMS[host])


def has_foreign_engine() -> bool:
    """Return whether llama.cpp comes from pip, which compiles it for this host, instead of from Orca."""
    package = importlib.util.find_spec("llama_cpp")
    return package is not None and not Path(package.origin or "").with_name("engine.json").exists()


def _install_packages(packages: Sequence[str]) -> None:
    # A running node has loaded the installed packages, so pip must not replace any.
    installed = metadata.distributions(path=[sysconfig.get_path("purelib")])
    versions = {distribution.name: distribution.version for distribution in installed}
    with tempfile.NamedTemporaryFile("w", prefix="orca-installed-", suffix=".txt") as constraints:
        constraints.writelines(f"{name}=={version}\n" for name, version in versions.items())
        constraints.flush()
        command = [sys.executable, "-P", "-m", "pip", "install", "--disable-pip-version-check"]
        command += [f"--constraint={constraints.name}", *packages]
        done = run_tool(command, os.environ)

    if done.returncode:
        errors = [line.strip() for line in done.stderr.splitlines() if line.lower().startswith("error")]
        reason = errors[-1] if errors else f"exit code {done.returncode}"
        raise NotAvailableError(f"pip failed in {sys.prefix}: {reason}", hint=_OWNER_HINT)


def _install_engine() -> None:
    site = Path(sysconfig.get_path("purelib"))
    target = site / Path(PACKAGE_DIR).name
    try:
        # The directory is made first, so that a user who may not write there does not wait for the compiler.
        with tempfile.TemporaryDirectory(prefix=".engine-", dir=site) as draft:
            archive = obtain(own_engine(), _show)
            with tarfile.open(archive) as tar:
                tar.extraction_filter = lambda entry, _: entry  # Orca made this archive
                tar.extractall(draft)  # noqa: S202

            # A node may import the package at any moment, so it appears in one step.
            if target.exists():
                target.rename(Path(draft, "replaced"))
            Path(draft, PACKAGE_DIR).rename(target)
    except OSError as error:
        raise NotAvailableError(f"cannot install llama.cpp in {site}: {error.strerror}", hint=_OWNER_HINT) from error


def _show(text: str) -> None:
    sys.stderr.write(f"{text}\n")
