"""Instantiate a component and call its entry point, in the calling thread."""

import ctypes
import time

import wasmtime
from wasmtime import _ffi as ffi

from node.runtime.wasm.component_values import VALUE_BYTES, lower_resource
from node.runtime.wasm.engine import Program
from node.runtime.wasm.guest_setup import Setup
from node.runtime.wasm.guest_threads import Outcome
from node.runtime.wasm.wasi.host import Host, running
from node.runtime.wasm.wasi.registry import Resource
from node.runtime.wasm.wasi_command_runner import EXIT_TRAP, classify_exit, forget, limit_store, set_wasi, watch
from orca.model.spec.service import WasmWorld


def run_component(program: Program, host: Host, world: WasmWorld | None, *arguments: Resource) -> Outcome:
    """Call the entry point of `world`, or only instantiate if that is None. Guest failures are returned, not raised."""
    started_ns = time.thread_time_ns()
    setup = host.setup
    store = wasmtime.Store(program.engine)
    number = watch(store, host.call)
    exit_code, error = 0, None
    running.host = host
    try:
        limit_store(store, setup.memory_bytes_max)
        set_wasi(store, Setup(args=setup.args, env=setup.env))  # the engine gets no files, streams or network
        instance = program.linker.linker.instantiate(store, program.component)
        if world is not None:
            function = instance.get_func(store, program.entry_points[world])
            if function is None:
                raise wasmtime.WasmtimeError(f"the entry point for world {world.value} is not a function")
            exit_code = _call(function, store, host, arguments, results=int(world is WasmWorld.COMMAND))
    except wasmtime.ExitTrap as trap:
        exit_code = trap.code
    except (wasmtime.WasmtimeError, wasmtime.Trap) as trap:
        exit_code, error = EXIT_TRAP, trap
    finally:
        store.close()
        host.close()
        del running.host
        forget(number)
    return classify_exit(exit_code, error, host.call, 0, setup.memory_bytes_max, time.thread_time_ns() - started_ns)


def _call(
    function: wasmtime.component.Func, store: wasmtime.Store, host: Host, arguments: tuple[Resource, ...], results: int
) -> int:
    context = store._context()  # noqa: SLF001
    address = ctypes.addressof(context.contents)
    image = b"".join(lower_resource(host, address, one) for one in arguments) + bytes(VALUE_BYTES)
    values = (ffi.wasmtime_component_val_t * (len(arguments) + 1)).from_buffer_copy(image)
    raw, result = ctypes.byref(function._func), values[-1]  # noqa: SLF001
    try:
        problem = ffi.wasmtime_component_func_call(raw, context, values, len(arguments), ctypes.byref(result), results)
        if problem:
            raise wasmtime.WasmtimeError._from_ptr(problem)  # noqa: SLF001
        return int(result.kind == ffi.WASMTIME_COMPONENT_RESULT.value and not result.of.result.is_ok)
    finally:
        for value in values:
            ffi.wasmtime_component_val_delete(ctypes.byref(value))
