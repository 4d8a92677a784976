"""Run the real reconciler against a simulated engine, as `node.workloads.reconciler.driver` does."""

from collections import deque
from collections.abc import Callable, Generator
from typing import Final, Protocol

import msgspec

from node.workloads.reconciler.events_and_effects import (
    Action,
    ActionEnded,
    Assignment,
    CancelAction,
    Effect,
    Event,
    InstancesListed,
    ListFailed,
    ListInstances,
    RecordEvent,
    RunAction,
    StartProbes,
    StatusChanged,
    StatusDropped,
    StopProbes,
    Tick,
)
from node.workloads.reconciler.machine import Reconciler
from orca.config import ReconcilerConfig
from orca.model.ids import AllocationId
from orca.model.replicas.allocation import Endpoint
from orca.timing.clock_rng_ids import Clock
from simulations.nodes.container_engine import Engine, Image, image_of
from simulations.nodes.process_lifetime import ProcessLifetime
from simulations.world import RandomStream, Timer

CALL_S: Final = 0.03
"""Mean duration of an engine call."""
PULL_S: Final = 0.5
CHECK_EVERY: Final = 4
"""Steps between invariant checks, whose cost grows with the node's replica count."""
ENGINE_TIMEOUT_S: Final = 2.0
"""Timeout of a call to an unresponsive engine."""
type _Steps = Generator[float, None, tuple[Endpoint, ...]]
"""A generator that yields an action's delays and returns its endpoints."""


class ReconcilerListener(Protocol):
    """The reconciler's interface to the rest of the node."""

    def perform(self, effect: StartProbes | StopProbes | StatusChanged | StatusDropped | RecordEvent) -> None:
        """Handle an effect of the reconciler."""
        ...

    def drain(self, assignment: Assignment, timeout_s: float, then: Callable[[], None]) -> None:
        """Call `then` once no request is in flight to the replica, or on timeout."""
        ...


class _ActionFailed(Exception):  # noqa: N818 - a signal, not an error
    """An action failed."""

    def __init__(self, error: str, *, is_unavailable: bool = False, is_missing: bool = False) -> None:
        super().__init__(error)
        self.error = error
        self.is_unavailable = is_unavailable
        self.is_missing = is_missing


class _Running(msgspec.Struct):
    """An action in flight."""

    order: RunAction
    deadline: Timer | None = None
    is_over: bool = False


class ReconcilerDriver:
    """Drives one `Reconciler` for one daemon incarnation."""

    def __init__(
        self,
        life: ProcessLifetime,
        machine: Reconciler,
        engine: Engine,
        around: ReconcilerListener,
        config: ReconcilerConfig,
        chance: RandomStream,
        clock: Clock,
    ) -> None:
        self.machine = machine
        self.steps = 0
        self.start_refusal: Callable[[Assignment], str] = lambda _: ""
        """Returns why a replica must not start, like the checks of its mounts."""
        self._lifetime = life
        self._engine = engine
        self._listener = around
        self._config = config
        self._rng = chance
        self._clock = clock
        self._inbox: deque[Event] = deque()
        self._running: dict[AllocationId, _Running] = {}
        self._timer: Timer | None = None
        self._is_due = False

    def post(self, event: Event) -> None:
        """Queue `event` for the machine's next turn."""
        self._inbox.append(event)
        if not self._is_due:
            self._is_due = True
            self._lifetime.after(0.0, self._turn)

    def _turn(self) -> None:
        self._is_due = False
        deadline = self.machine.deadline()
        if deadline is not None and self._clock.now() >= deadline:
            self._step(Tick())
        while self._inbox and not self._lifetime.is_over:
            self._step(self._inbox.popleft())
        self._set_timer()

    def _set_timer(self) -> None:
        deadline = self.machine.deadline()
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        if deadline is not None and not self._lifetime.is_over:
            self._timer = self._lifetime.after(max(0.0, deadline - self._clock.now()) + 1e-6, self._turn)

    def _step(self, event: Event) -> None:
        self.steps += 1
        effects = self.machine.step(event, self._clock.now(), self._clock.wall())
        if self.steps % CHECK_EVERY == 0:
            self.machine.check_invariants()
        for effect in effects:
            self._perform(effect)

    def _perform(self, effect: Effect) -> None:
        match effect:
            case RunAction():
                self._begin(effect)
            case CancelAction():
                running = self._running.get(effect.allocation)
                if running is not None:
                    self._lifetime.after(0.0, lambda: self._give_up(running, "was given up"))
            case ListInstances():
                self._lifetime.after(self._call_s(), lambda: self._list(effect))
            case _:
                self._listener.perform(effect)

    def _call_s(self) -> float:
        return self._rng.pause_s(CALL_S)

    def _list(self, order: ListInstances) -> None:
        if self._engine.is_available:
            self.post(InstancesListed(kind=order.kind, instances=self._engine.instances()))
        else:
            self._lifetime.after(
                ENGINE_TIMEOUT_S, lambda: self.post(ListFailed(kind=order.kind, reason="no answer in time"))
            )

    # Actions.

    def _begin(self, order: RunAction) -> None:
        """Run the steps of an action, each after a delay."""
        running = self._running[order.allocation] = _Running(order)
        deadline_s = self._config.call_deadline_s + order.timeout_s
        if order.action is Action.PREPARE:
            deadline_s = self._config.prepare_deadline_s
        running.deadline = self._lifetime.after(
            deadline_s, lambda: self._give_up(running, f"no end after {deadline_s:g} s")
        )
        if order.action is Action.DRAIN:
            assert order.assignment is not None, "an orphan is never drained"
            self._listener.drain(order.assignment, order.timeout_s, lambda: self._end(running))
        else:
            self._advance(running, self._steps_of(order))

    def _advance(self, running: _Running, steps: _Steps) -> None:
        if running.is_over:
            return
        try:
            pause_s = next(steps)
        except StopIteration as stop:
            self._end(running, stop.value or ())
        except _ActionFailed as refused:
            self._finish(running, refused)
        else:
            self._lifetime.after(pause_s, lambda: self._advance(running, steps))

    def _steps_of(self, order: RunAction) -> _Steps:
        """Perform an action, yielding its delays and returning the endpoints."""
        allocation = order.allocation
        match order.action:
            case Action.PREPARE:
                yield from self._prepare(order)
            case Action.LAUNCH:
                assert order.assignment is not None, "an orphan is never launched"
                yield from self._call()
                self._engine.create(order.assignment)
                yield from self._call()
                if not self._engine.is_running(allocation) and (refusal := self.start_refusal(order.assignment)):
                    raise _ActionFailed(refusal)
                self._engine.start(allocation)
                return (yield from self._inspect(allocation))
            case Action.INSPECT:
                return (yield from self._inspect(allocation))
            case Action.STOP:
                yield from self._call()
                if not self._engine.stop(allocation):
                    raise _ActionFailed("there is no such container", is_missing=True)
            case Action.REMOVE:
                yield from self._call()
                self._engine.remove(allocation)
            case _:
                raise AssertionError(f"{order.action} has no steps")
        return ()

    def _call(self) -> _Steps:
        yield self._call_s()
        if not self._engine.is_available:
            yield ENGINE_TIMEOUT_S
            raise _ActionFailed("the engine does not answer", is_unavailable=True)
        return ()

    def _prepare(self, order: RunAction) -> _Steps:
        yield self._rng.pause_s(PULL_S)
        if not self._engine.is_available:
            raise _ActionFailed("the engine does not answer", is_unavailable=True)
        assert order.assignment is not None, "an orphan is never prepared"
        if image_of(order.assignment) is Image.MISSING:
            raise _ActionFailed("there is no such image")
        return ()

    def _inspect(self, allocation: AllocationId) -> _Steps:
        yield from self._call()
        if allocation not in self._engine.containers:
            raise _ActionFailed("there is no such container", is_missing=True)
        return self._engine.endpoints(allocation)

    def _end(self, running: _Running, endpoints: tuple[Endpoint, ...] = ()) -> None:
        order = running.order
        has_ended = order.action in {Action.LAUNCH, Action.INSPECT} and not self._engine.is_running(order.allocation)
        self._settle(
            running,
            ActionEnded(
                allocation=order.allocation,
                action=order.action,
                endpoints=() if has_ended else endpoints,
                has_ended=has_ended,
            ),
        )

    def _finish(self, running: _Running, refused: _ActionFailed) -> None:
        self._settle(
            running,
            ActionEnded(
                allocation=running.order.allocation,
                action=running.order.action,
                error=refused.error,
                is_unavailable=refused.is_unavailable,
                is_missing=refused.is_missing,
            ),
        )

    def _give_up(self, running: _Running, why: str) -> None:
        order = running.order
        error = f"{order.action.value}: {why}"
        self._settle(running, ActionEnded(allocation=order.allocation, action=order.action, error=error))

    def _settle(self, running: _Running, ended: ActionEnded) -> None:
        if running.is_over:
            return
        running.is_over = True
        if running.deadline is not None:
            running.deadline.cancel()
        if self._running.get(ended.allocation) is running:
            del self._running[ended.allocation]
        self.post(ended)
