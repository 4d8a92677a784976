"""Compare a request to a WebAssembly instance with plain Wasmtime: `python -m simulations.bench.wasm`.

The baseline uses Wasmtime's Python binding in one thread: create the store and WASI context with the request's
environment, instantiate, and run `_start`. It captures output with a callback, as the node must in order to stream long
responses. The engine passes custom output to a separate thread; the node does not
(`node.runtime.wasm.guest_stdio_capture`). A second baseline, without a goal, writes to an in-memory file. That is
cheaper, but can neither stream nor limit buffering.

Orca is measured with GETs from another process over a kept-alive connection, with a fresh instance of the same module
per request. The goal is a ratio of at most 2. A component, whose host functions are in Python, is shown for comparison.
`wasm_components` measures components from real toolchains.
"""

import hashlib
import socket
import statistics
import sys
import tempfile
import time
from pathlib import Path

import trio

from node.runtime.interface import RuntimeEvent, Workload
from node.runtime.wasm.driver import WasmRuntime
from node.runtime.wasm.wagi import Request, make_environment
from orca.model.ids import AllocationId, BlobDigest, ClusterId, NodeId, ServiceId, ServiceName, SpecRevision
from orca.model.replicas.allocation import PrepareProgress
from orca.model.spec.service import PortSpec, ServiceSpec, WasmModule
from orca.model.units import Instant, WallMs
from simulations.bench import wasm_components
from simulations.bench.report import Measurement, show

REQUESTS = 2000
WARM_UP = 200
GOAL = 2.0
IN_MEMORY = Path("/dev/shm")  # an in-memory file system on Linux
ROOT = Path(__file__).parents[2]
WAGI = ROOT / "orca" / "examples" / "hello" / "hello.wat"
COMPONENT = ROOT / "tests" / "process" / "node" / "runtime" / "wasm" / "component.wat"


class RealClock:
    """The host's clocks."""

    def now(self) -> Instant:
        """Return monotonic seconds."""
        return Instant(time.monotonic())

    def wall(self) -> WallMs:
        """Return milliseconds since the Unix epoch."""
        return WallMs(time.time_ns() // 1_000_000)


def ignore(_event: RuntimeEvent | PrepareProgress) -> None:
    """Discard the event."""


def bare_p50_ms(file: Path | None = None) -> float:
    """Return the median time of Wasmtime alone, capturing output with a callback or in `file`."""
    import wasmtime

    config = wasmtime.Config()
    config.epoch_interruption = True
    engine = wasmtime.Engine(config)
    linker = wasmtime.Linker(engine)
    linker.define_wasi()
    pre = linker.instantiate_pre(wasmtime.Module(engine, WAGI.read_text()))
    request = Request(method="GET", target=b"/bench", http_version="1.1", headers=[(b"host", b"bench")])
    names = ("ORCA_ALLOCATION", "ORCA_SERVICE", "ORCA_SLOT", "ORCA_NODE")
    environment = list(make_environment(request, dict.fromkeys(names, "bench")).items())
    took: list[float] = []
    for _ in range(REQUESTS + WARM_UP):
        started = time.perf_counter()
        output: list[bytes] = []
        wasi = wasmtime.WasiConfig()
        wasi.argv = ["hello"]
        wasi.env = environment
        if file is None:
            wasi.stdout_custom = output.append
        else:
            wasi.stdout_file = str(file)
        store = wasmtime.Store(engine)
        store.set_epoch_deadline(1000)
        store.set_wasi(wasi)
        start = pre.instantiate(store).exports(store)["_start"]
        assert isinstance(start, wasmtime.Func)
        start(store)
        store.close()
        if file is not None:
            output.append(file.read_bytes())
        took.append(time.perf_counter() - started)
        assert b"Hello" in b"".join(output)
    return statistics.median(took[WARM_UP:]) * 1000


def client(port: int) -> None:
    """Print the median time in ms of GETs on one connection. Runs in a separate process."""
    took: list[float] = []
    request = b"GET /bench HTTP/1.1\r\nhost: bench\r\n\r\n"
    with socket.create_connection(("127.0.0.1", port)) as sock:
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        for _ in range(REQUESTS + WARM_UP):
            started = time.perf_counter()
            sock.sendall(request)
            answer = sock.recv(65536)
            took.append(time.perf_counter() - started)
            assert answer.startswith(b"HTTP/1.1 200"), answer
    print(statistics.median(took[WARM_UP:]) * 1000)


async def endpoint_p50_ms(directory: Path, source: Path) -> float:
    runtime = WasmRuntime(
        ClusterId("c-bench"), NodeId("n-bench"), RealClock(), cache_dir=directory, read_blob=lambda _digest: source
    )
    digest = BlobDigest("sha256:" + hashlib.sha256(source.name.encode()).hexdigest())
    spec = ServiceSpec(name=ServiceName("bench"), source=WasmModule(module=digest), ports=(PortSpec(port=80),))
    workload = Workload(
        allocation=AllocationId("bench"),
        service=ServiceId("default/bench"),
        revision=SpecRevision(1),
        template="",
        slot=0,
        cluster=ClusterId("c-bench"),
        node=NodeId("n-bench"),
        spec=spec,
    )
    async with trio.open_nursery() as nursery:
        await nursery.start(runtime.run, ignore)
        await runtime.prepare(workload, ignore)
        await runtime.create(workload)
        await runtime.start(workload.allocation)
        (endpoint,) = await runtime.endpoints(workload.allocation)
        command = [sys.executable, "-m", "simulations.bench.wasm", "--client", str(endpoint.host_port)]
        done = await trio.run_process(command, capture_stdout=True, cwd=ROOT)
        nursery.cancel_scope.cancel()
    return float(done.stdout)


def measure() -> list[Measurement]:
    """Measure requests to a module and to a component."""
    with tempfile.TemporaryDirectory() as directory:
        bare = bare_p50_ms()
        took = {"WAGI, fresh instance, p50": trio.run(endpoint_p50_ms, Path(directory), WAGI)}
        took["wasi:http component, p50"] = trio.run(endpoint_p50_ms, Path(directory), COMPONENT)
        bare = statistics.mean((bare, bare_p50_ms()))
    with tempfile.NamedTemporaryFile(dir=IN_MEMORY if IN_MEMORY.is_dir() else None) as file:
        bare_to_file = bare_p50_ms(Path(file.name))
    lines = [
        Measurement(
            bench="wasm",
            what=what,
            unit="ms",
            result=p50_ms,
            limit=bare,
            limit_name="(bare wasmtime)",
            goal=GOAL if what.startswith("WAGI") else None,
        )
        for what, p50_ms in took.items()
    ]
    wagi = lines[0]
    name = "(bare wasmtime, output in a file)"
    to_file = Measurement(
        bench="wasm", what=wagi.what, unit="ms", result=wagi.result, limit=bare_to_file, limit_name=name
    )
    return [*lines, to_file, *wasm_components.measure()]


def main() -> None:
    """Run the benchmark, or with `--client` only its client."""
    if sys.argv[1:2] == ["--client"]:
        client(int(sys.argv[2]))
    else:
        show(measure())


if __name__ == "__main__":
    main()
