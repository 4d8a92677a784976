"""Measure the memory and CPU use of an idle node: `python -m simulations.bench.idle_resource_usage`.

The node is measured empty, then with two WebAssembly and two container services. The baseline is a sleeping interpreter
that has imported a node's essential dependencies. Goals: at most 80 MB and 0.5% of a core.
"""

import hashlib
import subprocess
import sys
import time
from pathlib import Path
from typing import Final

from orca.model.ids import BlobDigest, ServiceName
from orca.model.spec.service import ContainerImage, PortSpec, PullPolicy, ServiceSpec, WasmModule, WorkloadSource
from simulations.bench.docker_sandbox import COMMAND, IMAGE, PORT, ROOT, EngineSocket, run_inside, until
from simulations.bench.node_process import NodeProcess, route_of, running_node
from simulations.bench.report import Measurement, print_progress, show

WATCH_S: Final = 20.0
SETTLE_S: Final = 5.0
RSS_GOAL_MB: Final = 80.0
CPU_GOAL_PERCENT: Final = 0.5
_BARE: Final = "import trio, h11, msgspec, lmdb; print(flush=True); trio.run(trio.sleep_forever)"
_HELLO: Final = ROOT / "orca" / "examples" / "hello" / "hello.wat"


def memory_mb(pid: int) -> tuple[float, float]:
    """Return the resident and proportional set sizes."""
    sizes: dict[str, float] = {}
    for line in Path(f"/proc/{pid}/smaps_rollup").read_text().splitlines():
        key, _, rest = line.partition(":")
        if key in {"Rss", "Pss"}:
            sizes[key] = int(rest.split()[0]) / 1024
    return sizes["Rss"], sizes["Pss"]


def cpu_s(pid: int) -> float:
    """Return the CPU time of a process, including threads that have exited."""
    # clock_getcpuclockid(3), which Python exposes only for threads; 2 selects the scheduler's nanosecond clock
    return time.clock_gettime((~pid << 3) | 2)


def _switches(pid: int) -> dict[str, int]:
    """Return each thread's voluntary context switches, roughly one per wake-up."""
    found: dict[str, int] = {}
    for task in Path(f"/proc/{pid}/task").iterdir():
        status = (task / "status").read_text()
        found[task.name] = int(status.partition("\nvoluntary_ctxt_switches:")[2].split()[0])
    return found


class Usage:
    """The resource usage of one process over `WATCH_S` seconds."""

    def __init__(self, pid: int) -> None:
        before_s, switches, started = cpu_s(pid), _switches(pid), time.monotonic()
        time.sleep(WATCH_S)
        passed_s = time.monotonic() - started
        self.cpu_percent = (cpu_s(pid) - before_s) / passed_s * 100
        self.wakes_per_s = sum(after - switches.get(task, 0) for task, after in _switches(pid).items()) / passed_s
        self.rss_mb, self.pss_mb = memory_mb(pid)

    def lines(self, what: str, limit: "Usage") -> list[Measurement]:
        """Return its rows of the results table."""
        print_progress(f"idle: {what}: {self.wakes_per_s:.1f} wake-ups per second")
        return [
            Measurement(
                bench="idle",
                what=f"{what}: {measure}",
                unit=unit,
                result=result,
                limit=bare,
                limit_name="(bare trio)",
                goal=goal,
                is_goal_of_ratio=False,
            )
            for measure, unit, result, bare, goal in (
                ("RSS", "MB", self.rss_mb, limit.rss_mb, RSS_GOAL_MB),
                ("PSS", "MB", self.pss_mb, limit.pss_mb, None),
                ("CPU", "%", self.cpu_percent, limit.cpu_percent, CPU_GOAL_PERCENT),
            )
        ]


def _bare() -> Usage:
    with subprocess.Popen([sys.executable, "-c", _BARE], stdout=subprocess.PIPE) as process:
        assert process.stdout is not None
        process.stdout.readline()
        time.sleep(1)
        try:
            return Usage(process.pid)
        finally:
            process.kill()


def _specs(node: NodeProcess) -> list[ServiceSpec]:
    """Build two WebAssembly and two container services."""
    content = _HELLO.read_bytes()
    module = BlobDigest("sha256:" + hashlib.sha256(content).hexdigest())
    node.call("PUT", f"/v1/blobs/{module}", content, "application/octet-stream")
    container = ContainerImage(image=IMAGE, pull=PullPolicy.NEVER, command=COMMAND)
    sources: tuple[WorkloadSource, ...] = (
        WasmModule(module=module),
        WasmModule(module=module),
        container,
        container,
    )
    return [
        ServiceSpec(
            name=ServiceName(f"idle{number}"),
            source=source,
            ports=(PortSpec(port=PORT),),
            routes=route_of(f"idle{number}"),
        )
        for number, source in enumerate(sources)
    ]


def measure(directory: Path, engine: EngineSocket) -> list[Measurement]:
    """Measure the baseline, an empty node, and the same node with four services."""
    bare = _bare()
    with running_node(directory, docker_url=f"unix://{directory / 'd.sock'}") as node:
        time.sleep(SETTLE_S)
        lines = Usage(node.pid).lines("empty node", bare)
        specs = _specs(node)
        node.deploy(*specs)
        for spec in specs:
            until(lambda name=spec.name: node.fetch(name), f"{spec.name} responds", pause_s=0.1)  # type: ignore[misc]
        time.sleep(SETTLE_S)
        lines += Usage(node.pid).lines("2 Wasm, 2 containers", bare)
        for spec in specs:
            node.call("DELETE", f"/v1/services/default/{spec.name}")
        until(lambda: not engine.call("GET", "/containers/json?all=1"), "all containers are gone", pause_s=0.1)
    return lines


def main() -> list[Measurement]:
    """Run the benchmark in a Docker sandbox."""
    return run_inside("simulations.bench.idle_resource_usage", measure)


if __name__ == "__main__":
    show(main())
