"""Run a WASI p1 module once, in the calling thread. Components share the store setup and the outcomes.

Uses wasmtime's C API where the binding's classes are slower or not thread-safe (custom output streams).
"""

import ctypes
import itertools
import struct
import sys
import threading
import time
from typing import TYPE_CHECKING, Any, Final

from node.runtime.wasm.engine import Program
from node.runtime.wasm.guest_setup import Setup
from node.runtime.wasm.guest_stdio_capture import WASI, Stdio, make_streams
from node.runtime.wasm.guest_threads import Call, Outcome, Output, StopReason, current

if TYPE_CHECKING:
    import wasmtime

EXIT_TRAP: Final = 134
EXIT_STOPPED: Final = 143
EXIT_ABANDONED: Final = 137

_TABLE_ELEMENTS_MAX: Final = 1_000_000
_INSTANCES_MAX: Final = 1_000
_ERRNO_INVAL: Final = 28
_ERRNO_FAULT: Final = 21
_SUBSCRIPTION_BYTES: Final = 48
_EVENT_BYTES: Final = 32
_SUBSCRIPTIONS_MAX: Final = 4096
_CLOCK: Final = 0
_CLOCK_REALTIME: Final = 0
_ABSOLUTE: Final = 1


class _Native:
    """Callbacks for the C API, created after wasmtime is imported.

    Native code refers to Python objects by number. `outputs` and `calls` are changed only by atomic dict operations.
    """

    def __init__(self) -> None:
        from wasmtime import _ffi as ffi  # the binding's low-level layer

        self.ffi: Any = ffi
        self.numbers = itertools.count(1)
        self.outputs: dict[int, Output] = {}
        self.calls: dict[int, Call] = {}
        self.nothing: Any = ctypes.cast(0, ctypes.CFUNCTYPE(None, ctypes.c_void_p))
        output_type = ctypes.CFUNCTYPE(
            ctypes.c_ssize_t, ctypes.c_void_p, ctypes.POINTER(ctypes.c_ubyte), ctypes.c_size_t
        )
        epoch_type = ctypes.CFUNCTYPE(
            ctypes.c_size_t,
            ctypes.POINTER(ffi.wasmtime_context_t),
            ctypes.c_void_p,
            ctypes.POINTER(ctypes.c_uint64),
            ctypes.POINTER(ffi.wasmtime_update_deadline_kind_t),
        )
        self.on_output: Any = output_type(self._on_output)
        self.on_epoch: Any = epoch_type(self._on_epoch)
        self.stdio = Stdio(ffi)

    def _on_output(self, number: int | None, pointer: Any, size: int) -> int:
        try:
            output = self.outputs.get(number or 0)
            if output is not None and size:
                output(ctypes.string_at(pointer, size))
        except Exception as error:  # noqa: BLE001 - nothing may be raised into native code
            print(f"orca: failed to write guest output: {error!r}", file=sys.stderr)  # noqa: T201
        return size

    def _on_epoch(self, _context: Any, number: int | None, delta: Any, kind: Any) -> int:
        call = self.calls.get(number or 0)
        if call is not None and current.turns is not None:
            current.turns.wait(call)
        if call is None or call.must_stop():
            error = self.ffi.wasmtime_error_new(b"interrupted")
            return ctypes.cast(error, ctypes.c_void_p).value or 0
        delta[0] = 1
        kind[0] = 0  # continue
        return 0


_native: _Native | None = None
_native_lock = threading.Lock()


def native() -> _Native:
    """Return the callbacks, importing wasmtime on first use."""
    global _native  # noqa: PLW0603 - native callbacks exist once per process
    if _native is None:
        with _native_lock:
            if _native is None:
                _native = _Native()
    return _native


def watch(store: wasmtime.Store, call: Call) -> int:
    """Make the engine check `call` on every tick, and return the number to pass to `forget`."""
    c = native()
    number = next(c.numbers)
    c.calls[number] = call
    c.ffi.wasmtime_store_epoch_deadline_callback(store.ptr(), c.on_epoch, number, c.nothing)
    store.set_epoch_deadline(1)
    return number


def forget(number: int) -> None:
    """Unregister the call of a closed store."""
    native().calls.pop(number, None)


def limit_store(store: wasmtime.Store, memory_bytes_max: int) -> None:
    """Limit the resources that one instance may allocate."""
    store.set_limits(
        memory_size=memory_bytes_max,
        table_elements=_TABLE_ELEMENTS_MAX,
        instances=_INSTANCES_MAX,
        tables=_INSTANCES_MAX,
        memories=_INSTANCES_MAX,
    )


def run_core(program: Program, setup: Setup, call: Call, stdout: Output, stderr: Output) -> Outcome:
    """Instantiate `program` and run `_start`. Guest failures are returned, not raised."""
    import wasmtime

    cpu_start = time.thread_time_ns()
    c = native()
    store = wasmtime.Store(program.engine)
    number = watch(store, call)
    outputs: tuple[int, ...] = ()
    memory_bytes = 0
    current.call = call
    try:
        limit_store(store, setup.memory_bytes_max)
        pre = program.pre
        if setup.descriptors:
            set_wasi(store, setup)
        elif program.plain_pre is None or setup.mounts:
            outputs = set_wasi(store, setup, stdout, stderr)
        else:
            pre, current.streams = program.plain_pre, make_streams(stdout, stderr)
            set_wasi(store, setup)
        context = store._context()  # noqa: SLF001
        instance = pre.instantiate(store)
        try:
            _call_start(instance, context)
        finally:
            memory_bytes = _memory_bytes(instance, context)
        exit_code, error = 0, None
    except wasmtime.ExitTrap as trap:
        exit_code, error = trap.code, None
    except (wasmtime.WasmtimeError, wasmtime.Trap) as trap:
        exit_code, error = EXIT_TRAP, trap
    finally:
        current.call, current.streams = None, None
        store.close()
        forget(number)
        for output in outputs:
            c.outputs.pop(output, None)
    cpu_ns = time.thread_time_ns() - cpu_start
    return classify_exit(exit_code, error, call, memory_bytes, setup.memory_bytes_max, cpu_ns)


def set_wasi(store: wasmtime.Store, setup: Setup, *streams: Output) -> tuple[int, ...]:
    """Configure the engine's WASI and return the numbers of its outputs. Raises `wasmtime.WasmtimeError`.

    `streams` are stdout and stderr, or empty if Orca's own host functions handle them.
    """
    import wasmtime

    config, outputs = _make_wasi(setup, *streams)
    problem = native().ffi.wasmtime_context_set_wasi(store._context(), config)  # noqa: SLF001
    if problem:
        raise wasmtime.WasmtimeError._from_ptr(problem)  # noqa: SLF001
    return outputs


def classify_exit(
    exit_code: int, error: Exception | None, call: Call, memory_bytes: int, memory_bytes_max: int, cpu_ns: int
) -> Outcome:
    """Classify how a run ended.

    A trap counts as out of memory if the engine says so or the guest held at least 7/8 of its limit, because a failed
    `memory.grow` leaves no trace.
    """
    is_cut = call.reason is not None and (call.reason is not StopReason.STOPPED or call.was_sleep_cut)
    if error is None and not is_cut:  # ignore a stop that came too late to have an effect
        return Outcome(exit_code=exit_code, cpu_ns=cpu_ns, memory_bytes=memory_bytes)
    if call.reason is not None:
        words = {
            StopReason.DEADLINE: "it exceeded its time limit",
            StopReason.STOPPED: "it was stopped",
            StopReason.CLIENT_GONE: "its client disconnected",
        }[call.reason]
        return Outcome(
            exit_code=EXIT_STOPPED, detail=words, reason=call.reason, cpu_ns=cpu_ns, memory_bytes=memory_bytes
        )
    text = _trap_message(error)
    is_oom = "exceeds memory limits" in text or (memory_bytes > 0 and memory_bytes >= memory_bytes_max * 7 // 8)
    detail = f"out of memory (limit {memory_bytes_max} bytes): {text}" if is_oom else text
    return Outcome(
        exit_code=exit_code,
        detail=detail,
        is_oom_killed=is_oom,
        is_trap=True,
        cpu_ns=cpu_ns,
        memory_bytes=memory_bytes,
    )


def _trap_message(error: Exception | None) -> str:
    """Return the engine's cause ("wasm trap: …") on one line, without the backtrace."""
    text = str(error)
    _, found, cause = text.partition("wasm trap: ")
    if found:
        return f"wasm trap: {cause.splitlines()[0]}"
    return " ".join((text.rpartition("Caused by:")[2] if "wasm backtrace" in text else text).split())[:500]


def _make_wasi(setup: Setup, *streams: Output) -> tuple[Any, tuple[int, ...]]:
    """Create a `wasi_config_t`, owned by the caller, and return it with its output numbers."""
    import wasmtime

    c = native()
    ffi = c.ffi
    config = ffi.wasi_config_new()
    accepted = ffi.wasi_config_set_argv(config, len(setup.args), _strings(setup.args))
    accepted = accepted and ffi.wasi_config_set_env(
        config, len(setup.env), _strings(setup.env), _strings(setup.env.values())
    )
    if not accepted:
        ffi.wasi_config_delete(config)
        raise wasmtime.WasmtimeError("the arguments or the environment are not valid text")
    file_setters = (ffi.wasi_config_set_stdin_file, ffi.wasi_config_set_stdout_file, ffi.wasi_config_set_stderr_file)
    for descriptor, set_file in zip(setup.descriptors, file_setters, strict=False):
        if not set_file(config, b"/dev/fd/%d" % descriptor):
            ffi.wasi_config_delete(config)
            raise wasmtime.WasmtimeError("cannot open the client's streams")
    if setup.stdin:
        vector = ffi.bytes_to_capi(setup.stdin)
        ffi.wasi_config_set_stdin_bytes(config, ctypes.byref(vector))
    for mount in setup.mounts:
        source, target = bytes(mount.directory.pinned), mount.target.encode()
        if not ffi.wasi_config_preopen_dir(config, source, target, not mount.is_read_only):
            ffi.wasi_config_delete(config)
            raise wasmtime.WasmtimeError(f"cannot open the directory {mount.directory.path} for {mount.target}")
    numbers: list[int] = []
    setters = (ffi.wasi_config_set_stdout_custom, ffi.wasi_config_set_stderr_custom)
    for output, set_output in zip(streams, setters, strict=False):
        numbers.append(number := next(c.numbers))
        c.outputs[number] = output
        set_output(config, c.on_output, number, c.nothing)
    return config, tuple(numbers)


_CHARS: Final = ctypes.POINTER(ctypes.POINTER(ctypes.c_char))


def _strings(values: Any) -> Any:
    encoded = [value.encode("utf-8", "replace") for value in values]
    return ctypes.cast((ctypes.c_char_p * len(encoded))(*encoded), _CHARS)


def _export(instance: Any, context: Any, name: bytes) -> Any:
    """Return the raw export `name`, owned by the caller, or None."""
    ffi = native().ffi
    item = ffi.wasmtime_extern_t()
    raw = ctypes.byref(instance._instance)  # noqa: SLF001
    found = ffi.wasmtime_instance_export_get(context, raw, name, len(name), ctypes.byref(item))
    return item if found else None


def _call_start(instance: Any, context: Any) -> None:
    import wasmtime

    ffi = native().ffi
    start = _export(instance, context, b"_start")
    assert start is not None, "a module without _start is rejected when it is loaded"
    trap = ctypes.POINTER(ffi.wasm_trap_t)()
    problem = ffi.wasmtime_func_call(context, ctypes.byref(start.of.func), None, 0, None, 0, ctypes.byref(trap))
    if problem:
        raise wasmtime.WasmtimeError._from_ptr(problem)  # noqa: SLF001
    if trap:
        raise wasmtime.Trap._from_ptr(trap)  # noqa: SLF001


def _memory_bytes(instance: Any, context: Any) -> int:
    ffi = native().ffi
    item = _export(instance, context, b"memory")
    if item is None or item.kind != ffi.WASMTIME_EXTERN_MEMORY.value:
        return 0
    return int(ffi.wasmtime_memory_data_size(context, ctypes.byref(item.of.memory)))


def define_host(linker: wasmtime.Linker, *, has_files: bool) -> None:
    """Replace the engine's uninterruptible `poll_oneoff`, and capture the output of guests without files."""
    import wasmtime

    i32 = wasmtime.ValType.i32
    signature = wasmtime.FuncType([i32(), i32(), i32(), i32()], [i32()])
    linker.define_func(WASI, "poll_oneoff", signature, _poll_oneoff, access_caller=True)
    if not has_files:
        native().stdio.define(linker)


def _poll_oneoff(caller: Any, subscriptions: int, events: int, count: int, written: int) -> int:
    """Implement WASI p1 `poll_oneoff` with interruptible sleeps; files are always ready."""
    memory = caller.get("memory")
    call = current.call
    count, subscriptions, events, written = (x & 0xFFFFFFFF for x in (count, subscriptions, events, written))
    if memory is None or call is None or not 0 < count <= _SUBSCRIPTIONS_MAX:
        return _ERRNO_INVAL
    size = memory.data_len(caller)
    if max(subscriptions + count * _SUBSCRIPTION_BYTES, events + count * _EVENT_BYTES, written + 4) > size:
        return _ERRNO_FAULT
    asked = bytes(memory.read(caller, subscriptions, subscriptions + count * _SUBSCRIPTION_BYTES))
    ready: list[bytes] = []
    clocks: list[tuple[float, bytes]] = []
    for at in range(0, len(asked), _SUBSCRIPTION_BYTES):
        user, kind = struct.unpack_from("<QB", asked, at)
        if kind == _CLOCK:
            clock, timeout_ns, _precision, flags = struct.unpack_from("<IxxxxQQH", asked, at + 16)
            clocks.append((_sleep_s(call, clock, timeout_ns, flags), _event(user, kind)))
        else:
            ready.append(_event(user, kind))
    if not ready:
        shortest = min(seconds for seconds, _ in clocks)
        call.sleep(shortest)
        ready = [event for seconds, event in clocks if seconds <= shortest]
    memory.write(caller, b"".join(ready), events)
    memory.write(caller, struct.pack("<I", len(ready)), written)
    return 0


def _sleep_s(call: Call, clock: int, timeout_ns: int, flags: int) -> float:
    if not flags & _ABSOLUTE:
        return timeout_ns / 1e9
    now = time.time_ns() if clock == _CLOCK_REALTIME else time.monotonic_ns() - call.started_ns
    return max(0, timeout_ns - now) / 1e9


def _event(user: int, kind: int) -> bytes:
    return struct.pack("<QHB5xQH6x", user, 0, kind, 0 if kind == _CLOCK else 1, 0)
