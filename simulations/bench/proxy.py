"""The proxy beside nginx, HAProxy, Caddy and aiohttp: `python -m simulations.bench proxy`.

All of them with one worker, in front of the same nginx, asked by the same wrk in turns within one run. Every request
has another URL and twelve header fields, as browsers send them. The figure is what a request costs in processor time
(user and system) of the proxy's own process, which other work on the computer disturbs less than it does the rate.
Two quiet cores of an AMD EPYC under KVM, medians of three goes of two seconds; runs differ by a fifth:

    CPU us a request     nginx   HAProxy   Caddy   aiohttp    ours
    8 keep-alive            50        47     134       364      93
    64 keep-alive           44        44     161       381      80    at most 2 x nginx, half of Caddy: met, barely
    64 with rules           56        49     198       530      96    only ours has the rules
    1,000 keep-alive        74       118     462       990     109    in 49 MB (goal 60)
    16, close               90        89     198       561     214
    16, copy closes        152       138     372       945     258
    1 MB bodies           1780      1153    1031      2031     490    cheaper than nginx: met
    64 TLS keep-alive       83        72     263       819     147    1.2 x Caddy's rate: met
    16 TLS, close         5198      5000    1152      6415    6077    all but Caddy shake hands by OpenSSL
    1 MB TLS bodies       3224      2910    2534      2491    2236

With 64 connections p99 was 9.8 ms beside nginx's 4.5 (goal twice: missed). With 100 and 5,000 routes a request cost 87
and 89 us. The loop was late by 4 to 17 ms at p99, whatever the load (goal 20). A thousand idle WebSockets take 69 MB
(goal 60: missed; nginx 27, HAProxy 25, Caddy 103).

"With rules" is a service with address lists, a rate, security headers and one changed field. "Ours, two" are two
workers, with the processor time and the memory of the node and both; on two cores, which wrk and the upstream need as
well, they gain a sixth at 64 connections. All of this is for copies on the same node.

`ORCA_BENCH_LOAD=TLS` measures these alone, `ORCA_BENCH_ONLY=nginx` beside one yardstick. Yardsticks that are not
installed are left out: `apt-get install nginx wrk haproxy caddy`, `pip install aiohttp`.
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

from simulations.bench.proxy_end import HOST
from simulations.bench.proxy_subjects import (
    OURS,
    OURS_TWICE,
    OURS_WITH_ROUTES,
    Proxy,
    prepared_folder,
    running_proxy,
    running_upstream,
    yardsticks,
)
from simulations.bench.report import Line, say, show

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
    """One way of asking."""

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
    _Load(name="16, copy closes", connections=16, path="/closing"),
    _Load(name="1,000 keep-alive", connections=1000),
    _Load(name="1 MB bodies", connections=8, path="/big"),
    _Load(name="64 TLS keep-alive", connections=64, is_tls=True),
    _Load(name="16 TLS, close", connections=16, closes=True, is_tls=True),
    _Load(name="1 MB TLS bodies", connections=8, path="/big", is_tls=True),
)


MAIN: Final = LOADS[1]
GOALS: Final = {
    (MAIN.name, "nginx"): 2.0,
    (MAIN.name, "caddy"): 0.5,
    ("1 MB bodies", "nginx"): 1.0,
    ("64 TLS keep-alive", "caddy"): 0.83,
}
"""Of that yardstick's processor time."""


class _Result(msgspec.Struct, frozen=True, kw_only=True):
    """What one proxy did in one go."""

    requests: int
    rate: float
    cpu_s: float
    p99_ms: float
    rss_mb: float
    delay_ms: float

    @property
    def cpu_us(self) -> float:
        return self.cpu_s / max(1, self.requests) * 1e6


def _ask(load: _Load, folder: Path, name: str, proxy: Proxy) -> _Result:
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
            say(f"proxy: {load.name}: {name}: {line.strip()}")
    requests = re.search(r"([0-9]+) requests in", said)
    rate = re.search(r"Requests/sec: +([0-9.]+)", said)
    p99 = re.search(r"99% +([0-9.]+)(us|ms|s)", said)
    if requests is None or rate is None or p99 is None:
        raise SystemExit(f"wrk says something new: {said}")
    p99_ms = float(p99[1]) * {"us": 0.001, "ms": 1.0, "s": 1000.0}[p99[2]]
    rss_mb, delay_ms = proxy.rss_mb(), proxy.loop_delay_ms()
    return _Result(
        requests=int(requests[1]), rate=float(rate[1]), cpu_s=cpu_s, p99_ms=p99_ms, rss_mb=rss_mb, delay_ms=delay_ms
    )


def _lines(load: _Load, results: Mapping[str, list[_Result]]) -> Iterator[Line]:
    def median(name: str, field: str) -> float:
        return float(statistics.median(getattr(one, field) for one in results[name]))

    for name, found in results.items():
        say(
            f"proxy: {load.name:17} {name:18} {median(name, 'cpu_us'):8.1f} us/req {median(name, 'rate'):9.0f} req/s "
            f"p99 {median(name, 'p99_ms'):6.1f} ms  RSS {max(one.rss_mb for one in found):5.1f} MB"
        )

    def beside(what: str, unit: str, field: str, ours: str, theirs: str, goal: float | None) -> Line:
        result, limit = median(ours, field), median(theirs, field)
        what = f"{load.name}: {what}"
        return Line(
            bench="proxy", what=what, unit=unit, result=result, limit=limit, limit_name=f"({theirs})", goal=goal
        )

    for name in yardsticks():
        yield beside("CPU a request", "us", "cpu_us", OURS, name, GOALS.get((load.name, name)))
    yield beside("requests a second, two workers", "", "rate", OURS_TWICE, OURS, None)
    if "nginx" in results:
        yield beside("p99", "ms", "p99_ms", OURS, "nginx", 2.0 if load is MAIN else None)
    for name, routes in OURS_WITH_ROUTES.items() if load is MAIN else ():
        yield beside(f"CPU a request, {routes} routes", "us", "cpu_us", name, OURS, 1.1)
    yield _alone(f"{load.name}: delay of the loop, p99", "ms", median(OURS, "delay_ms"), 20)
    if load.connections == SOCKETS:
        yield _alone(f"{load.name}: resident", "MB", median(OURS, "rss_mb"), 60)


def _alone(what: str, unit: str, result: float, goal: float | None) -> Line:
    return Line(bench="proxy", what=what, unit=unit, result=result, goal=goal, is_goal_of_ratio=False)


def _idle_websockets(name: str, folder: Path) -> Line:
    """What a fresh proxy takes that holds `SOCKETS` of them; this process is both of their ends."""
    upgrade = b"Connection: Upgrade\r\nUpgrade: websocket\r\n"
    key = b"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n"
    accept = b"Sec-WebSocket-Accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=\r\n"  # the pair of RFC 6455 §1.3
    with ExitStack() as stack:
        listener = stack.enter_context(socket.create_server((HOST, 0)))
        listener.settimeout(10)
        proxy = stack.enter_context(running_proxy(name, folder, listener.getsockname()[1]))
        for _ in range(SOCKETS):
            client = stack.enter_context(socket.create_connection((HOST, proxy.port), 10))
            client.sendall(b"GET /socket HTTP/1.1\r\nHost: web.example\r\n%b%b\r\n" % (upgrade, key))
            copy = stack.enter_context(listener.accept()[0])
            copy.recv(4096)
            copy.sendall(b"HTTP/1.1 101 Switching Protocols\r\n%b%b\r\n" % (upgrade, accept))
            assert client.recv(4096).startswith(b"HTTP/1.1 101"), f"{name} does not pass the upgrade on"
        return _alone(f"1,000 idle WebSockets: resident, {name}", "MB", proxy.rss_mb(), 60 if name == OURS else None)


def main() -> list[Line]:
    """Every load against every proxy, in turns."""
    missing = [name for name in ("nginx", "wrk") if shutil.which(name) is None]
    if missing:
        say(f"proxy: left out, {' and '.join(missing)} not installed")
        return []
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    wanted = os.environ.get("ORCA_BENCH_LOAD", "")
    lines: list[Line] = []
    with prepared_folder() as folder, ExitStack() as stack:
        if wanted in "idle WebSockets":
            lines += [_idle_websockets(name, folder) for name in (*yardsticks(), OURS) if name != "aiohttp"]
        upstream = stack.enter_context(running_upstream(folder))
        every = (*yardsticks(), OURS, OURS_TWICE, *OURS_WITH_ROUTES)
        proxies = {name: stack.enter_context(running_proxy(name, folder, upstream)) for name in every}
        for load in (one for one in LOADS if wanted in one.name):
            results = {name: list[_Result]() for name in every if load is MAIN or name not in OURS_WITH_ROUTES}
            for _ in range(ROUNDS):
                for name, found in results.items():
                    found.append(_ask(load, folder, name, proxies[name]))
            lines += _lines(load, results)
    return lines


if __name__ == "__main__":
    show(main())
