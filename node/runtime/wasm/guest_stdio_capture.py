"""`fd_write` and `fd_close` for guests without directories.

The engine passes custom output through another thread, which doubles the cost of a short run. A guest without
directories only has descriptors 0, 1 and 2, so these functions can bypass the engine's tables and write to its
`Streams` in its own thread. Other functions still see a closed stream as open, and modules that import `fd_renumber`
use the engine's implementation.

Errors match the engine's: EBADF for a descriptor not open for writing, and a trap for an out-of-bounds address. A write
consumes all its vectors, whereas the engine's takes only the first non-empty one.
"""

import ctypes
import sys
from typing import TYPE_CHECKING, Any, Final

from node.runtime.wasm.guest_threads import Output, Streams, current

if TYPE_CHECKING:
    import wasmtime

WASI: Final = "wasi_snapshot_preview1"
CHUNK_BYTES_MAX: Final = 64 * 1024
"""Long writes are split into chunks, so that the receiver can bound its buffer."""

_VECTORS_MAX: Final = 1024
"""Vectors per write, as Linux's IOV_MAX; more give a partial write."""
_VECTOR_BYTES: Final = 8
_ERRNO_SUCCESS: Final = 0
_ERRNO_BADF: Final = 8
_ERRNO_IO: Final = 29
_MEMORY: Final = b"memory"


class OutOfBoundsError(Exception):
    """The guest passed an address outside its memory."""


class Stdio:
    """The two functions as C API callbacks, created after wasmtime is imported.

    `quick` calls the engine's library without releasing the GIL, which would cost more than these short calls.
    """

    def __init__(self, ffi: Any) -> None:
        self._ffi = ffi
        self.quick = ctypes.PyDLL(ffi.dll._name)  # noqa: SLF001
        self._export_get = self.quick.wasmtime_caller_export_get
        self._export_get.restype = ctypes.c_bool
        self._export_get.argtypes = [ctypes.c_void_p, ctypes.c_char_p, ctypes.c_size_t, ctypes.c_void_p]
        self._context = self.quick.wasmtime_caller_context
        self._context.restype = ctypes.c_void_p
        self._context.argtypes = [ctypes.c_void_p]
        self._data = self.quick.wasmtime_memory_data
        self._data.restype = ctypes.c_void_p
        self._data.argtypes = [ctypes.c_void_p, ctypes.c_void_p]
        self._size = self.quick.wasmtime_memory_data_size
        self._size.restype = ctypes.c_size_t
        self._size.argtypes = [ctypes.c_void_p, ctypes.c_void_p]
        callback = ctypes.CFUNCTYPE(
            ctypes.c_size_t, ctypes.c_void_p, ctypes.c_void_p, ctypes.POINTER(ctypes.c_uint32), ctypes.c_size_t
        )
        self._nothing = ctypes.cast(0, ctypes.CFUNCTYPE(None, ctypes.c_void_p))
        kept = {b"fd_write": (callback(self._on_write), 4), b"fd_close": (callback(self._on_close), 1)}
        self._callbacks = {
            name: (ctypes.cast(function, ffi.wasmtime_func_unchecked_callback_t), count)
            for name, (function, count) in kept.items()
        }
        self._kept = kept  # a cast does not keep its source alive

    def define(self, linker: wasmtime.Linker) -> None:
        """Replace the engine's two functions in `linker`."""
        import wasmtime

        i32 = wasmtime.ValType.i32
        module = WASI.encode()
        for name, (function, count) in self._callbacks.items():
            signature = wasmtime.FuncType([i32() for _ in range(count)], [i32()])
            problem = self._ffi.wasmtime_linker_define_func_unchecked(
                linker.ptr(), module, len(module), name, len(name), signature.ptr(), function, None, self._nothing
            )
            if problem:
                raise wasmtime.WasmtimeError._from_ptr(problem)  # noqa: SLF001

    def _on_write(self, _env: int | None, caller: int, values: Any, _count: int) -> int:
        try:
            # Each value takes 16 bytes, with a 32-bit integer in the first four.
            values[0] = self._write(caller, values[0], values[4], values[8], values[12])
        except OutOfBoundsError as error:
            return self._trap(str(error))
        except Exception as error:  # noqa: BLE001 - nothing may be raised into native code
            print(f"orca: failed to write guest output: {error!r}", file=sys.stderr)  # noqa: T201
            values[0] = _ERRNO_IO
        return 0

    def _on_close(self, _env: int | None, _caller: int, values: Any, _count: int) -> int:
        streams = current.streams
        values[0] = _ERRNO_SUCCESS if streams is not None and streams.close(values[0]) else _ERRNO_BADF
        return 0

    def _trap(self, words: str) -> int:
        text = words.encode()
        return ctypes.cast(self._ffi.wasmtime_trap_new(text, len(text)), ctypes.c_void_p).value or 0

    def _write(self, caller: int, stream: int, vectors: int, count: int, written: int) -> int:
        streams = current.streams
        item = self._ffi.wasmtime_extern_t()
        place = ctypes.byref(item)
        found = self._export_get(caller, _MEMORY, len(_MEMORY), place)
        if not found or item.kind != self._ffi.WASMTIME_EXTERN_MEMORY.value:
            raise OutOfBoundsError("missing required memory export")
        context = self._context(caller)
        memory = ctypes.byref(item.of.memory)
        start, size = self._data(context, memory) or 0, self._size(context, memory)
        pieces = _read_vectors(start, size, vectors, count)
        output = None if streams is None else streams.find(stream)
        if output is None:
            return _ERRNO_BADF
        if written % 4 or written + 4 > size:
            raise OutOfBoundsError(f"out of bounds or misaligned: write count at {written} in {size} bytes")
        total = 0
        for address, length in pieces:
            _write_chunks(output, start + address, length)
            total += length
        ctypes.c_uint32.from_address(start + written).value = total
        return _ERRNO_SUCCESS


def _read_vectors(start: int, size: int, vectors: int, count: int) -> list[tuple[int, int]]:
    """Return the addresses and lengths of a write's vectors. Raises `OutOfBoundsError`."""
    if vectors % 4 or vectors + count * _VECTOR_BYTES > size:
        raise OutOfBoundsError(f"out of bounds or misaligned: {count} vectors at {vectors} in {size} bytes")
    count = min(count, _VECTORS_MAX)
    words = (ctypes.c_uint32 * (2 * count)).from_address(start + vectors)[:]
    pieces = [(words[at], words[at + 1]) for at in range(0, 2 * count, 2)]
    for address, length in pieces:
        if length and address + length > size:
            raise OutOfBoundsError(f"out of bounds: {length} bytes at {address} in {size} bytes")
    return pieces


def _write_chunks(output: Output, address: int, length: int) -> None:
    call = current.call
    for at in range(0, length, CHUNK_BYTES_MAX):
        if at and call is not None and call.must_stop():
            call.was_sleep_cut = True  # output was lost, so the run counts as interrupted
            return
        output(ctypes.string_at(address + at, min(CHUNK_BYTES_MAX, length - at)))


def make_streams(stdout: Output, stderr: Output) -> Streams:
    """Return a guest's initial stdin, stdout and stderr."""
    return Streams({0: None, 1: stdout, 2: stderr})
