"""Serve requests with a WASI p1 module."""

import msgspec

from node.runtime.interface import LogStream
from node.runtime.wasm.engine import Program
from node.runtime.wasm.guest_output_channel import Sink
from node.runtime.wasm.guest_setup import Setup
from node.runtime.wasm.guest_threads import Call, Outcome
from node.runtime.wasm.logs import AllocationLog
from node.runtime.wasm.wagi import Request, Response, make_environment, parse_response
from node.runtime.wasm.wasi_command_runner import run_core


class WagiHandler:
    """Runs a WASI p1 module per request: input from the environment and stdin, response on stdout."""

    streams_bodies = False

    def __init__(self, program: Program, setup: Setup, log: AllocationLog) -> None:
        self._program = program
        self._setup = setup
        self._log = log

    def run(self, request: Request, call: Call, sink: Sink) -> Outcome:
        """Run the module once, logging its stderr."""
        try:
            env = make_environment(request, self._setup.env)
        except ValueError as error:
            sink.head = Response(status=400, headers=[(b"content-type", b"text/plain; charset=utf-8")])
            sink.write(f"400 {error}\n".encode())
            return Outcome(exit_code=0)
        setup = msgspec.structs.replace(self._setup, env=env, stdin=request.body)
        has_errors = False

        def stderr(piece: bytes) -> None:
            nonlocal has_errors
            has_errors = True
            self._log.write(LogStream.STDERR, piece)

        outcome = run_core(self._program, setup, call, sink.write, stderr)
        if has_errors:
            self._log.flush()
        return outcome

    def read_head(self, sink: Sink, output: bytes, *, is_whole: bool) -> tuple[Response, bytes] | None:
        """Parse the response head from the start of the output."""
        if sink.head is not None:
            return sink.head, output
        return parse_response(output, is_whole=is_whole)
