"""Compare Orca's Raft with etcd and PySyncObj: `python -m simulations.bench.consensus`.

Each runs three voters on this host and the same disk. Orca and etcd sync every write, and a separate process loads them
over one connection to the leader with 1, 64 and 1,000 puts in flight. PySyncObj generates load inside its leader and
does not sync. The systems alternate so that background load affects all of them; results are medians of three rounds.
Goals, against etcd with grpcio: twice its throughput, and at most 1.2 times its latency with one put in flight.

For Orca only, it also measures an idle leader's CPU (goal 0.5% of a core), its memory after 100,000 commands (60 MB),
and the time a follower needs to catch up on them (10 s).
"""

import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from functools import partial
from importlib.util import find_spec
from itertools import product
from pathlib import Path
from typing import Any, Final, Protocol, TypeVar

import msgspec

from simulations.bench.consensus_load_generator import Load, median_load
from simulations.bench.docker_sandbox import ROOT, until
from simulations.bench.idle_resource_usage import Usage
from simulations.bench.node_process import free_port
from simulations.bench.report import Measurement, print_progress, show
from simulations.bench.stub_certificate_authority import AUTHORITY, CLUSTER, Authority

IN_FLIGHT: Final = (1, 64, 1_000)
SIZES: Final = (100, 1_024)
VOTERS: Final = 3
LOAD_S: Final = 2.0
ROUNDS: Final = 3
COMMANDS: Final = 100_000
KEPT: Final = 5_000
CATCH_UP_S: Final = 10.0
RSS_MB: Final = 60.0
IDLE_PERCENT: Final = 0.5
SYNCS: Final = 200
_SETTLE_S: Final = 30.0
_GOALS: Final = {1: 1.2, 64: 0.5, 1_000: 0.5}
_PEERS: Final[dict[str, tuple[str, dict[int, float]]]] = {
    "grpc": ("etcd from Python", _GOALS),
    "etcd": ("etcd, bare client", {}),
    "pysyncobj": ("PySyncObj, not synced", {}),
}
"""The table label of each baseline, and the goals relative to it."""


class Group(Protocol):
    """A Raft group of three voters."""

    def stop(self) -> None:
        """Stop all voters."""
        ...


G = TypeVar("G", bound=Group)


MEMBER: Final = "simulations.bench.consensus_member"


class Worker:
    """A subprocess that reads commands from standard input."""

    def __init__(self, words: Sequence[str]) -> None:
        self.words = words
        self._process = subprocess.Popen(
            [sys.executable, "-m", *words], cwd=ROOT, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        )
        self.pid = self._process.pid

    def read_response(self) -> dict[str, Any]:
        """Read its next line of JSON."""
        assert self._process.stdout is not None
        line = self._process.stdout.readline()
        if not line:
            raise RuntimeError(f"{' '.join(self.words[:2])} exited unexpectedly with code {self._process.wait()}")
        try:
            return msgspec.json.decode(line, type=dict[str, Any])
        except msgspec.MsgspecError as error:
            raise RuntimeError(f"invalid output from {' '.join(self.words[:2])}: {line!r}") from error

    def request(self, *words: object) -> dict[str, Any]:
        """Send a command and return the response."""
        assert self._process.stdin is not None
        self._process.stdin.write(" ".join(map(str, words)) + "\n")
        self._process.stdin.flush()
        return self.read_response()

    def kill(self) -> None:
        """Kill the process with SIGKILL."""
        self._process.send_signal(signal.SIGKILL)
        self._process.wait()


class Orca:
    """Three Orca voters."""

    def __init__(self, folder: Path, *, kept: int = KEPT) -> None:
        self._ports = {f"n{number}": free_port() for number in range(1, VOTERS + 1)}
        self._client_ports = {name: free_port() for name in self._ports}
        self._folder = folder
        self._kept = kept
        Authority(folder / AUTHORITY, CLUSTER)  # create the CA before the members race to do it
        self.workers: dict[str, Worker] = {}
        for name in self._ports:
            self.start(name)
        self.leader = ""
        until(self._has_leader, "a leader is elected", pause_s=0.1, timeout_s=_SETTLE_S)
        self.workers[self.leader].request("prepare")

    def start(self, name: str) -> Worker:
        """Start a member and wait until it listens."""
        peers = [f"{peer}={port}" for peer, port in self._ports.items()]
        words = (MEMBER, name, self._folder / name, self._client_ports[name], self._kept, *peers)
        worker = self.workers[name] = Worker(tuple(map(str, words)))
        worker.read_response()
        return worker

    def _has_leader(self) -> bool:
        leaders = [name for name, worker in self.workers.items() if worker.request("state")["leads"]]
        self.leader = leaders[0] if leaders else ""
        return len(leaders) == 1

    def load(self, in_flight: int, size: int) -> Load:
        """Send puts to the leader."""
        return _load("orca", self._client_ports[self.leader], in_flight, size)

    def stop(self) -> None:
        """Kill all voters."""
        for worker in self.workers.values():
            worker.kill()


class Etcd:
    """Three etcd servers with default settings."""

    def __init__(self, folder: Path) -> None:
        clients = [free_port() for _ in range(VOTERS)]
        peers = [free_port() for _ in range(VOTERS)]
        cluster = ",".join(f"e{number}=http://127.0.0.1:{port}" for number, port in enumerate(peers))
        self._processes = []
        for number in range(VOTERS):
            own, peer = (f"http://127.0.0.1:{ports[number]}" for ports in (clients, peers))
            command = [
                "etcd", "--name", f"e{number}", "--data-dir", str(folder / f"e{number}"), "--log-level", "error",
                "--listen-client-urls", own, "--advertise-client-urls", own, "--listen-peer-urls", peer,
                "--initial-advertise-peer-urls", peer, "--initial-cluster", cluster,
            ]  # fmt: skip
            environment = {**os.environ, "ETCD_UNSUPPORTED_ARCH": os.uname().machine}
            self._processes.append(
                subprocess.Popen(command, env=environment, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
            )
        self._leader = 0

        def is_led() -> bool:
            leaders = [port for port in clients if "\netcd_server_is_leader 1" in _metrics(port)]
            self._leader = leaders[0] if leaders else 0
            return bool(leaders)

        until(is_led, "etcd has a leader", pause_s=0.2, timeout_s=_SETTLE_S)

    def load(self, in_flight: int, size: int, client: str) -> Load:
        """Send puts to the leader with the given client."""
        return _load(client, self._leader, in_flight, size)

    def stop(self) -> None:
        """Kill all servers."""
        for process in self._processes:
            process.kill()
            process.wait()


class PySyncObj:
    """Three PySyncObj members with journals."""

    def __init__(self, folder: Path) -> None:
        names = [f"127.0.0.1:{free_port()}" for _ in range(VOTERS)]
        self._workers = [
            Worker(
                (
                    "simulations.bench.pysyncobj_member", own, *(name for name in names if name != own),
                    str(folder / f"journal{number}"),
                )
            )
            for number, own in enumerate(names)
        ]  # fmt: skip
        self._leader = self._workers[0]

        def is_led() -> bool:
            leaders = [worker for worker in self._workers if worker.request("state")["leads"]]
            self._leader = leaders[0] if leaders else self._leader
            return bool(leaders)

        until(is_led, "PySyncObj has a leader", pause_s=0.2, timeout_s=_SETTLE_S)

    def load(self, in_flight: int, size: int) -> Load:
        """Generate puts inside the leader."""
        return msgspec.convert(self._leader.request(in_flight, size, LOAD_S), Load)

    def stop(self) -> None:
        """Kill all members."""
        for worker in self._workers:
            worker.kill()


def _missing() -> dict[str, str]:
    """Return the unavailable baselines, each with the reason."""
    missing: dict[str, str] = {}
    if shutil.which("etcd") is None:
        missing |= dict.fromkeys(("etcd", "grpc"), "etcd is not installed (Debian: etcd-server)")
    elif find_spec("grpc") is None:
        missing["grpc"] = "grpcio is not installed (install the `bench` extra)"
    if find_spec("pysyncobj") is None:
        missing["pysyncobj"] = "PySyncObj is not installed (install the `bench` extra)"
    return missing


def _metrics(port: int) -> str:
    try:
        with urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics", timeout=2) as reply:
            content: bytes = reply.read()
            return content.decode()
    except OSError:
        return ""


def _load(kind: str, port: int, in_flight: int, size: int) -> Load:
    words = ("simulations.bench.consensus_load_generator", kind, port, in_flight, size, LOAD_S)
    done = subprocess.run(
        [sys.executable, "-m", *map(str, words)], cwd=ROOT, capture_output=True, text=True, check=False
    )
    if done.returncode:
        raise RuntimeError(f"load generator for {kind} failed: {done.stderr.strip()}")
    return msgspec.json.decode(done.stdout, type=Load)


@contextmanager
def _folder() -> Iterator[Path]:
    folder = Path(tempfile.mkdtemp(prefix="orca-bench-"))
    try:
        yield folder
    finally:
        shutil.rmtree(folder, ignore_errors=True)


def _sync_ms(folder: Path) -> float:
    """Return the median time of one small synced write on this disk."""
    times = []
    with (folder / "sync").open("wb", buffering=0) as file:
        for _ in range(SYNCS):
            began = time.perf_counter()
            file.write(bytes(4096))
            os.fdatasync(file.fileno())
            times.append(time.perf_counter() - began)
    return sorted(times)[SYNCS // 2] * 1000


def _loads(folder: Path, groups: ExitStack) -> dict[str, Callable[[int, int], Load]]:
    """Start every available system and return its load function. They run until `groups` is closed."""

    def begin(group: G) -> G:
        groups.callback(group.stop)
        return group

    loads: dict[str, Callable[[int, int], Load]] = {"orca": begin(Orca(folder)).load}
    missing = _missing()
    for kind, reason in missing.items():
        print_progress(f"skipping {kind}: {reason}")
    if "etcd" not in missing:
        etcd = begin(Etcd(folder))
        loads |= {kind: partial(etcd.load, client=kind) for kind in ("grpc", "etcd") if kind not in missing}
    if "pysyncobj" not in missing:
        loads["pysyncobj"] = begin(PySyncObj(folder)).load
    return loads


def measure_loads() -> list[Measurement]:
    """Measure throughput and latency, alternating between systems so that background load affects all of them."""
    found: dict[tuple[str, int, int], Load] = {}
    with _folder() as folder, ExitStack() as groups:
        loads = _loads(folder, groups)
        for size, in_flight in product(SIZES, IN_FLIGHT):
            rounds = [{kind: load(in_flight, size) for kind, load in loads.items()} for _ in range(ROUNDS)]
            for kind in loads:
                load = found[kind, size, in_flight] = median_load([one[kind] for one in rounds])
                print_progress(
                    f"  {kind}: {size} B, {in_flight} in flight: {load.rate:,.0f}/s, "
                    f"p50 {load.p50_s * 1000:.2f} ms, p99 {load.p99_s * 1000:.2f} ms, {load.failed} failed"
                )
    return [line for size in SIZES for in_flight in IN_FLIGHT for line in _lines(found, size, in_flight)]


def _lines(found: dict[tuple[str, int, int], Load], size: int, in_flight: int) -> Iterator[Measurement]:
    """Report time per put, so that lower is better in every row."""
    ours = found["orca", size, in_flight]
    for kind, (name, goals) in _PEERS.items():
        theirs = found.get((kind, size, in_flight))
        if theirs is None:
            continue
        if in_flight == 1:
            what, unit, result, limit = "p50", "ms", ours.p50_s * 1000, theirs.p50_s * 1000
        else:
            what, unit, result, limit = f"time per put ({ours.rate:,.0f}/s)", "us", 1e6 / ours.rate, 1e6 / theirs.rate
        yield Measurement(
            bench="consensus",
            what=f"{what}, {size} B, {in_flight} in flight",
            unit=unit,
            result=result,
            limit=limit,
            limit_name=name,
            goal=goals.get(in_flight),
        )


def _rss_mb(pid: int) -> float:
    text = Path(f"/proc/{pid}/status").read_text()
    return int(text.partition("VmRSS:")[2].split()[0]) / 1024


def measure_memory_and_catching_up(kept: int, what: str) -> list[Measurement]:
    """Kill a follower, commit `COMMANDS` commands, then restart it and time its catch-up."""
    with _folder() as folder:
        group = Orca(folder, kept=kept)
        try:
            leader = group.workers[group.leader]
            lines = []
            if kept == KEPT:
                usage = Usage(leader.pid)
                lines.append(
                    Measurement(bench="consensus", what="idle leader", unit="% CPU", result=usage.cpu_percent,
                         goal=IDLE_PERCENT, is_goal_of_ratio=False)
                )  # fmt: skip
            behind = next(name for name in group.workers if name != group.leader)
            group.workers[behind].kill()
            applied = leader.request("fill", COMMANDS, 100)["applied"]
            if kept == KEPT:
                lines.append(
                    Measurement(bench="consensus", what=f"leader memory after {COMMANDS:,} commands", unit="MB",
                         result=_rss_mb(leader.pid), goal=RSS_MB, is_goal_of_ratio=False)
                )  # fmt: skip
            began = time.monotonic()
            worker = group.start(behind)
            worker.request("wait", applied)
            took_s = time.monotonic() - began
            name = f"catch-up of {COMMANDS:,} commands, including startup: {what}"
            lines.append(
                Measurement(
                    bench="consensus", what=name, unit="s", result=took_s, goal=CATCH_UP_S, is_goal_of_ratio=False
                )
            )
            return lines
        finally:
            group.stop()


def main() -> list[Measurement]:
    """Measure the disk's sync time, then everything else."""
    with _folder() as folder:
        sync = Measurement(bench="consensus", what="synced write on this disk", unit="ms", result=_sync_ms(folder))
    return [
        sync,
        *measure_loads(),
        *measure_memory_and_catching_up(KEPT, "snapshot and log"),
        *measure_memory_and_catching_up(2 * COMMANDS, "log only"),
    ]


if __name__ == "__main__":
    show(main())
