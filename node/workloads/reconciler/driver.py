"""Execute the reconciler's effects on trio, one task per action.

The driver has no policy. Every action has a deadline, and any runtime failure returns to the machine as one
`ActionEnded`, never as an exception that crashes the node.
"""

import math
from collections import Counter, deque
from collections.abc import Awaitable, Callable, Mapping
from typing import Protocol

import msgspec
import structlog
import trio

from node.runtime.interface import InstanceState, Runtime, Workload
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
    PrepareProgressed,
    RecordEvent,
    RunAction,
    StartProbes,
    StatusChanged,
    StatusDropped,
    StopOverdue,
    StopProbes,
    Tick,
)
from node.workloads.reconciler.machine import Reconciler
from orca.client.task_scope import task_scope
from orca.config import ReconcilerConfig
from orca.errors import InstanceNotFoundError, OrcaError, RuntimeFailedError, RuntimeUnavailableError
from orca.model.ids import AllocationId
from orca.model.replicas.allocation import Endpoint, PrepareProgress
from orca.model.replicas.failure_hints import with_hint
from orca.model.spec.attached_run import is_attached
from orca.model.spec.service import RuntimeKind
from orca.timing.clock_rng_ids import Clock

_STEPS_PER_TURN = 8
"""With only one, a busy node would start a replica in every tenth turn of its event loop."""
_log = structlog.get_logger("orca.reconciler")
LIST_DEADLINE_S = 10.0
PROGRESS_BACKLOG_MAX = 1000

LaunchAttached = Callable[[Runtime, Workload], Awaitable[str]]
"""Launches a run together with its client. Returns why it must never start, or nothing on success."""

OVERDUE_NOTICE_S = 2.0
"""A stop is reported this long before the kill. After it, the replica is gone too soon for a client to notice."""


class ActionResult(msgspec.Struct, frozen=True, kw_only=True):
    """The result of an action. `final_error` is the reason why a workload must never start."""

    endpoints: tuple[Endpoint, ...] = ()
    has_ended: bool = False
    is_interrupted: bool = False
    final_error: str = ""


class ReconcilerHost(Protocol):
    """The driver's interface to the rest of the node. Synchronous methods must not block."""

    def perform(self, effect: StartProbes | StopProbes | StatusChanged | StatusDropped | RecordEvent) -> None:
        """Handle an effect that the driver does not execute itself."""
        ...

    async def workload(self, assignment: Assignment, *, is_starting: bool = False) -> Workload:
        """Build the runtime's workload and write the spec's files. Only one that `is_starting` changes shared ones."""
        ...

    async def drain(self, assignment: Assignment, timeout_s: float) -> None:
        """Wait until no request to the replica is in flight, or until the timeout."""
        ...

    async def was_interrupted(self, assignment: Assignment) -> bool:
        """Return whether the replica's last run was ended from outside."""
        ...

    async def keep_log(self, kind: RuntimeKind, allocation: AllocationId) -> None:
        """Store the end of the log of an instance that is about to be removed."""
        ...

    async def forget_files(self, allocation: AllocationId) -> None:
        """Delete the files of a removed instance."""
        ...


class ReconcilerDriver:
    """Runs one `Reconciler` on trio."""

    def __init__(
        self,
        machine: Reconciler,
        runtimes: Mapping[RuntimeKind, Runtime],
        surroundings: ReconcilerHost,
        clock: Clock,
        config: ReconcilerConfig,
        launch_attached: LaunchAttached | None = None,
    ) -> None:
        self._launch_attached = launch_attached
        self._machine = machine
        self._runtimes = runtimes
        self._host = surroundings
        self._clock = clock
        self._config = config
        self._inbox: deque[Event] = deque()
        self._wake = trio.Event()
        self._scopes: dict[AllocationId, trio.CancelScope] = {}
        self.counts = Counter[tuple[str, ...]]()
        """Actions by runtime, kind and outcome."""

    def post(self, event: Event) -> None:
        """Queue `event` for the machine without blocking.

        The number of allocations bounds all events except pull progress, which is dropped under backlog.
        """
        if isinstance(event, PrepareProgressed) and len(self._inbox) >= PROGRESS_BACKLOG_MAX:
            return
        self._inbox.append(event)
        self._wake.set()

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Run until cancelled. Cancellation leaves workloads running."""
        async with trio.open_nursery() as nursery:
            task_status.started()
            while True:
                deadline = self._machine.deadline()
                with trio.move_on_after(math.inf if deadline is None else max(0.0, deadline - self._clock.now())):
                    await self._wake.wait()
                self._wake = trio.Event()
                if deadline is not None and self._clock.now() >= deadline:
                    self._step(Tick(), nursery)
                while self._inbox:
                    for _ in range(min(len(self._inbox), _STEPS_PER_TURN)):
                        self._step(self._inbox.popleft(), nursery)
                    await trio.lowlevel.checkpoint()

    def _step(self, event: Event, nursery: trio.Nursery) -> None:
        for effect in self._machine.step(event, self._clock.now(), self._clock.wall()):
            self._perform(effect, nursery)

    def _perform(self, effect: Effect, nursery: trio.Nursery) -> None:
        match effect:
            case RunAction():
                # Created here so that a cancellation works even before the task has started.
                scope = self._scopes[effect.allocation] = trio.CancelScope()
                nursery.start_soon(self._run_action, effect, scope)
            case CancelAction():
                running = self._scopes.get(effect.allocation)
                if running is not None:
                    running.cancel()
            case ListInstances():
                nursery.start_soon(self._list, effect.kind)
            case _:
                self._host.perform(effect)

    async def _list(self, kind: RuntimeKind) -> None:
        try:
            with trio.fail_after(LIST_DEADLINE_S):
                instances = await self._runtimes[kind].list_instances()
        except (OrcaError, trio.TooSlowError) as error:
            self.post(ListFailed(kind=kind, reason=str(error) or "no response in time"))
        except Exception as error:  # noqa: BLE001 - a bug in a runtime must not crash the node
            _log.exception("failed to list instances", runtime=kind.value)
            self.post(ListFailed(kind=kind, reason=f"internal error: {error}"))
        else:
            self.post(InstancesListed(kind=kind, instances=instances))

    async def _run_action(self, order: RunAction, scope: trio.CancelScope) -> None:
        deadline_s = self._config.call_deadline_s + order.timeout_s
        if order.action is Action.PREPARE:
            deadline_s = self._config.prepare_deadline_s
        scope.deadline = trio.current_time() + deadline_s
        with scope:
            ended = await self._attempt(order)
        self._scopes.pop(order.allocation, None)
        if scope.cancelled_caught:
            why = f"{order.action.value} was cancelled" + (
                f": it did not finish within {deadline_s:g} s" if trio.current_time() >= scope.deadline else ""
            )
            ended = ActionEnded(allocation=order.allocation, action=order.action, error=why, is_runtime_fault=True)
        end = "given_up" if scope.cancelled_caught else "failed" if ended.error else "done"
        self.counts[order.kind.value, order.action.value, end] += 1
        self.post(ended)

    async def _attempt(self, order: RunAction) -> ActionEnded:
        name, allocation = order.action, order.allocation
        try:
            done = await self._actions[name](self, order)
        except OrcaError as error:
            return ActionEnded(
                allocation=allocation,
                action=name,
                error=with_hint(error.message or type(error).__name__, error.hint),
                is_unavailable=isinstance(error, RuntimeUnavailableError),
                is_missing=isinstance(error, InstanceNotFoundError),
                is_runtime_fault=isinstance(error, RuntimeFailedError),
            )
        except Exception:  # noqa: BLE001 - see below
            # A bug in a runtime must fail one attempt, not the whole node.
            _log.exception("action failed unexpectedly", action=name.value, allocation=allocation)
            why = f"{name.value} failed with an internal error; see the node's log"
            return ActionEnded(allocation=allocation, action=name, error=why)
        return ActionEnded(
            allocation=allocation,
            action=name,
            error=done.final_error,
            is_final=bool(done.final_error),
            endpoints=done.endpoints,
            has_ended=done.has_ended,
            is_interrupted=done.is_interrupted,
        )

    # ----------------------------------------------------------------- actions

    async def _prepare(self, order: RunAction) -> ActionResult:
        def progress(now: PrepareProgress) -> None:
            self.post(PrepareProgressed(allocation=order.allocation, progress=now))

        workload = await self._host.workload(_assignment(order))
        await self._runtimes[order.kind].prepare(workload, progress)
        return ActionResult()

    async def _launch(self, order: RunAction) -> ActionResult:
        runtime = self._runtimes[order.kind]
        workload = await self._host.workload(_assignment(order), is_starting=True)
        if workload.fence is not None:
            await self._remove_if_stale_fence(runtime, workload)
        if self._launch_attached is None or not is_attached(workload.spec):
            await runtime.create(workload)
            await runtime.start(order.allocation)
        elif failure := await self._launch_attached(runtime, workload):
            return ActionResult(final_error=failure)
        return await self._inspect(order)

    async def _remove_if_stale_fence(self, runtime: Runtime, workload: Workload) -> None:
        """Remove an instance created under another lease, because it has the wrong fencing token."""
        try:
            there = await runtime.status(workload.allocation)
        except InstanceNotFoundError:
            return
        if there.fence != workload.fence:
            await runtime.remove(workload.allocation)

    async def _inspect(self, order: RunAction) -> ActionResult:
        runtime = self._runtimes[order.kind]
        try:
            return ActionResult(endpoints=await runtime.endpoints(order.allocation))
        except RuntimeUnavailableError:
            raise
        except RuntimeFailedError:
            if (await runtime.status(order.allocation)).state is InstanceState.RUNNING:
                raise
            return ActionResult(has_ended=True)

    async def _adopt(self, order: RunAction) -> ActionResult:
        """Inspect an instance that a listing showed as running. It may have exited before that listing arrived."""
        if (await self._runtimes[order.kind].status(order.allocation)).state is not InstanceState.RUNNING:
            return ActionResult(has_ended=True)
        return await self._inspect(order)

    async def _explain_exit(self, order: RunAction) -> ActionResult:
        is_interrupted = await self._host.was_interrupted(_assignment(order))
        if not is_interrupted and order.timeout_s:
            await trio.sleep(order.timeout_s)
            is_interrupted = await self._host.was_interrupted(_assignment(order))
        return ActionResult(is_interrupted=is_interrupted)

    async def _drain(self, order: RunAction) -> ActionResult:
        await self._host.drain(_assignment(order), order.timeout_s)
        return ActionResult()

    async def _stop(self, order: RunAction) -> ActionResult:
        async def report_overdue() -> None:
            await trio.sleep(max(order.timeout_s - OVERDUE_NOTICE_S, order.timeout_s / 2))
            self.post(StopOverdue(allocation=order.allocation))

        async with task_scope() as tasks:
            if order.timeout_s:
                tasks.start_soon(report_overdue)
            await self._runtimes[order.kind].stop(order.allocation, order.timeout_s)
        return ActionResult()

    async def _remove(self, order: RunAction) -> ActionResult:
        await self._host.keep_log(order.kind, order.allocation)
        await self._runtimes[order.kind].remove(order.allocation)
        await self._host.forget_files(order.allocation)
        return ActionResult()

    _actions: Mapping[Action, Callable[[ReconcilerDriver, RunAction], Awaitable[ActionResult]]] = {
        Action.PREPARE: _prepare,
        Action.LAUNCH: _launch,
        Action.INSPECT: _adopt,
        Action.EXPLAIN_EXIT: _explain_exit,
        Action.DRAIN: _drain,
        Action.STOP: _stop,
        Action.REMOVE: _remove,
    }


def _assignment(order: RunAction) -> Assignment:
    assert order.assignment is not None, f"{order.action} of {order.allocation} needs its spec"
    return order.assignment
