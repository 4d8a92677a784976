"""The host's state for one run of a component."""

import itertools
import threading
import time
import weakref
from collections.abc import Callable
from typing import Final

from node.runtime.wasm.byte_pipe import CAPACITY_BYTES, Pipe
from node.runtime.wasm.guest_network import GuestNetwork
from node.runtime.wasm.guest_setup import Setup
from node.runtime.wasm.guest_threads import TICK_S, Call, Output
from node.runtime.wasm.wasi.registry import Resource

_RESOURCES_MAX: Final = 16_384


class TrapError(Exception):
    """The guest broke a rule of the interface, exceeded a limit or was interrupted."""


class Host:
    """One run's resources, and its access to the outside."""

    def __init__(self, setup: Setup, call: Call, network: GuestNetwork, stdout: Output, stderr: Output) -> None:
        self.setup = setup
        self.call = call
        self.network = network
        self.stdout = stdout
        self.stderr = stderr
        self.table: dict[int, Resource] = {}
        self.open_files = 0
        self.held_bytes = 0
        self.is_closing = False
        self.names: dict[object, str] = {}
        """The name that each address was looked up under, which the outgoing policy needs for sockets."""
        self._numbers = itertools.count(1)

    def add(self, resource: Resource) -> int:
        """Register a resource and return its number."""
        number = next(self._numbers)
        self.table[number] = resource
        if len(self.table) > _RESOURCES_MAX:
            raise TrapError(f"the guest holds more than {_RESOURCES_MAX} resources")
        return number

    def hold(self, size_bytes: int) -> None:
        """Count memory that the host keeps for the guest; a negative size releases it."""
        self.held_bytes += size_bytes
        if size_bytes > 0 and self.held_bytes > self.setup.memory_bytes_max:
            raise TrapError("the data that the host buffers for the guest exceeds memory limits")

    def new_pipe(self) -> Pipe:
        """Return a pipe to or from the event loop, whose capacity counts against the guest's memory."""
        pipe = Pipe(self.network.token, self.call.wakeup)
        weakref.finalize(pipe, self.hold, -CAPACITY_BYTES)
        self.hold(CAPACITY_BYTES)
        return pipe

    def wait(self, is_ready: Callable[[], object], until_ns: int | None = None) -> None:
        """Block until `is_ready`, which must become true at `until_ns` or with the call's `wakeup`."""
        if is_ready():
            return
        call = self.call
        call.busy_since_ns = None
        if call.before_sleep is not None:
            call.before_sleep()
        while True:
            call.wakeup.clear()
            if is_ready():
                return
            if call.must_stop():
                raise TrapError("interrupted")
            call.wakeup.wait(TICK_S if until_ns is None else min(TICK_S, (until_ns - time.monotonic_ns()) / 1e9))

    def close(self) -> None:
        """Release everything that the guest still holds."""
        self.is_closing = True
        while self.table:
            self.table.popitem()[1].close()


class _Running(threading.local):
    host: Host


running: Final = _Running()
"""`running.host` belongs to the guest in this thread."""
