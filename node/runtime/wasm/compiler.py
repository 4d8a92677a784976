"""Compile one module in a separate process: `python compiler.py < module > machine code`.

Compiling takes many times the module's size in memory, which a long-lived process would keep. A separate process
releases it all, and isolates the node from compiler crashes and memory exhaustion, for 0.1 s per module.

This file is run by path and must import nothing except the standard library and wasmtime.
"""

import mmap
import os
import subprocess
import sys
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    import wasmtime

WASM_MAGIC: Final = b"\0asm"
MODULE_TAG: Final = b"m"
COMPONENT_TAG: Final = b"c"
"""The first byte of the output, which marks it as a module or a component."""

_COMPONENT_LAYER: Final = b"\x01\x00"
_SLOT_BYTES: Final = 4 * 2**30
_POOL_MEMORIES: Final = 1024
"""Roughly the number of concurrent instances: guest threads, commands and the extra memories of components."""
_NICENESS: Final = 10
_EXIT_INVALID_MODULE: Final = 65
"""Exit code (EX_DATAERR) for an invalid module; the reason is on standard output."""
_MESSAGE_MAX: Final = 500


class CompileError(Exception):
    """The module is invalid and cannot be compiled."""


class CompilerCrashError(Exception):
    """The compiler process could not start, crashed or was killed."""


def compile_in_subprocess(content: bytes) -> bytes:
    """Compile `content` (binary or text format) in a subprocess and return tagged machine code. Blocks.

    Raises CompileError or CompilerCrashError.
    """
    command = [sys.executable, "-P", __file__]  # -P keeps this directory off sys.path
    try:
        done = subprocess.run(command, input=content, capture_output=True, check=False)  # noqa: S603 - our own program
    except OSError as error:
        raise CompilerCrashError(f"it could not be started: {error}") from error
    if done.returncode == _EXIT_INVALID_MODULE:
        raise CompileError(done.stdout.decode(errors="replace"))
    if done.returncode < 0:
        raise CompilerCrashError(f"killed by signal {-done.returncode}; check that the host has enough memory")
    if done.returncode:
        last = done.stderr.decode(errors="replace").strip().rpartition("\n")[2]
        raise CompilerCrashError(f"exit code {done.returncode}: {last[:_MESSAGE_MAX]}")
    return done.stdout


def is_component(binary: bytes) -> bool:
    """Return whether `binary` has a component header rather than a core module header."""
    return binary[:4] == WASM_MAGIC and binary[6:8] == _COMPONENT_LAYER


def first_lines(error: Exception) -> str:
    """Return the engine's message on one line, truncated to 500 characters."""
    return " ".join(str(error).split())[:_MESSAGE_MAX]


def make_engine() -> wasmtime.Engine:
    """Create an engine with the node's configuration, which machine code is specific to."""
    import wasmtime
    from wasmtime import _ffi as ffi

    config = wasmtime.Config()
    config.epoch_interruption = True
    config.max_wasm_stack = 512 * 1024
    config.memory_init_cow = True
    # Only WASI 0.3 needs it, and with it Wasmtime 50 fails host calls that borrow two resources.
    ffi.wasmtime_config_concurrency_support_set(config.ptr(), False)
    if _may_reserve():
        _use_pool(config)
    return wasmtime.Engine(config)


def _may_reserve() -> bool:
    """Return whether the pool's address space can be reserved; the engine would abort if it cannot.

    The pool reserves several TiB and uses almost none of it.
    """
    flags = getattr(mmap, "MAP_PRIVATE", 0) | getattr(mmap, "MAP_ANONYMOUS", 0) | getattr(mmap, "MAP_NORESERVE", 0x4000)
    try:
        mmap.mmap(-1, 2 * _POOL_MEMORIES * _SLOT_BYTES, flags=flags, prot=0).close()
    except OSError, ValueError, OverflowError:
        return False
    return True


def _use_pool(config: wasmtime.Config) -> None:
    """Enable the pooling allocator, which makes instantiation a fifth cheaper than mmap."""
    from wasmtime import _ffi as ffi  # not exposed by the binding's classes

    pool = ffi.wasmtime_pooling_allocation_config_new()
    ffi.wasmtime_pooling_allocation_config_total_memories_set(pool, _POOL_MEMORIES)
    ffi.wasmtime_pooling_allocation_config_total_tables_set(pool, 4 * _POOL_MEMORIES)
    ffi.wasmtime_pooling_allocation_config_table_elements_set(pool, 100_000)
    ffi.wasmtime_pooling_allocation_config_total_core_instances_set(pool, 64 * _POOL_MEMORIES)
    ffi.wasmtime_pooling_allocation_config_total_component_instances_set(pool, _POOL_MEMORIES)
    ffi.wasmtime_pooling_allocation_config_max_memories_per_module_set(pool, 8)
    ffi.wasmtime_pooling_allocation_config_max_tables_per_module_set(pool, 16)
    ffi.wasmtime_pooling_allocation_config_max_core_instances_per_component_set(pool, 200)
    ffi.wasmtime_pooling_allocation_config_max_memories_per_component_set(pool, 32)
    ffi.wasmtime_pooling_allocation_config_max_tables_per_component_set(pool, 200)
    ffi.wasmtime_pooling_allocation_config_linear_memory_keep_resident_set(pool, 128 * 1024)
    ffi.wasmtime_pooling_allocation_strategy_set(config.ptr(), pool)
    ffi.wasmtime_pooling_allocation_config_delete(pool)


def compile_in_process(content: bytes, *, niceness: int = 0) -> bytes:
    """Compile `content` in this process and return tagged machine code. Raises CompileError.

    `niceness` lowers this thread's priority, so that a long compilation does not slow running workloads.
    """
    import wasmtime
    import wasmtime.component

    try:
        binary = content if content.startswith(WASM_MAGIC) else bytes(wasmtime.wat2wasm(content))
    except wasmtime.WasmtimeError as error:
        raise CompileError(f"the file is not WebAssembly in binary or text format: {first_lines(error)}") from error
    engine = make_engine()
    os.nice(niceness)
    try:
        if is_component(binary):
            return COMPONENT_TAG + bytes(wasmtime.component.Component(engine, binary).serialize())
        return MODULE_TAG + bytes(wasmtime.Module(engine, binary).serialize())
    except wasmtime.WasmtimeError as error:
        raise CompileError(f"wasmtime rejected the module: {first_lines(error)}") from error


def main() -> int:
    """Compile standard input to standard output and return the exit code."""
    try:
        code, result = 0, compile_in_process(sys.stdin.buffer.read(), niceness=_NICENESS)
    except CompileError as error:
        code, result = _EXIT_INVALID_MODULE, str(error).encode()
    sys.stdout.buffer.write(result)
    sys.stdout.buffer.flush()
    return code


if __name__ == "__main__":
    sys.exit(main())
