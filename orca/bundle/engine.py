"""Make the `engine` part: llama.cpp, cross-compiled with Zig, and the bindings of llama-cpp-python.

The result never depends on the builder's processor or compiler, so every user runs the build that the tests run. It has
one library for each of a few instruction sets, and `engine_loader.py` chooses among them.
"""

import json
import os
import shlex
import tarfile
import tempfile
from pathlib import Path
from typing import Final, NamedTuple

from orca.bundle.archive import Archive
from orca.bundle.build_tools import run_tool, scratch_directory
from orca.bundle.lock import GLIBC_MINOR, SITE_PACKAGES, Pins
from orca.bundle.wheels import run_pip
from orca.errors import NotAvailableError

PACKAGE_DIR: Final = f"{SITE_PACKAGES}/llama_cpp"
COMPILE_TIME: Final = "3 to 10 minutes on two cores"


class _Variant(NamedTuple):
    """An instruction set. `cpu` is its name for Zig, and `flags` are what /proc/cpuinfo shows for it."""

    name: str
    cpu: str
    flags: str


_AVX2: Final = "avx avx2 bmi1 bmi2 f16c fma abm movbe"
_VARIANTS: Final = {
    "linux-64": (
        # AMX is left out: llama.cpp's code for it has crashed, and the tests' machines cannot all run it.
        _Variant("avx512", "x86_64_v4+avx512vnni", f"{_AVX2} avx512f avx512bw avx512cd avx512dq avx512vl avx512_vnni"),
        _Variant("avx2", "x86_64_v3", _AVX2),
        _Variant("baseline", "x86_64", ""),
    ),
    "linux-aarch64": (
        _Variant("dotprod", "generic+dotprod+fullfp16", "asimddp asimdhp fphp"),
        _Variant("baseline", "generic", ""),
    ),
}
"""The fastest comes first, and the last runs on every processor."""
_TARGETS: Final = {"linux-64": "x86_64", "linux-aarch64": "aarch64"}
_BINDINGS: Final = ("llama_cpp.py", "_ctypes_extensions.py")
"""Orca uses only the C interface. The rest of the package would need more dependencies."""
_SWITCHED_OFF: Final = ("NATIVE", "OPENMP", "CCACHE", "SSE42", "AVX", "AVX2", "BMI2", "F16C", "FMA")
"""A variant's `cpu` chooses the instructions instead."""
_PROJECT: Final = """\
cmake_minimum_required(VERSION 3.24)
project(engine C CXX)
add_subdirectory(vendor/llama.cpp)
# Only the kernels differ between the variants, so the rest is compiled once.
target_compile_options(ggml-cpu PRIVATE -mcpu=${ENGINE_CPU})
file(CONFIGURE OUTPUT empty.cpp CONTENT "")
add_library(engine SHARED ${CMAKE_BINARY_DIR}/empty.cpp)
target_link_libraries(engine PRIVATE -Wl,--whole-archive $<TARGET_FILE:llama> -Wl,--no-whole-archive ggml -s)
add_dependencies(engine llama)
"""
_COMPILER_BYTES: Final = 1 << 30


def add_engine(platform: str, source_pins: Pins, compiler_pins: Pins, archive: Archive) -> None:
    """Compile the engine for `platform`, and add it. Raises NotAvailableError."""
    with scratch_directory("orca-engine-") as scratch:
        tools = scratch / "tools"
        run_pip(compiler_pins, "install", "--no-compile", "--only-binary=:all:", f"--target={tools}")
        source = _fetch_source(source_pins, tools, scratch)
        (source / "CMakeLists.txt").write_text(_PROJECT)

        cmake, build = tools / "cmake/data/bin/cmake", scratch / "build"
        options = _cmake_options(platform, tools)
        for variant in _VARIANTS[platform]:
            _run(tools, cmake, "-S", source, "-B", build, *options, f"-DENGINE_CPU={variant.cpu}")
            _run(tools, cmake, "--build", build, "--target=engine", f"--parallel={_compiler_count()}")
            archive.add(f"{PACKAGE_DIR}/{variant.name}/libllama.so", (build / "libengine.so").read_bytes())

        for name in _BINDINGS:
            archive.add(f"{PACKAGE_DIR}/{name}", (source / "llama_cpp" / name).read_bytes())
        archive.add(f"{PACKAGE_DIR}/LICENSE-llama-cpp-python", (source / "LICENSE.md").read_bytes())
        archive.add(f"{PACKAGE_DIR}/LICENSE-llama.cpp", (source / "vendor/llama.cpp/LICENSE").read_bytes())
        archive.add(f"{PACKAGE_DIR}/LICENSE-libcxx", (tools / "ziglang/lib/libcxx/LICENSE.TXT").read_bytes())

    (requirement,) = source_pins
    variants = [(variant.name, variant.flags.split()) for variant in _VARIANTS[platform]]
    description = {"version": requirement.partition("==")[2], "variants": variants}
    archive.add(f"{PACKAGE_DIR}/engine.json", json.dumps(description).encode())
    archive.add(f"{PACKAGE_DIR}/__init__.py", Path(__file__).with_name("engine_loader.py").read_bytes())


def _fetch_source(pins: Pins, tools: Path, scratch: Path) -> Path:
    # pip runs the package's build backend to read its metadata. The pinned one is among the tools.
    options = ("--no-binary=:all:", "--no-build-isolation", f"--dest={scratch}")
    run_pip(pins, "download", *options, variables={"PYTHONPATH": str(tools)})
    (download,) = scratch.glob("*.tar.gz")
    with tarfile.open(download) as tar:
        # Its hash is pinned. The oldest Python that Orca supports has no `filter` argument.
        tar.extraction_filter = lambda entry, _: entry
        tar.extractall(scratch)  # noqa: S202
    return scratch / download.name.removesuffix(".tar.gz")


def _cmake_options(platform: str, tools: Path) -> list[str]:
    processor = _TARGETS[platform]
    target = f"-target {processor}-linux-gnu.2.{GLIBC_MINOR} -g0"
    commands = {"C_COMPILER": f"cc {target}", "CXX_COMPILER": f"c++ {target}", "AR": "ar", "RANLIB": "ranlib"}
    options = [
        "-GNinja",
        f"-DCMAKE_MAKE_PROGRAM={tools / 'bin/ninja'}",
        "-DCMAKE_BUILD_TYPE=Release",
        "-DCMAKE_SYSTEM_NAME=Linux",
        f"-DCMAKE_SYSTEM_PROCESSOR={processor}",
        "-DCMAKE_POSITION_INDEPENDENT_CODE=ON",
        "-DCMAKE_LINK_DEPENDS_USE_LINKER=OFF",  # Zig's linker lacks that option
        "-DBUILD_SHARED_LIBS=OFF",
        *(f"-DGGML_{name}=OFF" for name in _SWITCHED_OFF),
    ]

    # CMake wants each tool to be one program, while Zig has them as subcommands.
    for setting, command in commands.items():
        wrapper = tools / f"zig-{command.split()[0]}"
        wrapper.write_text(f'#!/bin/sh\nexec {shlex.quote(str(tools / "ziglang/zig"))} {command} "$@"\n')
        wrapper.chmod(0o755)
        options.append(f"-DCMAKE_{setting}={wrapper}")
    return options


def _compiler_count() -> int:
    """Return how many compilers fit this machine, which may be a server with apps."""
    memory_bytes = os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES")
    return max(1, min(os.cpu_count() or 1, memory_bytes // 2 // _COMPILER_BYTES))


def _run(tools: Path, *command: str | Path) -> None:
    # The user's CFLAGS and the like would make the result differ from the tested one.
    cache = str(tools / "cache")
    environ = {"PATH": os.environ.get("PATH", os.defpath), "ZIG_GLOBAL_CACHE_DIR": cache, "ZIG_LOCAL_CACHE_DIR": cache}
    done = run_tool(("nice", *command), environ)
    if done.returncode:
        lines = (done.stdout + done.stderr).strip().splitlines() or [f"exit code {done.returncode}"]
        errors = [line for line in lines if "error" in line.lower()] or lines[-1:]
        raise NotAvailableError(
            f"cannot compile llama.cpp: {errors[0].strip()[:300]}",
            hint=f"it needs 1 GiB of free memory, and 2 GiB of space in {tempfile.gettempdir()}",
        )
