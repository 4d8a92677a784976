"""Graceful shutdown: drain the node first, so that no request fails.

WebAssembly replicas exit with the node, containers without a tunnel are reached through it, and its host may be
shutting down too. The node therefore announces that it accepts no requests, and its peers drain the replicas that
depend on it as if they were stopping. It serves its own clients until then, and finishes their last requests.
"""

from pathlib import Path
from typing import Final

import structlog
import trio

from node.cluster.fact_publisher import LocalNode
from node.ingress.setup import Ingress
from node.proxy.server import ProxyServer
from node.proxy.transport.socket_handoff import socket_handoff
from orca.host.child_processes import run_program

_log = structlog.get_logger("orca.node")
LEFT_LINGER_S: Final = 0.5
"""Time to respond to the leave request."""
DEPENDANTS_S_MAX: Final = 300.0
"""How long a shutdown of the host waits for the replicas that depend on others."""
_SYSTEMD_RESPONSE_S: Final = 3.0
_NOLOGIN: Final = Path("/run/nologin")
_STAYING_UP: Final = frozenset({"initializing", "starting", "running", "degraded", "maintenance"})


async def stop_when_left(left: trio.Event, stop: trio.Event) -> None:
    """Stop the node after it has left the gossip pool (`serf leave`), as a Serf agent does."""
    await left.wait()
    _log.info("left the gossip pool, shutting down; containers keep running")
    await trio.sleep(LEFT_LINGER_S)
    stop.set()


async def will_containers_stop() -> bool:
    """Return whether the containers are about to stop too, so that other nodes must take over."""
    return not socket_handoff().has_successor and await is_host_shutting_down()


async def drain_node(node: LocalNode, ingress: Ingress, proxy: ProxyServer, *, is_reachable: bool) -> None:
    """Return once no request depends on this node, or after the proxy's stop timeout.

    A node whose address is gone waits for nothing, because its connections went with that address.
    """
    await ingress.withdraw(is_reload=socket_handoff().has_successor)
    began_at = trio.current_time()
    ends_at = began_at + (proxy.limits.stop_timeout_s if is_reachable else 0.0)
    node.update(takes_requests=False)
    replicas = ingress.routes.local_targets()
    if replicas:
        with trio.CancelScope(deadline=ends_at):
            await ingress.cluster_drain.drain_all(replicas[0], proxy.limits.stop_timeout_s, replicas[1:])
    told_s = trio.current_time() - began_at
    # A long-lived connection, such as a WebSocket from another node, may have used up the timeout.
    await proxy.shut_down(max(0.0, ends_at - trio.current_time()), socket_handoff().keep_for_successor)
    _log.info(
        "drained client connections",
        others_s=round(told_s, 2),
        seconds=round(trio.current_time() - began_at, 2),
        cut_off=proxy.stats().in_flight,
    )


async def is_host_shutting_down() -> bool:
    """Ask systemd. Only if it cannot say, go by the file with which a shutdown blocks logins.

    That file also exists while a host boots, and for minutes before a scheduled shutdown that may be cancelled.
    """
    state = await _systemd_state()
    return state == "stopping" or (state not in _STAYING_UP and await trio.Path(_NOLOGIN).exists())


async def _systemd_state() -> str:
    try:
        done = await run_program(("systemctl", "is-system-running"), limit_s=_SYSTEMD_RESPONSE_S)
    except OSError:
        return ""
    return done.stdout.decode(errors="replace").strip()
