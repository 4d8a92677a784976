"""Kill the containers that a takeover has replaced, while the engine cannot stop them.

Containers outlive an engine that dies or hangs. A former owner's workers would then run beside the new ones, and send
every mail twice.
"""

from collections.abc import Callable
from typing import Final

import trio

from consensus.state.cluster import ClusterState
from node.app_data.pool_members.start_guard import StartGuard
from node.feature import NodeContext
from node.runtime.docker.container.leftover_processes import LiveContainer, kill_leftover_processes
from node.runtime.docker.runtime import DockerRuntime
from orca.model.events import EventKind, Severity
from orca.model.ids import display_name

INTERVAL_S: Final = 2.0
RESTART_S: Final = 10.0
"""The time for an engine to return, and stop its containers gracefully."""


async def kill_replaced_containers(
    context: NodeContext, docker: DockerRuntime, guard: StartGuard, state: Callable[[], ClusterState]
) -> None:
    """Run until cancelled."""
    while True:
        await trio.sleep(RESTART_S / 2)
        if docker.state().is_available:
            continue

        await trio.sleep(RESTART_S)
        while state().failover and not docker.state().is_available:
            for container in await docker.live_containers():
                if guard.is_replaced(state(), container.service, container.allocation):
                    await _kill(context, container)
            await trio.sleep(INTERVAL_S)


async def _kill(context: NodeContext, container: LiveContainer) -> None:
    is_killed = await kill_leftover_processes(container.id)
    if is_killed:
        message = f"a replaced replica of {display_name(container.service)} was killed, because Docker cannot stop it"
        context.record(EventKind.ALLOCATION_STOPPED, message, Severity.WARNING)
