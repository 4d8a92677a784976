"""Singleton leases, following `driver`, `lease_rpc` and `watchdog` in `node.workloads.singletons`."""

from collections.abc import Callable, Mapping
from typing import Final

from consensus.state.cluster import ClusterState, Outcome
from node.core.services.permit import Permit
from node.mesh.stream_purpose import Purpose
from node.workloads.singletons.lease_claims_and_commands import claims_of, command_of, response_of
from node.workloads.singletons.lease_machine import (
    KILL_MARGIN_S,
    Acquire,
    Acquired,
    Effect,
    Ended,
    Event,
    Extend,
    Forget,
    LeaseMachine,
    Observed,
    Refused,
    Release,
    Released,
    Renew,
    Renewed,
    RenewFailed,
    Tick,
)
from node.workloads.singletons.messages import (
    LeaseGiven,
    LeaseRefused,
    LeaseRequest,
    LeaseResponse,
    LeasesDone,
    LeasesHeld,
    LeasesKept,
    LeaseWanted,
    encode,
    read_request,
    read_response,
)
from orca.errors import NotLeaderError, OrcaError, from_body, to_body
from orca.model.ids import AllocationId, NodeId
from orca.model.replicas.allocation import AllocationStatus, Phase
from orca.model.units import Instant, WallMs
from simulations.nodes.container_engine import Engine
from simulations.nodes.mesh import Connection, SimulatedMesh
from simulations.nodes.process_lifetime import ProcessLifetime
from simulations.nodes.raft_replica import ReplicaHost
from simulations.world import World

REQUEST_TIMEOUT_S: Final = 3.0
Order = Acquire | Renew | Release


class Watchdog:
    """Kills containers whose lease has expired. It survives daemon crashes, but not power loss.

    `until` holds deadlines on the host's clock, which `local` reads and `world_time` converts.
    """

    def __init__(
        self, world: World, engine: Engine, local: Callable[[], Instant], world_time: Callable[[float], float]
    ) -> None:
        self.until: dict[AllocationId, Instant] = {}
        self._world = world
        self._engine = engine
        self._local = local
        self._world_time = world_time

    def extend(self, allocation: AllocationId, until: Instant) -> None:
        """Set the time at which `allocation` must be killed."""
        self.until[allocation] = until
        self._watch(allocation)

    def forget(self, allocation: AllocationId) -> None:
        """Stop watching an allocation that is no longer running."""
        self.until.pop(allocation, None)

    def lose_power(self) -> None:
        """Clear all deadlines: nothing is running, and the host's clock restarts."""
        self.until.clear()

    def _watch(self, allocation: AllocationId) -> None:
        until = self.until.get(allocation)
        if until is None:
            return
        if self._local() >= until:
            self._engine.kill(allocation)
        else:
            # The clock rate may change meanwhile, so check again then.
            at = max(self._world_time(until), self._world.now + 0.001)
            self._world.at(at, lambda: self._watch(allocation) if self.until.get(allocation) == until else None)


class LeaseDriver:
    """Holds leases for one daemon incarnation, and serves lease requests while it is the leader."""

    keeper_type: type[LeaseMachine] = LeaseMachine

    def __init__(
        self,
        node: NodeId,
        life: ProcessLifetime,
        wires: SimulatedMesh,
        replica: ReplicaHost,
        guard: Watchdog,
        wall: Callable[[], WallMs],
        changed: Callable[[], None],
    ) -> None:
        self._node = node
        self._lifetime = life
        self._mesh = wires
        self._replica = replica
        self._watchdog = guard
        self._wall = wall
        self._changed = changed
        self._machine = self.keeper_type({name: Instant(at + KILL_MARGIN_S) for name, at in guard.until.items()})
        self._permits: dict[AllocationId, Permit] = {}
        self._due_at: float | None = None

    # Interface to the node.

    def permits(self, state: ClusterState) -> Mapping[AllocationId, Permit]:
        """Return the run permits of this node's singleton replicas."""
        mine = state.allocation_table.of_node(self._node).values()
        claims = claims_of(state, [one for one in mine if state.spec_of(one).singleton is not None])
        if claims or self._permits:
            self._step(Observed(claims=claims))
        self._permits = {one.allocation: self._machine.permit(one.allocation) for one in claims}
        return self._permits

    def on_status(self, status: AllocationStatus) -> None:
        """Handle a replica status from the reconciler."""
        if status.allocation in self._permits and status.phase is Phase.STOPPED:
            self._step(Ended(allocation=status.allocation))

    def _take(self, event: Event) -> None:
        self._step(event)
        if {name: self._machine.permit(name) for name in self._permits} != self._permits:
            self._changed()

    def _step(self, event: Event) -> None:
        effects = self._machine.step(event, self._replica.local_now())
        self._machine.check_invariants()
        for effect in effects:
            self._perform(effect)
        deadline = self._machine.deadline()
        if deadline is not None:
            self._wake_at(max(self._replica.clock.world(deadline), self._lifetime.world.now) + 0.001)

    def _wake_at(self, at: float) -> None:
        if self._due_at is not None and self._lifetime.world.now < self._due_at <= at:
            return
        self._due_at = at

        def wake() -> None:
            if self._due_at == at:
                self._due_at = None
                self._take(Tick())

        self._lifetime.after(at - self._lifetime.world.now, wake)

    def _perform(self, effect: Effect) -> None:
        match effect:
            case Extend(allocation=allocation, until=until):
                self._watchdog.extend(allocation, until)
            case Forget(allocation=allocation):
                self._watchdog.forget(allocation)
            case Acquire(claim=claim):
                self._request(LeaseWanted(allocation=claim.allocation), effect)
            case Renew(leases=leases):
                self._request(LeasesHeld(leases=leases), effect)
            case Release(lease=lease):
                self._request(LeasesDone(leases=(lease,)), effect)

    # Requests to the leader.

    def _request(self, question: LeaseRequest, order: Order) -> None:
        """Send a request to the leader. Exactly one result follows, even on timeout."""
        is_told = False

        def end(answer: LeaseResponse | None) -> None:
            nonlocal is_told
            if not is_told:
                is_told = True
                self._lifetime.do(lambda: self._take(_event_of(order, answer)))

        self._lifetime.after(REQUEST_TIMEOUT_S, lambda: end(None))
        leader = self._replica.leader
        if leader is None:
            self._lifetime.after(0.0, lambda: end(None))
        elif leader == self._node:
            self._lifetime.after(0.0, lambda: self._respond(self._node, question, end))
        else:
            wire = self._mesh.open(self._node, leader, Purpose.LEASES)

            def hear(payload: bytes) -> None:
                end(read_response(payload, leader))
                wire.close()

            wire.on_payload[self._node] = hear
            wire.on_broken[self._node] = lambda: end(None)
            wire.send(self._node, encode(question))

    # Serving.

    def serve(self, wire: Connection, peer: NodeId, payload: bytes) -> None:
        """Handle a request from a peer that considers this node the leader."""
        self._respond(peer, read_request(payload, peer), lambda answer: wire.send(self._node, encode(answer)))

    def _respond(self, peer: NodeId, question: LeaseRequest, end: Callable[[LeaseResponse], None]) -> None:
        def done(outcome: Outcome | OrcaError) -> None:
            if isinstance(outcome, OrcaError):
                end(LeaseRefused(error=to_body(outcome)))
            elif outcome.error or (isinstance(question, LeaseWanted) and not outcome.leases):  # only with a mutation
                end(LeaseRefused(error=to_body(NotLeaderError(outcome.message))))
            else:
                end(response_of(question, outcome))

        clock_ms = self._replica.replica.lease_time_ms(self._replica.local_now())
        try:
            if clock_ms is None:
                raise NotLeaderError("this node gives no leases")
            order = command_of(self._replica.state, peer, question, clock_ms, self._wall())
        except OrcaError as error:
            end(LeaseRefused(error=to_body(error)))
        else:
            self._replica.propose(order, done)


def _event_of(order: Order, answer: LeaseResponse | None) -> Event:
    """Convert a response to a lease machine event. `answer` is None if there was no response."""
    error = from_body(answer.error) if isinstance(answer, LeaseRefused) else None
    reason = "no answer" if error is None else error.message
    match order:
        case Acquire(claim=claim):
            if isinstance(answer, LeaseGiven):
                return Acquired(allocation=claim.allocation, epoch=answer.epoch)
            is_held = error is not None and error.code == "conflict"
            return Refused(allocation=claim.allocation, reason=reason, is_held=is_held)
        case Renew():
            return Renewed(kept=answer.leases) if isinstance(answer, LeasesKept) else RenewFailed(reason=reason)
        case Release(allocation=allocation):
            return Released(allocation=allocation, is_done=isinstance(answer, LeasesKept))
