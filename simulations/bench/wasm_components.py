"""Compare real components on a node with `wasmtime serve`. Part of `python -m simulations.bench wasm`.

The apps are those of the tests, so this needs a checkout and their toolchains, and `hey`. Both servers create an
instance per request, and Orca's numbers include its ingress. Without `wasmtime` on the PATH there is no baseline.
"""

import http.client
import re
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import Final

import psutil

from simulations.bench.docker_sandbox import ROOT, fetch_body, until
from simulations.bench.node_process import NodeProcess, domain_of, free_port, running_node
from simulations.bench.report import Measurement, print_progress

APPS: Final = ("python", "javascript")
ROUNDS: Final = 5
LATENCY_REQUESTS: Final = 200
LOAD_REQUESTS: Final = 1280
CONNECTIONS: Final = 64
MEMORY_REQUESTS: Final = 100_000
COMPILE_S: Final = 600.0
_PEER: Final = "(wasmtime serve)"


def p50_ms(port: int, name: str) -> float:
    """Return the median time of a GET on one connection."""
    took = []
    with closing(http.client.HTTPConnection("127.0.0.1", port)) as connection:
        for _ in range(LATENCY_REQUESTS):
            started = time.perf_counter()
            connection.request("GET", "/", headers={"host": domain_of(name)})
            body = connection.getresponse().read()
            took.append(time.perf_counter() - started)
            assert b"Hello" in body, body
    return statistics.median(took) * 1000


def loaded_ms(port: int, name: str, requests: int = LOAD_REQUESTS) -> float:
    """Return the inverse of the throughput at 64 connections."""
    options = ("-n", str(requests), "-c", str(CONNECTIONS), "-host", domain_of(name), "-disable-compression")
    command = ["hey", *options, f"http://127.0.0.1:{port}/"]
    report = subprocess.run(command, capture_output=True, text=True, check=True).stdout
    rate = re.search(r"Requests/sec:\s+([\d.]+)", report)
    if rate is None or f"[200]\t{requests - requests % CONNECTIONS} responses" not in report:
        raise RuntimeError(f"some requests failed:\n{report}")
    return 1000 / float(rate[1])


def wake_ms(node: NodeProcess, name: str) -> float:
    """Return the time of a request that finds the service scaled to zero."""
    node.call("POST", f"/v1/services/default/{name}/scale", b'{"replicas": 0}')
    until(lambda: not node.call("GET", f"/v1/services/default/{name}")["service"]["allocations"], f"{name} sleeps")
    started = time.perf_counter()
    body = node.fetch(name)
    assert body is not None, f"{name} did not wake"
    return (time.perf_counter() - started) * 1000


def growth_mb(node: NodeProcess, name: str) -> float:
    """Return how much the node's resident memory grows after a warm-up."""
    process = psutil.Process(node.pid)
    loaded_ms(node.ingress, name, MEMORY_REQUESTS // 20)
    before = process.memory_info().rss
    loaded_ms(node.ingress, name, MEMORY_REQUESTS + CONNECTIONS)
    return float(process.memory_info().rss - before) / 1e6


@contextmanager
def wasmtime_serve(app: Path) -> Iterator[int]:
    """Serve `app` on loopback and yield the port."""
    port = free_port()
    command = ["wasmtime", "serve", "-Scli,config", "--addr", f"127.0.0.1:{port}", str(app)]
    with subprocess.Popen(command, stderr=subprocess.DEVNULL) as process:
        try:
            until(lambda: fetch_body("127.0.0.1", port), "wasmtime serves", timeout_s=COMPILE_S, pause_s=0.5)
            yield port
        finally:
            process.kill()


def compare(node: NodeProcess, name: str, app: Path) -> Iterator[Measurement]:
    """Measure one deployed app, alternating between the servers."""
    with ExitStack() as stack:
        ports = [node.ingress, *([stack.enter_context(wasmtime_serve(app))] if shutil.which("wasmtime") else [])]
        measures: tuple[tuple[str, Callable[[int, str], float], float], ...] = (
            (f"{name}, p50", p50_ms, 1.5),
            (f"{name}, time per request at {CONNECTIONS} connections", loaded_ms, 2.0),
        )
        for what, measure_one, goal in measures:
            rounds = [[measure_one(port, name) for port in ports] for _ in range(ROUNDS)]
            ours, *theirs = map(statistics.median, zip(*rounds, strict=True))
            limit = theirs[0] if theirs else None
            yield Measurement(bench="wasm", what=what, unit="ms", result=ours, limit=limit, limit_name=_PEER, goal=goal)
    wake = statistics.median(wake_ms(node, name) for _ in range(ROUNDS))
    yield Measurement(bench="wasm", what=f"{name}, wake", unit="ms", result=wake, goal=100, is_goal_of_ratio=False)


def deploy(node: NodeProcess, directory: Path, name: str, app: Path) -> None:
    """Deploy `app` as a service that can scale to zero."""
    shutil.copy(app, directory / f"{name}.wasm")
    file = directory / "service.toml"
    file.write_text(
        f'[[service]]\nname = "{name}"\nmodule = "{name}.wasm"\ndomain = "{domain_of(name)}"\n'
        'scale = { min = 0, max = 1 }\ndeploy.deadline = "10m"\n'
    )
    command = [sys.executable, "-m", "orca", "--node", f"http://127.0.0.1:{node.api}", "deploy", str(file)]
    subprocess.run(command, cwd=ROOT, check=True, capture_output=True, timeout=COMPILE_S)


def measure() -> list[Measurement]:
    """Build the apps and measure them, or return nothing if a prerequisite is missing."""
    if not ((ROOT / "tests" / "wasm_apps").is_dir() and shutil.which("npm") and shutil.which("hey")):
        print_progress("skipping real components, which need a checkout, npm and hey")
        return []
    command = [sys.executable, "-m", "tests.support.wasm_apps.build"]
    apps = subprocess.run(command, cwd=ROOT, check=True, stdout=subprocess.PIPE, text=True).stdout.splitlines()
    lines: list[Measurement] = []
    with tempfile.TemporaryDirectory() as directory, running_node(Path(directory), "--no-docker") as node:
        for name, app in zip(APPS, map(Path, apps), strict=True):
            print_progress(f"measuring the {name} component")
            deploy(node, Path(directory), name, app)
            lines += compare(node.fresh(30), name, app)
        print_progress(f"sending {MEMORY_REQUESTS} requests")
        what, grown = f"{APPS[-1]}, memory growth over {MEMORY_REQUESTS} requests", growth_mb(node, APPS[-1])
    return [*lines, Measurement(bench="wasm", what=what, unit="MB", result=grown, goal=5, is_goal_of_ratio=False)]
