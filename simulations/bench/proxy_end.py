"""One process of the proxy bench: our proxy in front of one upstream.

`python -m simulations.bench.proxy_end PORT [ROUTES] [CHAIN] [WORKERS]`, where CHAIN is a file with a key and its
certificate. With two WORKERS or more as many further processes serve. SIGUSR1 asks for the p99 of its loop's delay.
"""

import random
import signal
import sys
import time
from pathlib import Path
from typing import Final

import trio

from node.entrance import make_proxy
from node.proxy.certificates import Chain, build_certificate_table
from node.proxy.listening import open_listeners
from node.proxy.routes import RoutedService, Target, build_route_table
from orca.config import NodeConfig, ProxySection
from orca.model.ids import AllocationId, ServiceId
from orca.model.route_rules import RateSpec, RouteRules
from orca.model.spec import RouteSpec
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
"""What most services that are open to the world ask for."""


class _Clock:
    """The computer's."""

    def now(self) -> Instant:
        return Instant(time.monotonic())

    def wall(self) -> WallMs:
        return WallMs(int(time.time() * 1000))


def _services(port: int, routes: int) -> list[RoutedService]:
    """The one that is asked for, and as many others as make `routes` in all."""
    target = Target(allocation=AllocationId("web"), port=80, host=HOST, host_port=port)
    own = (RouteSpec(), RouteSpec(path="/guarded", rules=RULES))
    made = [RoutedService(service=ServiceId("default/web"), routes=own, main_port=80, targets=(target,))]
    for number in range(routes - 1):
        other = RouteSpec(domain=f"site-{number}.example", path=f"/path-{number}")
        name = ServiceId(f"default/other-{number}")
        made.append(RoutedService(service=name, routes=(other,), main_port=80, targets=(target,)))
    return made


async def _serve(upstream_port: int, routes: int, chain: bytes, workers: int) -> None:
    config = NodeConfig(proxy=ProxySection(workers=workers, connections_per_client=0))  # wrk is all clients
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
        await proxy.wait_unrouted(AllocationId("nobody"))  # so all have begun
        delays_ms: list[float] = []
        nursery.start_soon(_note_delays, delays_ms)
        with trio.open_signal_receiver(signal.SIGUSR1) as questions:
            print(port, tls_port, flush=True)
            async for _ in questions:
                print(sorted(delays_ms)[len(delays_ms) * 99 // 100] if delays_ms else 0, flush=True)
                delays_ms.clear()


async def _note_delays(delays_ms: list[float]) -> None:
    """How late a task is woken: what gossip and the log of a node would feel."""
    while True:
        due = trio.current_time() + 0.02
        await trio.sleep_until(due)
        delays_ms.append((trio.current_time() - due) * 1000)


def main() -> None:
    """Serve until killed; prints the ports when it can be asked, in the clear and for TLS."""
    routes = int(sys.argv[2]) if len(sys.argv) > 2 else 1
    chain = Path(sys.argv[3]).read_bytes() if len(sys.argv) > 3 else b""
    workers = int(sys.argv[4]) if len(sys.argv) > 4 else 1
    trio.run(_serve, int(sys.argv[1]), routes, chain, workers)


if __name__ == "__main__":
    main()
