"""Kill the containers that a takeover has replaced, while the engine cannot stop them.

Containers outlive an engine that dies or hangs. A former owner's workers would then run beside the new ones, and send
every mail twice.
"""

from collections.abc import Callable, Container
from typing import Final

import trio

from consensus.state.cluster import ClusterState
from node.app_data.pool_members.start_gate import StartGate
from node.feature import NodeContext
from node.runtime.docker.container.leftover_processes import LiveContainer, kill_leftover_processes
from node.runtime.docker.runtime import DockerRuntime
from orca.model.allocation import DesiredStatus
from orca.model.event import EventKind, Severity
from orca.model.ids import NodeId, ProjectName, display_name, split_service_id

INTERVAL_S: Final = 2.0
RESTART_S: Final = 10.0
"""The time for an engine to return, and stop its containers gracefully."""


def is_replaced(state: ClusterState, node: NodeId, isolated: Container[ProjectName], container: LiveContainer) -> bool:
    """Return whether a container on `node` is of a project that fails over, and that goes on without it."""
    project = split_service_id(container.service)[0]
    group = state.failover.get(project)
    if group is None or not group.holds_responses:
        return False
    if group.owner == node:
        # Nothing could start in the place of the owner's containers, so they serve for as long as they can.
        return project in isolated
    allocation = state.allocations.get(container.allocation)
    return allocation is None or allocation.desired is DesiredStatus.STOPPED


async def kill_replaced_containers(
    context: NodeContext, docker: DockerRuntime, gate: StartGate, state: Callable[[], ClusterState]
) -> None:
    """Run until cancelled."""
    while True:
        await trio.sleep(RESTART_S / 2)
        if docker.state().is_available:
            continue

        await trio.sleep(RESTART_S)
        while state().failover and not docker.state().is_available:
            for container in await docker.live_containers():
                if is_replaced(state(), context.identity.node, gate.isolated, container):
                    await _kill(context, container)
            await trio.sleep(INTERVAL_S)


async def _kill(context: NodeContext, container: LiveContainer) -> None:
    is_killed = await kill_leftover_processes(container.id)
    if is_killed:
        message = f"a replaced replica of {display_name(container.service)} was killed, because Docker cannot stop it"
        context.record(EventKind.ALLOCATION_STOPPED, message, Severity.WARNING)
