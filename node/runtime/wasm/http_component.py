"""Serve requests with a component that exports `wasi:http/incoming-handler`."""

from msgspec.structs import replace

from node.runtime.interface import LogStream
from node.runtime.wasm.component_runner import run_component
from node.runtime.wasm.engine import Program
from node.runtime.wasm.guest_network import GuestNetwork
from node.runtime.wasm.guest_output_channel import Sink
from node.runtime.wasm.guest_setup import Setup
from node.runtime.wasm.guest_threads import Call, Outcome
from node.runtime.wasm.logs import AllocationLog
from node.runtime.wasm.wagi import MalformedOutputError, Request, Response
from node.runtime.wasm.wasi.host import Host
from node.runtime.wasm.wasi.http_types import IncomingRequest, ResponseOutparam
from node.runtime.wasm.wasi_command_runner import EXIT_TRAP
from orca.model.spec.service import WasmWorld


class HttpHandler:
    """Instantiates a component for each request."""

    streams_bodies = True

    def __init__(self, program: Program, setup: Setup, log: AllocationLog, network: GuestNetwork) -> None:
        self._program = program
        self._setup = setup
        self._log = log
        self._network = network

    def run(self, request: Request, call: Call, sink: Sink) -> Outcome:
        """Instantiate the component and call its handler."""
        outparam = ResponseOutparam(sink, is_head=request.method == "HEAD")
        outcome = self._run(call, WasmWorld.HTTP, IncomingRequest(request), outparam)
        if outcome.reason is None and (problem := outparam.problem()):
            detail = "; ".join(filter(None, (outcome.detail, f"invalid response: {problem}")))
            return replace(outcome, exit_code=EXIT_TRAP, is_trap=True, detail=detail)
        return outcome

    def instantiate(self, call: Call) -> Outcome:
        """Instantiate the component without calling it."""
        return self._run(call, None)

    def _run(self, call: Call, world: WasmWorld | None, *arguments: IncomingRequest | ResponseOutparam) -> Outcome:
        has_logged = False

        def log(stream: LogStream, piece: bytes) -> None:
            nonlocal has_logged
            has_logged = True
            self._log.write(stream, piece)

        outputs = (lambda piece: log(LogStream.STDOUT, piece), lambda piece: log(LogStream.STDERR, piece))
        outcome = run_component(self._program, Host(self._setup, call, self._network, *outputs), world, *arguments)
        if has_logged:
            self._log.flush()
        return outcome

    def read_head(self, sink: Sink, output: bytes, *, is_whole: bool) -> tuple[Response, bytes] | None:
        """Return the head that the guest set on its `response-outparam`, with the body so far."""
        if sink.head is not None:
            return sink.head, output
        if is_whole:
            raise MalformedOutputError("the handler returned without setting a response")
        return None
