"""Wait for all replicas of a project to end before its data is replaced, including those that mount no volume.

A worker may go on for its whole grace period, which is often longer than a restore takes. It would then connect to the
restored database, and write with the code and the knowledge of the data that was replaced.
"""

from collections.abc import Callable
from typing import Final

import trio

from consensus.state.cluster import ClusterState
from consensus.state.queries.services.stop_order import ordered_stop_time_s
from node.core.state.observed_state import ObservedTable
from orca.model.ids import ProjectName, split_service_id
from orca.model.replicas.allocation import TERMINAL_PHASES, Allocation

POLL_S: Final = 0.1
SLACK_S: Final = 5.0
"""Time for a node to hear that a replica must stop, and to report that it has."""
WAIT_S_MAX: Final = 170.0
"""This is as long as the users of a volume get."""


async def wait_for_stopping_replicas(
    read_state: Callable[[], ClusterState], observed: ObservedTable, project: ProjectName
) -> None:
    """Return once the replicas of `project` on live nodes have ended, or have had the time that their specs allow.

    One that outlasts that time is on a node that cannot stop it, which must not keep the project down.
    """
    state = read_state()
    longest_s = ordered_stop_time_s(state, _running_replicas(state, observed, project))

    with trio.move_on_after(min(longest_s + SLACK_S, WAIT_S_MAX)):
        while _running_replicas(read_state(), observed, project):  # noqa: ASYNC110 - it depends on many statuses
            await trio.sleep(POLL_S)


def _running_replicas(state: ClusterState, observed: ObservedTable, project: ProjectName) -> list[Allocation]:
    """Return the replicas of `project` on live nodes that may still run. Their services may have been removed."""
    running = []
    for replica in state.allocations.values():
        if split_service_id(replica.service)[0] != project or replica.node not in observed.nodes:
            continue
        status = observed.statuses.get(replica.id)
        if status is None or not (status.phase in TERMINAL_PHASES or status.is_suspended):
            running.append(replica)
    return running
