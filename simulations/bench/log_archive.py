"""Measure the log archive: `python -m simulations.bench logs`.

A node searches 1 GB of access logs through its API; the baseline is `zstdgrep` on the same text. A container then
writes 1,000 lines a second; the baseline is the engine's cost of streaming them, as for `docker logs -f`. Last, a
container writes as fast as it can. Goals: a search in at most 5 s, and at most 5% of a core at 1,000 lines a second.
"""

import random
import subprocess
import time
import urllib.parse
import urllib.request
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Final

import psutil

from node.runtime.log_files import Lines
from node.workloads.log_archive.blocks import Batch, Cursor, pack
from node.workloads.log_archive.segments import Origin
from node.workloads.log_archive.store import LogStore
from orca.config import NodeConfig
from orca.model.ids import AllocationId, ServiceId, ServiceName, SpecRevision
from orca.model.spec.service import ContainerImage, PullPolicy, RuntimeKind, ServiceSpec
from simulations.bench.docker_sandbox import IMAGE, EngineSocket, run_inside, until
from simulations.bench.node_process import NodeProcess, running_node
from simulations.bench.report import Measurement, print_progress, show

TEXT_BYTES: Final = 10**9
BLOCK_LINES: Final = 1_000
WINDOW_S: Final = 10.0
NEEDLE: Final = 'panic: order 4711 failed "POST /pay" 503 after a Timeout'
PATTERNS: Final = ("order 4711", "panic|fatal|refused", '" 5[0-9]{2} ')
_LINE: Final = '10.0.{}.7 - - "GET /api/orders/{} HTTP/1.1" 200 {} request_id={} "Mozilla/5.0 (X11; Linux x86_64)"'
_SHELL_LINE: Final = _LINE.replace('"', '\\"').format("$i", "$RANDOM", "$RANDOM", "$RANDOM$RANDOM$RANDOM")
STEADY: Final = (
    f'while :; do sleep 0.1 & i=0; while [ $i -lt 102 ]; do echo "{_SHELL_LINE}"; i=$((i+1)); done; wait; done'
)
FLOOD: Final = f'i=0; while :; do echo "{_SHELL_LINE}"; done'
_result: Final = partial(Measurement, bench="logs", is_goal_of_ratio=False)


def _fill(directory: Path) -> int:
    """Write the same lines to the node's archive and to `all.zst`. Return the number of needles."""
    rng, now_ms = random.Random(1), int(time.time() * 1000)
    bits = rng.getrandbits
    pool = [_LINE.format(bits(8), bits(20), bits(13), f"{bits(64):x}") for _ in range(200 * BLOCK_LINES)]
    pool[0] = NEEDLE  # the pool is larger than the window of either compressor
    store = LogStore(directory / "node" / "log-archive", NodeConfig().logs, lambda: now_ms)
    store.load(is_new_node=True)
    size = number = needles = 0
    with subprocess.Popen(["zstd", "-qo", directory / "all.zst"], stdin=subprocess.PIPE) as zstd:
        assert zstd.stdin is not None
        while size < TEXT_BYTES:
            start, at_ms = number * BLOCK_LINES % len(pool), now_ms - 86_400_000 + number * BLOCK_LINES
            lines = Lines(
                list(range(at_ms, at_ms + BLOCK_LINES)), bytes(BLOCK_LINES), pool[start : start + BLOCK_LINES]
            )
            replica = AllocationId(f"replica{number // 1000}-{number % 3}")
            origin = Origin(ServiceId("default/web"), replica, number % 3, SpecRevision(1), RuntimeKind.DOCKER)
            store.append(origin, pack(Batch(Cursor(is_closed=True), lines), {}, now_ms))
            size += zstd.stdin.write("\n".join([*lines.texts, ""]).encode())
            number, needles = number + 1, needles + (start == 0)
    store.sweep()
    return needles


def _get(node: NodeProcess, path: str) -> str:
    with urllib.request.urlopen(f"http://127.0.0.1:{node.api}{path}", timeout=120) as reply:
        return str(reply.read().decode())


def _cpu_s(pid: int) -> float:
    return sum(psutil.Process(pid).cpu_times()[:2])


def _seconds(work: Callable[[], object]) -> float:
    began = time.perf_counter()
    work()
    return time.perf_counter() - began


def _slowest_ms(node: NodeProcess, work: Callable[[], object]) -> float:
    """Return the slowest of the API responses during `work`."""
    worst = 0.0
    with ThreadPoolExecutor() as pool:
        running = pool.submit(work)
        while not running.done():
            worst = max(worst, _seconds(lambda: node.call("GET", "/healthz")))
            time.sleep(0.05)
        running.result()
    return worst * 1000


def _searches(directory: Path, node: NodeProcess, needles: int) -> list[Measurement]:
    def orca(pattern: str) -> None:
        assert _get(node, f"/v1/logs?grep={urllib.parse.quote(pattern)}").count("order 4711") == needles

    def peer(pattern: str) -> None:
        assert subprocess.check_output(["zstdgrep", "-E", pattern, directory / "all.zst"]).count(b"\n") == needles

    found = []
    for pattern in PATTERNS:
        before = _cpu_s(node.pid)
        took_s = _seconds(partial(orca, pattern))
        cpu_s, peer_s = _cpu_s(node.pid) - before, _seconds(partial(peer, pattern))
        what = f"search 1 GB for {pattern}"
        found.append(_result(what=what, unit="s", result=took_s, limit=peer_s, limit_name="(zstdgrep)", goal=5))
        found.append(_result(what="its CPU time", unit="s", result=cpu_s))
    slowest_ms = _slowest_ms(node, partial(orca, PATTERNS[0]))
    own = sum(one.stat().st_size for one in (directory / "node" / "log-archive").iterdir())
    zstd = (directory / "all.zst").stat().st_size
    return [
        *found,
        _result(what="slowest API response during a search", unit="ms", result=slowest_ms),
        _result(what="1 GB on disk", unit="MB", result=own / 1e6, limit=zstd / 1e6, limit_name="(zstd, no times)"),
    ]


def _lines(node: NodeProcess, end: str) -> float:
    return float(_get(node, "/metrics").partition(f'orca_log_lines_total{{end="{end}"}}')[2].split()[0])


def _start(node: NodeProcess, command: str, end: str) -> None:
    image = ContainerImage(image=IMAGE, pull=PullPolicy.NEVER, command=("/bin/sh", "-c", command))
    node.deploy(ServiceSpec(name=ServiceName("writer"), source=image))
    until(lambda: node.ready("writer") and _lines(node, end), f"lines are {end}", pause_s=0.5)


def _shares(*pids: int) -> list[float]:
    """Return the percentage of a core that each process uses."""
    before = [_cpu_s(pid) for pid in pids]
    time.sleep(WINDOW_S)
    return [(_cpu_s(pid) - was) / WINDOW_S * 100 for pid, was in zip(pids, before, strict=True)]


def _steady(node: NodeProcess, engine: EngineSocket, url: str) -> list[Measurement]:
    (dockerd,) = (one.pid for one in psutil.Process().children(recursive=True) if one.name() == "dockerd")
    _start(node, STEADY, "stored")
    before = _lines(node, "stored")
    own, engine_alone = _shares(node.pid, dockerd)
    rate = (_lines(node, "stored") - before) / WINDOW_S
    (container,) = engine.call("GET", "/containers/json")
    with subprocess.Popen(["docker", "-H", url, "logs", "-fn0", container["Id"]], stdout=subprocess.DEVNULL) as peer:
        limit = sum(_shares(peer.pid, dockerd)) - engine_alone
        peer.kill()
    node.remove("writer")
    what = f"whole daemon at {rate:,.0f} lines/s"
    return [_result(what=what, unit="% CPU", result=own, limit=limit, limit_name="(docker logs -f)", goal=5)]


def _flood(node: NodeProcess) -> list[Measurement]:
    _start(node, FLOOD, "dropped")
    before, shares = _lines(node, "dropped"), list[float]()
    slowest_ms = _slowest_ms(node, lambda: shares.extend(_shares(node.pid)))
    rate = (_lines(node, "dropped") - before) / WINDOW_S
    node.remove("writer")
    return [
        _result(what=f"whole daemon while it drops {rate:,.0f} lines/s", unit="% CPU", result=shares[0]),
        _result(what="slowest API response during the flood", unit="ms", result=slowest_ms),
    ]


def measure(directory: Path, engine: EngineSocket) -> list[Measurement]:
    """Measure searching, archiving and a flood."""
    url = f"unix://{directory / 'd.sock'}"
    with running_node(directory, docker_url=url):
        print_progress("logs: writing 1 GB")
    needles = _fill(directory)
    with running_node(directory, docker_url=url) as node:
        return [*_searches(directory, node, needles), *_steady(node, engine, url), *_flood(node)]


def main() -> list[Measurement]:
    """Run the benchmark in a Docker sandbox."""
    return run_inside("simulations.bench.log_archive", measure)


if __name__ == "__main__":
    show(main())
