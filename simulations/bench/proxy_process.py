"""The Orca process of the proxy benchmark: the proxy in front of one upstream.

Usage: `python -m simulations.bench.proxy_process PORT [ROUTES] [CHAIN] [WORKERS]`. CHAIN is a file with a key and its
certificate. With WORKERS above 1, that many subprocesses serve. SIGUSR1 prints the p99 event loop delay.
"""

import random
import signal
import sys
import time
from pathlib import Path
from typing import Final

import trio

from node.proxy.ingress_startup import make_proxy
from node.proxy.routing.route_table import RoutedService, Target, build_route_table
from node.proxy.routing.sni_table import Chain, build_certificate_table
from node.proxy.transport.listening_sockets import open_listeners
from orca.config import NodeConfig, ProxySection
from orca.model.ids import AllocationId, ServiceId
from orca.model.spec.route_rules import RateSpec, RouteRules
from orca.model.spec.service import RouteSpec
from orca.model.units import Instant, WallMs

HOST: Final = "127.0.0.1"
DOMAIN: Final = "web.example"
RULES: Final = RouteRules(
    allow=("127.0.0.0/8", "10.0.0.0/8"),
    deny=("127.6.6.6",),
    rate=RateSpec(requests=1_000_000),
    security_headers=True,
    response_headers={"Server": "", "X-Served-By": "orca"},
)
"""Typical rules of a public service."""


class _Clock:
    """The host's clock."""

    def now(self) -> Instant:
        return Instant(time.monotonic())

    def wall(self) -> WallMs:
        return WallMs(int(time.time() * 1000))


def _services(port: int, routes: int) -> list[RoutedService]:
    """Build the service under test, plus filler services up to `routes` in total."""
    target = Target(allocation=AllocationId("web"), port=80, host=HOST, host_port=port)
    own = (RouteSpec(), RouteSpec(path="/guarded", rules=RULES))
    made = [RoutedService(service=ServiceId("default/web"), routes=own, main_port=80, targets=(target,))]
    for number in range(routes - 1):
        other = RouteSpec(domain=f"site-{number}.example", path=f"/path-{number}")
        name = ServiceId(f"default/other-{number}")
        made.append(RoutedService(service=name, routes=(other,), main_port=80, targets=(target,)))
    return made


async def _serve(upstream_port: int, routes: int, chain: bytes, workers: int) -> None:
    config = NodeConfig(proxy=ProxySection(workers=workers, connections_per_client=0))  # all load comes from one client
    proxy = make_proxy(config, Path(), _Clock(), random.Random(1))
    listeners, port = await open_listeners(HOST, 0)
    tls_listeners, tls_port = await open_listeners(HOST, 0)
    proxy.set_table(build_route_table(_services(upstream_port, routes), 1))
    shown = Chain(names=(DOMAIN, HOST), pem=chain)
    proxy.set_certificates(build_certificate_table([shown], shown))
    async with trio.open_nursery() as nursery:
        await nursery.start(proxy.serve, listeners, tls_listeners)
        async with await trio.open_tcp_stream(HOST, port) as client:
            await client.send_all(b"GET / HTTP/1.1\r\n\r\n")
            await client.receive_some()
        await proxy.wait_unrouted(AllocationId("nobody"))  # wait for all workers to start
        delays_ms: list[float] = []
        nursery.start_soon(_record_delays, delays_ms)
        with trio.open_signal_receiver(signal.SIGUSR1) as questions:
            print(port, tls_port, flush=True)
            async for _ in questions:
                print(sorted(delays_ms)[len(delays_ms) * 99 // 100] if delays_ms else 0, flush=True)
                delays_ms.clear()


async def _record_delays(delays_ms: list[float]) -> None:
    """Record how late a task wakes: the delay that a node's gossip and Raft would see."""
    while True:
        due = trio.current_time() + 0.02
        await trio.sleep_until(due)
        delays_ms.append((trio.current_time() - due) * 1000)


def main() -> None:
    """Serve until killed. Print the HTTP and TLS ports once ready."""
    routes = int(sys.argv[2]) if len(sys.argv) > 2 else 1
    chain = Path(sys.argv[3]).read_bytes() if len(sys.argv) > 3 else b""
    workers = int(sys.argv[4]) if len(sys.argv) > 4 else 1
    trio.run(_serve, int(sys.argv[1]), routes, chain, workers)


if __name__ == "__main__":
    main()
