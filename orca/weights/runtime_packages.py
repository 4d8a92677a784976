"""Install the packages that download and run a model into Orca's own environment.

They are named one by one, never as an extra: `orca` on PyPI is another project.
"""

import importlib.util
import os
import shlex
import shutil
import subprocess
import sys
import sysconfig
import tempfile
from collections.abc import Iterable, Sequence
from importlib import metadata
from pathlib import Path
from typing import Final

from orca.errors import NotAvailableError
from orca.weights.memory import allowed_bytes, host_memory_bytes

REQUIREMENTS: Final = {
    "gguf": "gguf>=0.19,<1",
    "huggingface_hub": "huggingface-hub>=2.8,<3",
    "llama_cpp": "llama-cpp-python>=0.3.38",
}
"""The `ai` extra, by module."""
BUILD_PACKAGES: Final = ("g++", "cmake", "make")
"""The system packages that compile llama.cpp."""
_COMPILER_BYTES: Final = 1 << 30


def missing_requirements(modules: Iterable[str]) -> list[str]:
    """Return the requirements of those `modules` that are not installed."""
    return [REQUIREMENTS[one] for one in modules if importlib.util.find_spec(one) is None]


def install_requirements(requirements: Sequence[str]) -> None:
    """Run pip, with its output on stderr. Raises NotAvailableError."""
    if REQUIREMENTS["llama_cpp"] in requirements and not (os.environ.get("CXX") or shutil.which("c++")):
        raise NotAvailableError(
            "cannot compile llama.cpp: this host has no C++ compiler",
            hint=f"on Debian or Ubuntu, run `sudo apt-get install {' '.join(BUILD_PACKAGES)}`, then try again",
        )
    if importlib.util.find_spec("pip") is None:
        _run_module("ensurepip")
    with tempfile.TemporaryDirectory(prefix="orca-model-") as scratch:
        # A running node has loaded the installed packages, so pip must not replace any.
        installed, cmake = Path(scratch, "installed.txt"), Path(scratch, "llama.cmake")
        versions = {one.name: one.version for one in metadata.distributions(path=[sysconfig.get_path("purelib")])}
        installed.write_text("".join(f"{name}=={version}\n" for name, version in versions.items()))
        cmake.write_text("set(LLAMA_BUILD_COMMON OFF)\n")  # never loaded, and most of the build time
        options = ("-DLLAVA_BUILD=OFF", "-DGGML_OPENMP=OFF", f"-DCMAKE_PROJECT_llama.cpp_INCLUDE={cmake}")
        jobs = max(1, min(os.cpu_count() or 1, allowed_bytes(None, host_memory_bytes()) // _COMPILER_BYTES))
        _run_module(
            *("pip", "install", "--disable-pip-version-check", "--constraint", str(installed), *requirements),
            CMAKE_ARGS=f"{shlex.join(options)} {os.environ.get('CMAKE_ARGS', '')}",
            CMAKE_BUILD_PARALLEL_LEVEL=os.environ.get("CMAKE_BUILD_PARALLEL_LEVEL", str(jobs)),
        )
    importlib.invalidate_caches()


def _run_module(*arguments: str, **variables: str) -> None:
    command = ("nice", sys.executable, "-P", "-m", *arguments)
    done = subprocess.run(  # noqa: S603 - no shell
        command, env=os.environ | variables, stdout=2, stderr=subprocess.PIPE, errors="replace", check=False
    )
    if done.returncode:
        sys.stderr.write(done.stderr)
        errors = [line for line in done.stderr.splitlines() if line.lower().startswith("error")]
        raise NotAvailableError(
            f"{arguments[0]} failed in {sys.prefix}: {errors[-1] if errors else f'exit code {done.returncode}'}",
            hint="run this as the owner of that environment, with access to a package index",
        )
