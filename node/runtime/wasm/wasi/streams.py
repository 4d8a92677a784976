# ruff: noqa: D102, D103 - documented by the WIT
"""`wasi:io`, and the monotonic clock and standard streams that are built on it."""

import os
import select
import time
from collections.abc import Callable
from typing import Any, Final

from node.runtime.wasm.byte_pipe import Pipe
from node.runtime.wasm.guest_threads import Output
from node.runtime.wasm.wasi.host import TrapError, running
from node.runtime.wasm.wasi.registry import Interface, Resource, WasiError, exported

CHUNK_BYTES: Final = 64 * 1024
"""The most that one call reads or may write. The C API needs 32 bytes for each byte of a list."""

_error = Interface("wasi:io/error")
_poll = Interface("wasi:io/poll")
_streams = Interface("wasi:io/streams")
_clock = Interface("wasi:clocks/monotonic-clock")
_stdin = Interface("wasi:cli/stdin")
_stdout = Interface("wasi:cli/stdout")
_stderr = Interface("wasi:cli/stderr")
INTERFACES: Final = (_error, _poll, _streams, _clock, _stdin, _stdout, _stderr)


@_error.resource("error")
class StreamFailure(Resource):
    """The reason why a stream failed: `code` is an error code of `interface`."""

    def __init__(self, interface: str, code: Any) -> None:
        self.interface = interface
        self.code = code

    @exported
    def to_debug_string(self) -> str:
        return f"{self.interface}: {self.code}"


def closed() -> WasiError:
    """Return the error of a stream that has ended."""
    return WasiError("closed")


def failed(interface: str, code: Any) -> WasiError:
    """Return the error of a stream that has failed."""
    return WasiError(("last-operation-failed", StreamFailure(interface, code)))


@_poll.resource("pollable")
class Pollable(Resource):
    """A condition. One that depends on time becomes true at `at_ns`."""

    def __init__(self, is_ready: Callable[[], bool], at_ns: int | None = None) -> None:
        self.is_ready = is_ready
        self.at_ns = at_ns

    @exported
    def ready(self) -> bool:
        return self.is_ready()

    @exported
    def block(self) -> None:
        running.host.wait(self.is_ready, self.at_ns)


@_poll.function
def poll(pollables: list[Pollable]) -> list[int]:
    if not pollables:
        raise TrapError("the list of pollables is empty")
    ready: list[int] = []

    def collect() -> list[int]:
        ready.extend(index for index, one in enumerate(pollables) if one.is_ready())
        return ready

    running.host.wait(collect, min((one.at_ns for one in pollables if one.at_ns is not None), default=None))
    return ready


@_streams.resource("input-stream")
class InputStream(Resource):
    """A source of bytes."""

    def is_ready(self) -> bool:
        """Return whether `take` would return bytes or raise."""
        return True

    def take(self, size_bytes: int) -> bytes:
        """Return up to `size_bytes` without blocking. Raises `closed()` or `failed()`."""
        raise NotImplementedError

    @exported
    def read(self, size_bytes: int) -> bytes:
        return self.take(min(size_bytes, CHUNK_BYTES))

    @exported
    def blocking_read(self, size_bytes: int) -> bytes:
        running.host.wait(self.is_ready)
        return self.read(size_bytes)

    @exported
    def skip(self, size_bytes: int) -> int:
        return len(self.read(size_bytes))

    @exported
    def blocking_skip(self, size_bytes: int) -> int:
        return len(self.blocking_read(size_bytes))

    @exported
    def subscribe(self) -> Pollable:
        return Pollable(self.is_ready)


@_streams.resource("output-stream")
class OutputStream(Resource):
    """Passes bytes to `put`, after which they count as flushed."""

    def __init__(self, put: Output) -> None:
        self._put = put

    def room_bytes(self) -> int:
        """Return how much can be written now. Raises `closed()`."""
        return CHUNK_BYTES

    def is_ready(self) -> bool:
        """Return whether `room_bytes` would be positive or raise."""
        return True

    @exported
    def check_write(self) -> int:
        return self.room_bytes()

    @exported
    def write(self, content: bytes) -> None:
        if not isinstance(content, bytes):  # a guest declares the types of its imports itself
            raise TrapError("the content is not a list of bytes")
        if not self.room_bytes() and content:
            raise TrapError("the guest wrote more than check-write permitted")
        self._put(content)

    @exported
    def blocking_write_and_flush(self, content: bytes) -> None:
        running.host.wait(self.is_ready)
        self.write(content)

    @exported
    def flush(self) -> None:
        self.room_bytes()

    @exported
    def blocking_flush(self) -> None:
        running.host.wait(self.is_ready)
        self.room_bytes()

    @exported
    def subscribe(self) -> Pollable:
        return Pollable(self.is_ready)

    @exported
    def write_zeroes(self, size_bytes: int) -> None:
        if size_bytes > CHUNK_BYTES:
            raise TrapError("the guest wrote more than check-write permitted")
        self.write(bytes(size_bytes))

    @exported
    def blocking_write_zeroes_and_flush(self, size_bytes: int) -> None:
        running.host.wait(self.is_ready)
        self.write_zeroes(size_bytes)

    @exported
    def splice(self, source: InputStream, size_bytes: int) -> int:
        content = source.read(min(size_bytes, self.room_bytes()))
        self.write(content)
        return len(content)

    @exported
    def blocking_splice(self, source: InputStream, size_bytes: int) -> int:
        running.host.wait(lambda: self.is_ready() and source.is_ready())
        return self.splice(source, size_bytes)


class BytesInput(InputStream):
    """Reads bytes that are all in memory."""

    def __init__(self, content: bytes) -> None:
        self._rest = memoryview(content)

    def take(self, size_bytes: int) -> bytes:
        if not self._rest:
            raise closed()
        taken, self._rest = self._rest[:size_bytes], self._rest[size_bytes:]
        return bytes(taken)


class DescriptorInput(InputStream):
    """Reads an attached client's input."""

    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor
        self._poll = select.poll()
        self._poll.register(descriptor, select.POLLIN)

    def is_ready(self) -> bool:
        return bool(self._poll.poll(1))  # waiting a millisecond for the next chunk saves sleeping for a whole tick

    def take(self, size_bytes: int) -> bytes:
        if not size_bytes or not self.is_ready():
            return b""
        if chunk := os.read(self._descriptor, size_bytes):
            return chunk
        raise TrapError("interrupted") if running.host.call.must_stop() else closed()


class PipeInput(InputStream):
    """Reads from a pipe whose errors belong to `interface`."""

    def __init__(self, pipe: Pipe, interface: str) -> None:
        self._pipe = pipe
        self._interface = interface
        self._has_failed = False

    def is_ready(self) -> bool:
        return self._pipe.is_readable or self._pipe.is_abandoned

    def take(self, size_bytes: int) -> bytes:
        pipe = self._pipe
        if not (pipe.is_drained or pipe.is_abandoned):
            return pipe.read(size_bytes)
        if pipe.error is None or self._has_failed:
            raise closed()
        self._has_failed = True
        raise failed(self._interface, pipe.error)


class PipeOutput(OutputStream):
    """Passes bytes to `put`, as fast as `pipe` has room for them."""

    def __init__(self, pipe: Pipe, put: Output) -> None:
        super().__init__(put)
        self._pipe = pipe

    def room_bytes(self) -> int:
        if self._pipe.is_abandoned or self._pipe.is_ended:
            raise closed()
        return min(self._pipe.room_bytes, CHUNK_BYTES)

    def is_ready(self) -> bool:
        return self._pipe.room_bytes > 0 or self._pipe.is_abandoned or self._pipe.is_ended


@_clock.function
def now() -> int:
    return time.monotonic_ns()


@_clock.function
def resolution() -> int:
    return 1


@_clock.function
def subscribe_instant(at_ns: int) -> Pollable:
    return Pollable(lambda: time.monotonic_ns() >= at_ns, at_ns)


@_clock.function
def subscribe_duration(duration_ns: int) -> Pollable:
    return subscribe_instant(time.monotonic_ns() + duration_ns)


@_stdin.function
def get_stdin() -> InputStream:
    setup = running.host.setup
    return DescriptorInput(setup.descriptors[0]) if setup.descriptors and not setup.stdin else BytesInput(setup.stdin)


@_stdout.function
def get_stdout() -> OutputStream:
    return OutputStream(running.host.stdout)


@_stderr.function
def get_stderr() -> OutputStream:
    return OutputStream(running.host.stderr)
