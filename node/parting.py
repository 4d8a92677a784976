"""A node that is told to stop parts with whoever uses it first, so that no request fails.

While it is away nobody reaches its copies: those that are modules end with it, and the way to the others goes through
it. So it says that it takes no requests, and the other nodes let go of its copies as they do of one that stops. Its own
clients are served until then, and then get their last answers.
"""

from typing import Final

import structlog
import trio

from node.proxy.server import ProxyServer
from node.proxy.succession import succession
from node.wiring import Wiring

_log = structlog.get_logger("orca.node")
LEFT_LINGER_S: Final = 0.5
"""For the answer to whoever told it to leave."""


async def stop_when_left(left: trio.Event, stop: trio.Event) -> None:
    """A node that was told to leave the gossip (`serf leave`) ends with it, as a Serf agent does."""
    await left.wait()
    _log.info("this node has left the gossip and ends; what runs in containers goes on")
    await trio.sleep(LEFT_LINGER_S)
    stop.set()


async def part_after(stop: trio.Event, wiring: Wiring, proxy: ProxyServer) -> None:
    """Wait for `stop`; return when nobody needs the node any more, or has had the time that the proxy's limits give."""
    await stop.wait()
    began_at = trio.current_time()
    ends_at = began_at + proxy.limits.stop_timeout_s
    copies = wiring.stop_requests()
    if copies:
        with trio.CancelScope(deadline=ends_at):
            await wiring.farewells.ask_all(copies[0], proxy.limits.stop_timeout_s, copies[1:])
    told_s = trio.current_time() - began_at
    # A connection that never ends, such as a WebSocket from another node, has used up all the time.
    await proxy.let_go(max(0.0, ends_at - trio.current_time()), succession().leave)
    _log.info(
        "parted with its clients",
        others_s=round(told_s, 2),
        seconds=round(trio.current_time() - began_at, 2),
        cut_off=proxy.stats().in_flight,
    )
