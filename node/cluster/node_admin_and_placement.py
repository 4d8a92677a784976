"""Node administration and placement explanations, between the API and the scheduler.

Reads use this node's desired and observed state, as the planner would if it ran here.
"""

from collections.abc import Callable
from typing import Final, Protocol

import trio
from msgspec.structs import replace

from consensus.scheduler.autoscaling import explain_scaling
from consensus.scheduler.context import SchedulingContext
from consensus.scheduler.failover.switchover import switchovers_left
from consensus.scheduler.forecast import Forecast
from consensus.scheduler.moves.rebalance import find_transfers
from consensus.scheduler.moves.volume_drain import volumes_left
from consensus.scheduler.observed_state import ObservedState
from consensus.scheduler.placement.capacity import NodeTable
from consensus.scheduler.placement_explanation import explain_allocations, node_verdicts, remaining_on_node
from consensus.scheduler.planner import placement_blocker
from consensus.state.cluster import ClusterState
from consensus.state.commands import ChangeSettings, Command, CordonNode, DrainNode, LabelNode, UndrainNode
from consensus.state.queries.volumes.locations import describe_losses, describe_volumes_on
from consensus.state.records.nodes import NodeRecord
from node.cluster.drain_plan import drain_plan
from node.core.services.lookup import require_service
from node.core.state.freshness import StateReader
from node.core.state.plan_digests import check_plan
from node.core.state.proposer import Proposer
from orca.errors import AmbiguousNameError, InvalidRequestError, NotFoundError
from orca.model.access.roles_and_ca_states import Author
from orca.model.ids import ServiceId
from orca.model.nodes.facts import NodeAvailability
from orca.model.nodes.placement import (
    CordonRequest,
    DrainRequest,
    LabelRequest,
    NodeCareReply,
    UndrainRequest,
    WhyReply,
)
from orca.model.nodes.rebalancing import MoveView, RebalanceReply, RebalanceRequest
from orca.model.projects.views import ActionPlan
from orca.model.replicas.allocation import DesiredStatus
from orca.model.units import WallMs

DEADLINE_S_MAX: Final = 7 * 86_400.0
MOVES_SHOWN: Final = 100


class Scheduling(Protocol):
    """The subset of the Raft replica that `NodeAdmin` needs."""

    @property
    def state(self) -> ClusterState:
        """The applied state."""
        ...

    def fleet(self) -> NodeTable:
        """Return the reservations on each node."""
        ...

    def situation(self) -> SchedulingContext:
        """Return the planner's current input."""
        ...


class NodeAdmin:
    """Labels, cordons and drains nodes, and explains scheduler decisions."""

    def __init__(
        self, replica: Scheduling, proposer: Proposer, reader: StateReader, observed: Callable[[], ObservedState]
    ) -> None:
        self._observed = observed
        self._replica = replica
        self._proposer = proposer
        self._reader = reader

    def explain_placement(self, service: ServiceId) -> WhyReply:
        """Explain where a service's replicas are and where they could run. Raises NotFoundError."""
        record = require_service(self._replica.state, service)
        fleet, situation = self._replica.fleet(), self._replica.situation()
        placed = sum(one.desired is DesiredStatus.RUNNING for one in self._replica.state.allocations_of(service))
        verdicts = node_verdicts(situation, fleet, record)
        waits = placed < record.replicas and all(one.refusal for one in verdicts)
        lost = describe_losses(self._replica.state, record.spec)
        return WhyReply(
            observation=self._reader.observation(),
            service=service,
            wanted=placed if record.spec.is_global else record.replicas,
            nodes=verdicts,
            copies=explain_allocations(situation, fleet, record),
            waits_for=lost or (placement_blocker(record.spec, fleet).reason if waits else ""),
            scaling=explain_scaling(record, self._proposer.clock.wall()),
        )

    def describe(self, name: str) -> NodeCareReply:
        """Return the availability, labels and remaining replicas of node `name`. Raises NotFoundError."""
        record = find_node(self._replica.state, name)
        drain = record.drain
        situation = self._replica.situation()
        site = situation.places.sites.get(record.id)
        moves = volumes_left(situation, record.id) if drain and drain.with_volumes else ()
        is_draining = record.availability is NodeAvailability.DRAINING
        switchovers = tuple(switchovers_left(situation, record.id)) if is_draining else ()
        return NodeCareReply(
            observation=self._reader.observation(),
            node=record.id,
            name=record.name,
            availability=record.availability,
            labels=record.labels if site is None else site.labels,
            left=remaining_on_node(situation, self._replica.fleet(), record.id),
            since_ms=None if drain is None else drain.since_ms,
            by="" if drain is None else drain.actor,
            reason="" if drain is None else drain.reason,
            deadline_at_ms=None if drain is None else drain.deadline_at_ms,
            volumes=describe_volumes_on(self._replica.state, record.id),
            volumes_left=(*moves, *switchovers),
        )

    async def rebalance(self, request: RebalanceRequest, *, by: Author) -> RebalanceReply:
        """List the moves that would improve placement, and set the rebalancing policy if `request` has one."""
        situation, fleet = self._replica.situation(), self._replica.fleet()
        state = situation.state
        names = {node: record.name for node, record in state.nodes.items()}
        found = find_transfers(situation, fleet, MOVES_SHOWN, MOVES_SHOWN)
        if request.rebalancing is not None:
            command = ChangeSettings(
                **self._proposer.stamp(by, request.request_id),
                rebalancing=request.rebalancing,
            )
            await self._proposer.commit(command)
        return RebalanceReply(
            observation=self._reader.observation(),
            rebalancing=request.rebalancing or state.settings.rebalancing,
            moves=tuple(
                MoveView(
                    allocation=one.allocation.id,
                    service=one.allocation.service,
                    slot=one.allocation.slot,
                    node=one.allocation.node,
                    node_name=names.get(one.allocation.node, one.allocation.node),
                    to=one.to,
                    to_name=names.get(one.to, one.to),
                )
                for one in found
            ),
        )

    async def label(self, name: str, request: LabelRequest, *, by: Author) -> NodeCareReply:
        """Set and remove labels of a node."""
        if not request.labels and not request.remove:
            raise InvalidRequestError("no labels given: specify at least one to set or remove")
        node = find_node(self._replica.state, name).id
        command = LabelNode(
            **self._proposer.stamp(by, request.request_id),
            node=node,
            labels=request.labels,
            remove=request.remove,
        )
        return await self._change(command, name)

    async def cordon(self, name: str, request: CordonRequest, *, by: Author) -> NodeCareReply:
        """Stop placing new replicas on a node; existing ones stay."""
        command = CordonNode(
            **self._proposer.stamp(by, request.request_id),
            node=find_node(self._replica.state, name).id,
            reason=request.reason,
        )
        return await self._change(command, name)

    async def drain(self, name: str, request: DrainRequest, *, by: Author) -> NodeCareReply:
        """Cordon a node and move its replicas to other nodes."""
        command = self._drain_command(name, request, by)
        # A repeated request has itself changed the plan.
        if request.plan and request.request_id not in self._replica.state.requests:
            check_plan("drain", request.plan, (await self.plan_drain(name, request, by=by)).digest)
        return await self._change(command, name)

    async def plan_drain(self, name: str, request: DrainRequest, *, by: Author) -> ActionPlan:
        """Return what `drain` would do."""
        command = replace(self._drain_command(name, request, by), reason="")
        forecast = Forecast(self._replica.state, self._observed(), command.at_ms)
        return await trio.to_thread.run_sync(drain_plan, forecast, command)

    def _drain_command(self, name: str, request: DrainRequest, by: Author) -> DrainNode:
        stamp = self._proposer.stamp(by, request.request_id)
        deadline_s, now_ms = request.deadline_s, stamp["at_ms"]
        if deadline_s is not None and not 0 <= deadline_s <= DEADLINE_S_MAX:
            raise InvalidRequestError(f"invalid deadline {deadline_s:g} s: must be between 0 and {DEADLINE_S_MAX:g} s")
        return DrainNode(
            **stamp,
            node=find_node(self._replica.state, name).id,
            reason=request.reason,
            deadline_at_ms=None if deadline_s is None else WallMs(now_ms + round(deadline_s * 1000)),
            with_volumes=request.with_volumes is True,
        )

    async def undrain(self, name: str, request: UndrainRequest, *, by: Author) -> NodeCareReply:
        """Make a cordoned or drained node schedulable again."""
        command = UndrainNode(
            **self._proposer.stamp(by, request.request_id),
            node=find_node(self._replica.state, name).id,
        )
        return await self._change(command, name)

    async def _change(self, command: Command, name: str) -> NodeCareReply:
        await self._proposer.commit(command)
        return self.describe(name)


def find_node(state: ClusterState, name: str) -> NodeRecord:
    """Find a node by name, ID or ID prefix. Raises NotFoundError, AmbiguousNameError."""
    nodes = state.nodes.values()
    found = [one for one in nodes if name in (one.name, one.id)] or [
        one for one in nodes if len(name) >= 4 and one.id.startswith(name)
    ]
    if len(found) > 1:
        raise AmbiguousNameError(f"{name!r} matches several nodes: {', '.join(sorted(one.id for one in found))}")
    if not found:
        present = ", ".join(sorted(one.name for one in nodes)[:20]) or "none"
        raise NotFoundError(f"node {name[:80]!r} not found; available nodes: {present}")
    return found[0]
