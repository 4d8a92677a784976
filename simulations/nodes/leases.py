"""The leases of a node's singletons, by the rules of `node.singletons.driver` and `desk`, and the guard."""

from collections.abc import Callable, Mapping
from typing import Final

from consensus.state.cluster import ClusterState, Outcome
from node.mesh.purpose import Purpose
from node.reconciler.events import Permit
from node.singletons.claims import answer_of, claims_of, order_of
from node.singletons.keeper import (
    KILL_MARGIN_S,
    Acquire,
    Acquired,
    Effect,
    Ended,
    Event,
    Extend,
    Forget,
    LeaseKeeper,
    Observed,
    Refused,
    Release,
    Released,
    Renew,
    Renewed,
    RenewFailed,
    Tick,
)
from node.singletons.messages import (
    Answer,
    LeaseGiven,
    LeaseRefused,
    LeasesDone,
    LeasesHeld,
    LeasesKept,
    LeaseWanted,
    Question,
    encode,
    read_answer,
    read_question,
)
from orca.errors import NotLeaderError, OrcaError, from_body, to_body
from orca.model.allocation import AllocationStatus, Phase
from orca.model.ids import AllocationId, NodeId
from orca.model.units import Instant, WallMs
from simulations.nodes.engine import Engine
from simulations.nodes.life import Life
from simulations.nodes.replica import ReplicaShell
from simulations.nodes.wires import Wire, Wires
from simulations.world import World

ASK_S: Final = 3.0
Order = Acquire | Renew | Release


class Guard:
    """Kills what outlives its lease; it lives as long as its computer does, whatever becomes of the daemon.

    `until` says when by the computer's own clock, which `local` reads and `world` translates.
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
        """What runs of `allocation` is to be dead at `until`."""
        self.until[allocation] = until
        self._watch(allocation)

    def forget(self, allocation: AllocationId) -> None:
        """Nothing runs of it."""
        self.until.pop(allocation, None)

    def lose_power(self) -> None:
        """The computer stops: nothing runs, and its clock begins anew."""
        self.until.clear()

    def _watch(self, allocation: AllocationId) -> None:
        until = self.until.get(allocation)
        if until is None:
            return
        if self._local() >= until:
            self._engine.kill(allocation)
        else:
            # The clock may run at another speed by then: it looks again.
            at = max(self._world_time(until), self._world.now + 0.001)
            self._world.at(at, lambda: self._watch(allocation) if self.until.get(allocation) == until else None)


class LeaseShell:
    """Keeps leases in one life of a node, and answers others while it leads."""

    keeper_type: type[LeaseKeeper] = LeaseKeeper

    def __init__(
        self,
        node: NodeId,
        life: Life,
        wires: Wires,
        replica: ReplicaShell,
        guard: Guard,
        wall: Callable[[], WallMs],
        changed: Callable[[], None],
    ) -> None:
        self._node = node
        self._life = life
        self._wires = wires
        self._replica = replica
        self._guard = guard
        self._wall = wall
        self._changed = changed
        self._keeper = self.keeper_type({name: Instant(at + KILL_MARGIN_S) for name, at in guard.until.items()})
        self._permits: dict[AllocationId, Permit] = {}
        self._due_at: float | None = None

    # ------------------------------------------------------------------------ what the node asks and tells

    def permits(self, state: ClusterState) -> Mapping[AllocationId, Permit]:
        """What the copies of singletons may do that this node is to run."""
        mine = state.copies.of_node(self._node).values()
        claims = claims_of(state, [one for one in mine if state.spec_of(one).singleton is not None])
        if claims or self._permits:
            self._step(Observed(claims=claims))
        self._permits = {one.allocation: self._keeper.permit(one.allocation) for one in claims}
        return self._permits

    def told(self, status: AllocationStatus) -> None:
        """What the reconciler says of a copy."""
        if status.allocation in self._permits and status.phase is Phase.STOPPED:
            self._step(Ended(allocation=status.allocation))

    def _take(self, event: Event) -> None:
        self._step(event)
        if {name: self._keeper.permit(name) for name in self._permits} != self._permits:
            self._changed()

    def _step(self, event: Event) -> None:
        effects = self._keeper.step(event, self._replica.local_now())
        self._keeper.check_invariants()
        for effect in effects:
            self._perform(effect)
        deadline = self._keeper.deadline()
        if deadline is not None:
            self._wake_at(max(self._replica.clock.world(deadline), self._life.world.now) + 0.001)

    def _wake_at(self, at: float) -> None:
        if self._due_at is not None and self._life.world.now < self._due_at <= at:
            return
        self._due_at = at

        def wake() -> None:
            if self._due_at == at:
                self._due_at = None
                self._take(Tick())

        self._life.after(at - self._life.world.now, wake)

    def _perform(self, effect: Effect) -> None:
        match effect:
            case Extend(allocation=allocation, until=until):
                self._guard.extend(allocation, until)
            case Forget(allocation=allocation):
                self._guard.forget(allocation)
            case Acquire(claim=claim):
                self._ask(LeaseWanted(allocation=claim.allocation), effect)
            case Renew(leases=leases):
                self._ask(LeasesHeld(leases=leases), effect)
            case Release(lease=lease):
                self._ask(LeasesDone(leases=(lease,)), effect)

    # ------------------------------------------------------------------------ asking the leader

    def _ask(self, question: Question, order: Order) -> None:
        """One answer comes, if only that there is none."""
        is_told = False

        def end(answer: Answer | None) -> None:
            nonlocal is_told
            if not is_told:
                is_told = True
                self._life.do(lambda: self._take(_event_of(order, answer)))

        self._life.after(ASK_S, lambda: end(None))
        leader = self._replica.leader
        if leader is None:
            self._life.after(0.0, lambda: end(None))
        elif leader == self._node:
            self._life.after(0.0, lambda: self._answer(self._node, question, end))
        else:
            wire = self._wires.open(self._node, leader, Purpose.LEASES)

            def hear(payload: bytes) -> None:
                end(read_answer(payload, leader))
                wire.close()

            wire.on_payload[self._node] = hear
            wire.on_broken[self._node] = lambda: end(None)
            wire.send(self._node, encode(question))

    # ------------------------------------------------------------------------ answering

    def serve(self, wire: Wire, peer: NodeId, payload: bytes) -> None:
        """`peer` asks whom it takes for the leader."""
        self._answer(peer, read_question(payload, peer), lambda answer: wire.send(self._node, encode(answer)))

    def _answer(self, peer: NodeId, question: Question, end: Callable[[Answer], None]) -> None:
        def done(outcome: Outcome | OrcaError) -> None:
            if isinstance(outcome, OrcaError):
                end(LeaseRefused(error=to_body(outcome)))
            elif outcome.error or (isinstance(question, LeaseWanted) and not outcome.leases):  # by a planted bug
                end(LeaseRefused(error=to_body(NotLeaderError(outcome.message))))
            else:
                end(answer_of(question, outcome))

        clock_ms = self._replica.replica.lease_time_ms(self._replica.local_now())
        try:
            if clock_ms is None:
                raise NotLeaderError("this node gives no leases")
            order = order_of(self._replica.state, peer, question, clock_ms, self._wall())
        except OrcaError as error:
            end(LeaseRefused(error=to_body(error)))
        else:
            self._replica.propose(order, done)


def _event_of(order: Order, answer: Answer | None) -> Event:
    """What the keeper hears; `answer` None: nobody gave one."""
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
