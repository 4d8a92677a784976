"""Compare the proxy with nginx, HAProxy, Caddy and aiohttp: `python -m simulations.bench proxy`.

Each runs one worker in front of the same local nginx, and wrk loads them in alternation. Every request has a different
URL and twelve browser-like headers. The metric is the proxy's CPU time (user and system) per request, which is less
sensitive to background load than the request rate is.

"With rules" is a service with address lists, a rate limit, security headers and one rewritten header; only Orca applies
them. The two-worker variant counts the CPU and memory of the node and both workers. All replicas are local.

Goals: at 64 connections, at most 1.7 times nginx's CPU time, twice its p99 latency and half of Caddy's CPU time; 1 MB
bodies cheaper than nginx; 1.2 times Caddy's TLS rate, and 1.5 times its CPU time for a new TLS connection; p99 event
loop delay within 20 ms; 60 MB for 1,000 connections.

`ORCA_BENCH_LOAD=TLS` selects loads by name and `ORCA_BENCH_ONLY=nginx` selects a baseline. Missing baselines are
skipped; install them with `apt-get install nginx wrk haproxy caddy` and `pip install aiohttp`.
"""

import os
import re
import resource
import shutil
import socket
import statistics
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import ExitStack
from pathlib import Path
from typing import Final

import msgspec

from simulations.bench.proxy_launchers import (
    OURS,
    OURS_TWO_WORKERS,
    OURS_WITH_ROUTES,
    Proxy,
    baselines,
    prepared_folder,
    running_proxy,
    running_upstream,
)
from simulations.bench.proxy_process import HOST
from simulations.bench.report import Measurement, print_progress, show

ROUNDS: Final = int(os.environ.get("ORCA_BENCH_ROUNDS", "3"))
SECONDS: Final = int(os.environ.get("ORCA_BENCH_SECONDS", "3"))
SOCKETS: Final = 1000

_WRK: Final = """
local count = 0
wrk.headers["Host"] = "web.example"
wrk.headers["User-Agent"] = "Mozilla/5.0 (X11; Linux x86_64; rv:128.0) Gecko/20100101 Firefox/128.0"
wrk.headers["Accept"] = "text/html,application/xhtml+xml,application/xml;q=0.9,*/*;q=0.8"
wrk.headers["Accept-Language"] = "en-US,en;q=0.5"
wrk.headers["Accept-Encoding"] = "gzip, deflate, br"
wrk.headers["Referer"] = "https://web.example/start"
wrk.headers["Cookie"] = "session=4f2a9c1e8b7d; theme=dark; visits=17"
wrk.headers["Cache-Control"] = "no-cache"
wrk.headers["Sec-Fetch-Dest"] = "document"
wrk.headers["Sec-Fetch-Mode"] = "navigate"
wrk.headers["Sec-Fetch-Site"] = "same-origin"
wrk.headers["X-Trace"] = "0af7651916cd43dd8448eb211c80319c"
%s
request = function()
  count = count + 1
  return wrk.format("GET", "%s/item-" .. count .. "?page=" .. (count %% 97))
end
"""


class _Load(msgspec.Struct, frozen=True, kw_only=True):
    """One load pattern."""

    name: str
    connections: int
    path: str = "/small"
    closes: bool = False
    is_tls: bool = False


LOADS: Final = (
    _Load(name="8 keep-alive", connections=8),
    _Load(name="64 keep-alive", connections=64),
    _Load(name="64 with rules", connections=64, path="/guarded"),
    _Load(name="16, close", connections=16, closes=True),
    _Load(name="16, replica closes", connections=16, path="/closing"),
    _Load(name="1,000 keep-alive", connections=1000),
    _Load(name="1 MB bodies", connections=8, path="/big"),
    _Load(name="64 TLS keep-alive", connections=64, is_tls=True),
    _Load(name="16 TLS, close", connections=16, closes=True, is_tls=True),
    _Load(name="1 MB TLS bodies", connections=8, path="/big", is_tls=True),
)


MAIN: Final = LOADS[1]
GOALS: Final = {
    (MAIN.name, "nginx"): 1.7,
    (MAIN.name, "caddy"): 0.5,
    ("1 MB bodies", "nginx"): 1.0,
    ("64 TLS keep-alive", "caddy"): 0.83,
    ("16 TLS, close", "caddy"): 1.5,
}
"""Goals as a ratio to the baseline's CPU time."""


class _Result(msgspec.Struct, frozen=True, kw_only=True):
    """The result of one proxy in one round."""

    requests: int
    rate: float
    cpu_s: float
    p99_ms: float
    rss_mb: float
    delay_ms: float

    @property
    def cpu_us(self) -> float:
        return self.cpu_s / max(1, self.requests) * 1e6


def _run_wrk(load: _Load, folder: Path, name: str, proxy: Proxy) -> _Result:
    script = folder / "load.lua"
    extra = 'wrk.headers["Connection"] = "close"' if load.closes else ""
    script.write_text(_WRK % (extra, load.path))
    proxy.loop_delay_ms()
    before = proxy.cpu_s()
    said = subprocess.run(
        [
            "wrk",
            "-t1",
            f"-c{load.connections}",
            f"-d{SECONDS}s",
            "--latency",
            "-s",
            str(script),
            f"https://{HOST}:{proxy.tls_port}" if load.is_tls else f"http://{HOST}:{proxy.port}",
        ],
        check=True,
        capture_output=True,
        text=True,
    ).stdout
    cpu_s = proxy.cpu_s() - before
    for line in said.splitlines():
        if "Socket errors" in line or "Non-2xx" in line:
            print_progress(f"proxy: {load.name}: {name}: {line.strip()}")
    requests = re.search(r"([0-9]+) requests in", said)
    rate = re.search(r"Requests/sec: +([0-9.]+)", said)
    p99 = re.search(r"99% +([0-9.]+)(us|ms|s)", said)
    if requests is None or rate is None or p99 is None:
        raise SystemExit(f"cannot parse the output of wrk: {said}")
    p99_ms = float(p99[1]) * {"us": 0.001, "ms": 1.0, "s": 1000.0}[p99[2]]
    rss_mb, delay_ms = proxy.rss_mb(), proxy.loop_delay_ms()
    return _Result(
        requests=int(requests[1]), rate=float(rate[1]), cpu_s=cpu_s, p99_ms=p99_ms, rss_mb=rss_mb, delay_ms=delay_ms
    )


def _lines(load: _Load, results: Mapping[str, list[_Result]]) -> Iterator[Measurement]:
    def median(name: str, field: str) -> float:
        return float(statistics.median(getattr(one, field) for one in results[name]))

    for name, found in results.items():
        print_progress(
            f"proxy: {load.name:17} {name:18} {median(name, 'cpu_us'):8.1f} us/req {median(name, 'rate'):9.0f} req/s "
            f"p99 {median(name, 'p99_ms'):6.1f} ms  RSS {max(one.rss_mb for one in found):5.1f} MB"
        )

    def beside(what: str, unit: str, field: str, ours: str, theirs: str, goal: float | None) -> Measurement:
        result, limit = median(ours, field), median(theirs, field)
        what = f"{load.name}: {what}"
        return Measurement(
            bench="proxy", what=what, unit=unit, result=result, limit=limit, limit_name=f"({theirs})", goal=goal
        )

    for name in baselines():
        yield beside("CPU per request", "us", "cpu_us", OURS, name, GOALS.get((load.name, name)))
    yield beside("requests per second, two workers", "", "rate", OURS_TWO_WORKERS, OURS, None)
    if "nginx" in results:
        yield beside("p99", "ms", "p99_ms", OURS, "nginx", 2.0 if load is MAIN else None)
    for name, routes in OURS_WITH_ROUTES.items() if load is MAIN else ():
        yield beside(f"CPU per request, {routes} routes", "us", "cpu_us", name, OURS, 1.1)
    yield _absolute_result(f"{load.name}: event loop delay, p99", "ms", median(OURS, "delay_ms"), 20)
    if load.connections == SOCKETS:
        yield _absolute_result(f"{load.name}: RSS", "MB", median(OURS, "rss_mb"), 60)


def _absolute_result(what: str, unit: str, result: float, goal: float | None) -> Measurement:
    return Measurement(bench="proxy", what=what, unit=unit, result=result, goal=goal, is_goal_of_ratio=False)


def _idle_websockets(name: str, folder: Path) -> Measurement:
    """Measure the memory of a new proxy that holds `SOCKETS` idle WebSockets. This process is both ends of each."""
    upgrade = b"Connection: Upgrade\r\nUpgrade: websocket\r\n"
    key = b"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n"
    accept = b"Sec-WebSocket-Accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=\r\n"  # the example key pair from RFC 6455 §1.3
    with ExitStack() as stack:
        listener = stack.enter_context(socket.create_server((HOST, 0)))
        listener.settimeout(10)
        proxy = stack.enter_context(running_proxy(name, folder, listener.getsockname()[1]))
        for _ in range(SOCKETS):
            client = stack.enter_context(socket.create_connection((HOST, proxy.port), 10))
            client.sendall(b"GET /socket HTTP/1.1\r\nHost: web.example\r\n%b%b\r\n" % (upgrade, key))
            replica = stack.enter_context(listener.accept()[0])
            replica.recv(4096)
            replica.sendall(b"HTTP/1.1 101 Switching Protocols\r\n%b%b\r\n" % (upgrade, accept))
            assert client.recv(4096).startswith(b"HTTP/1.1 101"), f"{name} did not forward the upgrade"
        return _absolute_result(
            f"1,000 idle WebSockets: RSS, {name}", "MB", proxy.rss_mb(), 60 if name == OURS else None
        )


def main() -> list[Measurement]:
    """Run every load against every proxy, in alternation."""
    missing = [name for name in ("nginx", "wrk") if shutil.which(name) is None]
    if missing:
        print_progress(f"proxy: skipped: {' and '.join(missing)} not installed")
        return []
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    wanted = os.environ.get("ORCA_BENCH_LOAD", "")
    lines: list[Measurement] = []
    with prepared_folder() as folder, ExitStack() as stack:
        if wanted in "idle WebSockets":
            lines += [_idle_websockets(name, folder) for name in (*baselines(), OURS) if name != "aiohttp"]
        upstream = stack.enter_context(running_upstream(folder))
        every = (*baselines(), OURS, OURS_TWO_WORKERS, *OURS_WITH_ROUTES)
        proxies = {name: stack.enter_context(running_proxy(name, folder, upstream)) for name in every}
        for load in (one for one in LOADS if wanted in one.name):
            results = {name: list[_Result]() for name in every if load is MAIN or name not in OURS_WITH_ROUTES}
            for _ in range(ROUNDS):
                for name, found in results.items():
                    found.append(_run_wrk(load, folder, name, proxies[name]))
            lines += _lines(load, results)
    return lines


if __name__ == "__main__":
    show(main())
