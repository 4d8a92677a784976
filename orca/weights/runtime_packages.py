"""Install the packages that download and run a model into Orca's own environment.

They are named one by one, never as an extra: `orca` on PyPI is another project.
"""

import importlib.util
import os
import re
import shlex
import shutil
import subprocess
import sys
import sysconfig
import tempfile
from collections import deque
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
COMPILE_TIME: Final = "5 to 15 minutes on two cores"
_COMPILER_BYTES: Final = 1 << 30
_PIP_STEPS: Final = ("Collecting llama", "Building wheels", "Installing collected")
_PERCENT_PER_LINE: Final = 5
_FAILURE_LINES: Final = 60


def missing_requirements(modules: Iterable[str]) -> list[str]:
    """Return the requirements of those `modules` that are not installed."""
    return [REQUIREMENTS[one] for one in modules if importlib.util.find_spec(one) is None]


def install_requirements(requirements: Sequence[str]) -> None:
    """Run pip, and show its progress on stderr. Raises NotAvailableError."""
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
            *("pip", "install", "--verbose", "--disable-pip-version-check", "--constraint", str(installed)),
            *requirements,
            CMAKE_ARGS=f"{shlex.join(options)} {os.environ.get('CMAKE_ARGS', '')}",
            CMAKE_BUILD_PARALLEL_LEVEL=os.environ.get("CMAKE_BUILD_PARALLEL_LEVEL", str(jobs)),
        )
    importlib.invalidate_caches()


def _run_module(*arguments: str, **variables: str) -> None:
    command = ("nice", sys.executable, "-P", "-m", *arguments)
    output: deque[str] = deque(maxlen=_FAILURE_LINES)
    shown_percent = 0
    with subprocess.Popen(  # noqa: S603 - no shell
        command, env=os.environ | variables, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, errors="replace"
    ) as process:
        for line in process.stdout or ():
            output.append(line)
            percent = _compiled_percent(line)
            if percent >= shown_percent + _PERCENT_PER_LINE:
                shown_percent = percent
                sys.stderr.write(f"compiling llama.cpp: {percent} %\n")
            elif line.startswith(_PIP_STEPS):
                sys.stderr.write(line)

    if process.returncode:
        sys.stderr.writelines(output)
        errors = [line.strip() for line in output if line.lower().startswith("error")]
        raise NotAvailableError(
            f"{arguments[0]} failed in {sys.prefix}: {errors[-1] if errors else f'exit code {process.returncode}'}",
            hint="run this as the owner of that environment, with access to a package index",
        )


def _compiled_percent(line: str) -> int:
    """Return the progress in a line of Ninja (`[3/90] Building`) or Make (`[ 3%] Building`), or else 0."""
    found = re.match(r"\s*\[ *(\d+)(?:%|/([1-9]\d*))\] ", line)
    if found is None:
        return 0
    return 100 * int(found[1]) // int(found[2] or 100)
