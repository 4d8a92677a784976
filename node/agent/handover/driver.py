"""Hand over Raft leadership, databases, projects that fail over and the public address, within a time limit."""

from collections.abc import Callable
from contextlib import suppress
from typing import Final

import structlog
import trio

from consensus.postgres.health import reports_of
from consensus.state.commands import Command
from consensus.state.commands.failover import SwitchProject
from consensus.state.commands.postgres import SwitchPrimary
from consensus.state.queries.replicated_data.lookup import groups_failing_over
from node.agent.handover.policy import HandoverStep, database_step, next_leader, project_step, staying_nodes
from node.cluster.setup import ClusterServices
from node.core.state.proposer import Stamp
from node.feature import NodeContext
from node.ingress.setup import Ingress
from orca.errors import OrcaError
from orca.model.access.roles_and_ca_states import Author
from orca.model.ids import NodeId, ProjectName, ServiceId, display_name

_log = structlog.get_logger("orca.node")
HANDOVER_S: Final = 30.0
"""Limit for the whole handover. The daemon asks systemd for more time than this when it begins to stop."""
_LEADERSHIP_S: Final = 3.0
_QUORUM_S: Final = 4.0
"""A cluster that confirms no read for this long has no quorum. It outlasts an election."""
_POLL_S: Final = 0.1
_RETRY_S: Final = 0.5


class Handover:
    """The handover of this node's roles."""

    def __init__(self, context: NodeContext, cluster: ClusterServices, ingress: Ingress) -> None:
        self._node = context.identity.node
        self._observed = context.observed
        self._replica = cluster.replica
        self._proposer = cluster.proposer
        self._ingress = ingress

    async def run(self) -> None:
        """Return once others have taken over, nobody can, or the time is up."""
        _log.info("the host is shutting down; handing over to other nodes")
        began_at = trio.current_time()
        with trio.move_on_after(HANDOVER_S):
            async with trio.open_nursery() as watch:
                watch.start_soon(self._give_up_without_quorum, watch.cancel_scope)
                async with trio.open_nursery() as roles:
                    roles.start_soon(self._ingress.hand_over)
                    # A change of leader in the middle of a switchover would lengthen the pause in writes.
                    await self._hand_over_leadership()
                    for service, group in self._replica.state.postgres.items():
                        if self._node in {group.primary, group.successor}:
                            roles.start_soon(self._hand_over_database, service)
                    for project, pool in self._replica.state.failover.items():
                        if self._node in {pool.owner, pool.successor}:
                            roles.start_soon(self._hand_over_project, project)
                watch.cancel_scope.cancel()
        await self._hand_over_leadership()  # it may have won an election since
        for service, group in self._replica.state.postgres.items():
            if group.primary == self._node:
                _log.warning("no standby has taken over the primary", service=display_name(service))
        for project, pool in groups_failing_over(self._replica.state).items():
            if pool.owner == self._node and pool.volumes:
                _log.warning("no standby has taken over the volumes", project=project)
        _log.info("handover ended", seconds=round(trio.current_time() - began_at, 2), leads=self._replica.is_leader)

    def _staying(self) -> frozenset[NodeId]:
        return staying_nodes(self._node, self._observed.nodes)

    async def _give_up_without_quorum(self, handover: trio.CancelScope) -> None:
        confirmed_at = trio.current_time()
        while trio.current_time() < confirmed_at + _QUORUM_S:
            with suppress(OrcaError):
                await self._replica.read_barrier(deadline_s=_QUORUM_S / 2)
                confirmed_at = trio.current_time()
            await trio.sleep(_RETRY_S)
        _log.warning("cannot hand over without a quorum")
        handover.cancel()

    async def _hand_over_leadership(self) -> None:
        replica = self._replica
        with trio.move_on_after(_LEADERSHIP_S):
            while replica.is_leader and (successor := next_leader(replica.raft.progress(), self._staying())):
                replica.transfer_leadership(successor)
                with trio.move_on_after(2 * _RETRY_S):
                    while replica.leader in {self._node, None}:  # noqa: ASYNC110 - brief
                        await trio.sleep(_POLL_S)

    async def _hand_over_database(self, service: ServiceId) -> None:
        def next_step() -> HandoverStep:
            state = self._replica.state
            if (group := state.postgres.get(service)) is None:
                return HandoverStep(is_finished=True)
            reports = reports_of(
                group, state.allocations_of(service), self._observed.statuses.get, self._observed.nodes
            )
            return database_step(state, service, reports, self._node, self._staying())

        await self._switch_over(
            display_name(service), next_step, lambda stamp, node: SwitchPrimary(**stamp, service=service, node=node)
        )

    async def _hand_over_project(self, project: ProjectName) -> None:
        await self._switch_over(
            project,
            lambda: project_step(self._replica.situation(), project, self._node, self._staying()),
            lambda stamp, node: SwitchProject(**stamp, project=project, node=node),
        )

    async def _switch_over(
        self, name: str, next_step: Callable[[], HandoverStep], command: Callable[[Stamp, NodeId], Command]
    ) -> None:
        attempts = 0
        while not (step := next_step()).is_finished:
            if step.successors:
                # The scheduler drops a request for a standby that it finds unfit, so each gets its turn.
                stamp = self._proposer.stamp(Author(actor=f"node:{self._node}", origin="shutdown"))
                try:
                    await self._proposer.commit(command(stamp, step.successors[attempts % len(step.successors)]))
                except OrcaError as error:
                    _log.info("failed to request a switchover; will retry", of=name, reason=error.message)
                attempts += 1
            await trio.sleep(_RETRY_S if step.successors else _POLL_S)
