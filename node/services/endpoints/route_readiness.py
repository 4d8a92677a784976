"""`GET /v1/ready`: wait until every live node routes to the ready replicas of some services.

A replica becomes ready on its own node, and the others learn of it by gossip, usually within half a second. A client
that has just deployed needs to know when every node serves the new replicas, so the node that it calls asks the others.
This causes no traffic at other times.
"""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Any, Final

import trio

from node.api.caller import Caller
from node.api.peer_client import PeerClients
from node.api.permissions import VIEWER, Permission, Scope
from node.api.query_param_types import READY_REPLICAS_MAX, ReadyQuery
from node.api.routing import Call, NoBody, route
from node.cluster.membership import Membership
from node.core.state.freshness import StateReader
from node.core.state.observed_state_watch import WatchedObservedTable
from node.services.queries import ServiceQueries
from orca.errors import NodeUnreachableError, NotFoundError, OrcaError
from orca.model.ids import AllocationId, NodeId, ServiceId
from orca.model.nodes.members import MemberState
from orca.model.observation import NodeSilence
from orca.model.replicas.allocation import DesiredStatus
from orca.model.services.views import ReadyReply

GRACE_S: Final = 1.0
"""Extra time for a node to respond that it does not know the replicas yet."""
_LIVE_STATES: Final = frozenset({MemberState.ALIVE, MemberState.SUSPECT})


@dataclass(frozen=True)
class ReadinessEndpoints:
    """The route that waits for readiness to propagate.

    `apply_routes` returns once this node's proxy and kernel follow its state.
    """

    queries: ServiceQueries
    observed: WatchedObservedTable
    membership: Membership
    reader: StateReader
    apply_routes: Callable[[], Awaitable[None]]

    @route(
        "GET",
        "/v1/ready",
        Permission(VIEWER, Scope.LIST),
        summary="Wait until every live node routes to the ready replicas of the given services",
        tag="services",
    )
    async def await_ready(self, call: Call[ReadyQuery, NoBody]) -> ReadyReply:
        """Respond as soon as all nodes route to the replicas, or at the timeout with the nodes that do not."""
        query = call.query
        if query.copy or call.far is None:
            replicas = query.copy or await self._ready_replicas(call.caller, query.service)
            return ReadyReply(observation=self.reader.observation(), unknown=await self._wait_for(call, replicas))
        replicas = await self._ready_replicas(call.caller, query.service)
        silent = await self._ask_all(call, call.far, replicas) if replicas else []
        return ReadyReply(observation=self.reader.observation(), silent=tuple(sorted(silent, key=lambda one: one.name)))

    async def _ready_replicas(self, caller: Caller, services: Sequence[ServiceId]) -> tuple[AllocationId, ...]:
        """Return the replicas that this node knows to be ready."""
        reply = await self.queries.services(only=tuple(services))
        return tuple(
            replica.id
            for service in reply.services
            if caller.can_access(service.project)
            for replica in service.allocations
            if replica.is_ready and replica.desired is DesiredStatus.RUNNING
        )

    async def _wait_for(
        self, call: Call[ReadyQuery, Any], replicas: Sequence[AllocationId]
    ) -> tuple[AllocationId, ...]:
        """Return the `replicas` that this node does not route to by the timeout."""
        missing = tuple(replicas)
        with trio.move_on_after(call.query.within_ms / 1000):
            while True:
                seen = self.observed.changes
                known = frozenset(await self._ready_replicas(call.caller, call.query.service))
                missing = tuple(replica for replica in replicas if replica not in known)
                if not missing:
                    if call.query.copy:  # the asking node has seen the old replicas stop, and this one may lag
                        await self.reader.catch_up()
                    await self.apply_routes()
                    return ()
                await self.observed.wait_change(seen)
        return missing or tuple(replicas)

    async def _ask_all(
        self, call: Call[ReadyQuery, Any], far: PeerClients, replicas: Sequence[AllocationId]
    ) -> list[NodeSilence]:
        """Return the live nodes, this one included, that do not confirm `replicas` in time."""
        query, within_s = call.query, call.query.within_ms / 1000
        silent: list[NodeSilence] = []

        async def unrouted_on_peer(node: NodeId) -> Sequence[AllocationId]:
            for start in range(0, len(replicas), READY_REPLICAS_MAX):
                some = replicas[start : start + READY_REPLICAS_MAX]
                async with far.client(node, call.caller) as client:
                    if unknown := (await client.ready(query.service, within_s=within_s, copies=some)).unknown:
                        return unknown
            return ()

        async def ask(node: NodeId, is_own: bool) -> None:
            try:
                with trio.fail_after(within_s + GRACE_S):
                    unrouted = await (self._wait_for(call, replicas) if is_own else unrouted_on_peer(node))
                if unrouted:
                    raise NotFoundError(f"it does not route to {len(unrouted)} of the replicas yet")
            except OrcaError as error:
                silent.append(far.unreachable(node, error))
            except trio.TooSlowError:
                silent.append(
                    far.unreachable(node, NodeUnreachableError(f"no response within {within_s + GRACE_S:g}s"))
                )

        async with trio.open_nursery() as nursery:
            for member in self.membership.members():
                if member.id is not None and member.state in _LIVE_STATES:
                    nursery.start_soon(ask, member.id, member.is_observer)
        return silent
