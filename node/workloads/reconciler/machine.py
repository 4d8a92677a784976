"""The reconciler's state machine: events in, effects out. No I/O; see the package docstring."""

from collections.abc import Mapping
from typing import assert_never

from node.runtime.interface import (
    Instance,
    InstanceExited,
    InstanceRemoved,
    InstanceStarted,
    InstanceState,
    RuntimeEvent,
    RuntimeStateChanged,
)
from node.workloads.reconciler.events_and_effects import (
    Action,
    ActionEnded,
    Assignment,
    AssignmentsChanged,
    CancelAction,
    Effect,
    Event,
    HealthChanged,
    HealthVerdict,
    InstancesListed,
    ListFailed,
    ListInstances,
    PrepareProgressed,
    RuntimeReported,
    StatusDropped,
    Tick,
)
from node.workloads.reconciler.exit_policy import depends_on_cause
from node.workloads.reconciler.failure_handling import FailureHandler
from node.workloads.reconciler.instance_listing_schedule import Listings
from node.workloads.reconciler.replica_state import AllocationState, exit_event_of, is_other_run, mark_running
from node.workloads.reconciler.replica_table import ReplicaTable
from orca.clock_rng_ids import Rng
from orca.config import ReconcilerConfig
from orca.model.allocation import AllocationStatus, Health, Phase
from orca.model.event import EventKind, Severity
from orca.model.ids import AllocationId, NodeId
from orca.model.spec import RestartPolicy, RuntimeKind, ServiceSpec
from orca.model.units import Instant, WallMs

LIST_RETRY_S = 1.0


class Reconciler:
    """Decides the next action for every allocation on one node.

    `ended` holds the statuses of jobs that finished under an earlier agent. They must not run again, even if the
    runtime no longer has them.
    """

    def __init__(
        self,
        node: NodeId,
        config: ReconcilerConfig,
        rng: Rng,
        ended: Mapping[AllocationId, AllocationStatus],
    ) -> None:
        self._node = node
        self._config = config
        self._ended = dict(ended)
        self._table = ReplicaTable(config.starts_max)
        self._failures = FailureHandler(self._table, config, rng)
        self._listings = Listings()
        self._assigned: dict[AllocationId, Assignment] = {}
        self._is_trusted = False

    # -------------------------------------------------------------- interface

    def step(self, event: Event, now: Instant, wall: WallMs) -> list[Effect]:
        """Handle `event` and return the effects, which must be executed in order."""
        self._table.begin(now, wall)
        match event:
            case Tick():
                self._on_tick()
            case AssignmentsChanged():
                self._on_assignments(event)
            case InstancesListed():
                self._on_listed(event)
            case ListFailed():
                self._listings.failed(event.kind, Instant(now + LIST_RETRY_S))
                self._list_if_pending(event.kind)
            case RuntimeReported():
                self._on_runtime_event(event.event)
            case PrepareProgressed():
                copy = self._table.allocations.get(event.allocation)
                if copy is not None and copy.action is Action.PREPARE:
                    self._table.report(copy, progress=event.progress)
            case ActionEnded():
                self._on_action_ended(event)
            case HealthChanged():
                self._on_health(event)
            case _:
                assert_never(event)
        self._fill_slots()
        return self._table.effects

    def deadline(self) -> Instant | None:
        """Return when the next `Tick` is due."""
        waits = [copy.next_try_at for copy in self._table.allocations.values() if copy.next_try_at is not None]
        listing = self._listings.deadline()
        return min(waits if listing is None else (*waits, listing), default=None)

    def check_invariants(self) -> None:
        """Raise AssertionError if the state is inconsistent."""
        for lane in (Action.LAUNCH, Action.PREPARE):
            busy = [copy.name for copy in self._table.allocations.values() if copy.action is lane]
            free = self._config.starts_max - len(busy)
            assert 0 <= free == self._table.limiter.free(lane), f"{len(busy)} concurrent {lane.value} actions"
        for copy in self._table.allocations.values():
            status = copy.status
            assert status is None or not status.is_ready or status.phase is Phase.RUNNING, (
                f"{copy.name} is ready while {status.phase.value}"
            )
            assert copy.assignment is not None or status is None, f"{copy.id}: an orphan has a status"
            assert copy.next_try_at is None or copy.action is None, f"{copy.name} waits while {copy.action} runs"
            assert not copy.has_probes or copy.is_running, f"{copy.name} is probed but not running"
            assert not copy.is_unsure or copy.action is None, (
                f"{copy.name}: {copy.action} runs while its state is unknown"
            )
            if status is not None and status.phase is Phase.STOPPED:
                assert copy.must_end, f"{copy.name} is reported as stopped but should run"
                assert copy.instance is None, f"{copy.name} is reported as stopped but still exists"

    # ---------------------------------------------------------- desired state

    def _on_assignments(self, event: AssignmentsChanged) -> None:
        before = self._assigned
        self._assigned = {one.allocation.id: one for one in event.assignments}
        if event.is_trusted:
            self._is_trusted = True
            self._forget_ended()
        else:
            # An untrusted state cannot remove assignments.
            self._assigned = before | self._assigned
        for allocation, assignment in self._assigned.items():
            if before.get(allocation) != assignment:
                self._assign(assignment)
        for copy in [one for one in self._table.allocations.values() if one.id not in self._assigned]:
            if copy.assignment is not None:
                self._table.drop(copy)
            self._cancel_obsolete(copy)
            self._advance(copy)

    def _forget_ended(self) -> None:
        """Drop jobs that finished under an earlier agent and are no longer in the cluster state."""
        for allocation in [one for one in self._ended if one not in self._assigned]:
            del self._ended[allocation]
            if allocation not in self._table.allocations:
                self._table.effects.append(StatusDropped(allocation=allocation))

    def _assign(self, assignment: Assignment) -> None:
        """Apply an assignment that is new, has a newer revision, or must stop."""
        allocation = assignment.allocation
        copy = self._table.allocations.get(allocation.id)
        if copy is None:
            copy = AllocationState(id=allocation.id, kind=assignment.spec.runtime, assignment=None, status=None)
            self._table.allocations[copy.id] = copy
        before, copy.assignment = copy.assignment, assignment
        if copy.status is None:
            fresh = AllocationStatus(
                allocation=copy.id,
                service=allocation.service,
                node=self._node,
                revision=allocation.revision,
                since_ms=self._table.wall,
            )
            copy.status = self._ended.get(copy.id, fresh)
            if copy.status is not fresh:
                self._table.publish(copy)
        self._table.report(copy, revision=allocation.revision)
        if copy.must_end:
            copy.next_try_at = None
        elif copy.action is None and copy.may_have_run and copy.has_exited:
            # The instance was listed before its assignment arrived.
            self._failures.on_exit(copy, exit_event_of(copy))
        elif copy.has_probes and before is not None and before.spec.healthcheck != assignment.spec.healthcheck:
            self._table.start_probes(copy, copy.status.endpoints)
        self._cancel_obsolete(copy)
        self._advance(copy)

    def _cancel_obsolete(self, copy: AllocationState) -> None:
        if copy.must_end and (copy.action is Action.PREPARE or (copy.has_lost_lease and copy.action is Action.DRAIN)):
            self._table.report(copy, phase=Phase.STOPPING, is_ready=False)
            self._table.effects.append(CancelAction(allocation=copy.id))

    # --------------------------------------------------------- observed state

    def _on_listed(self, event: InstancesListed) -> None:
        since = self._listings.complete(event.kind)
        if since is not None:
            seen = {instance.allocation: instance for instance in event.instances}
            for allocation in seen:
                if allocation not in self._table.allocations:
                    self._table.allocations[allocation] = AllocationState(
                        id=allocation, kind=event.kind, assignment=None, status=None
                    )
            for copy in [one for one in self._table.allocations.values() if one.kind is event.kind]:
                if copy.action is None and copy.touched <= since:
                    self._observe(copy, seen.get(copy.id))
                elif copy.is_unsure:
                    self._list(event.kind)
                self._advance(copy)
        self._list_if_pending(event.kind)

    def _list_if_pending(self, kind: RuntimeKind) -> None:
        if self._listings.take_pending(kind):
            self._list(kind)

    def _observe(self, copy: AllocationState, instance: Instance | None) -> None:
        """Update an allocation from the runtime's listing."""
        before = copy.instance
        was_running = copy.is_running
        copy.early_exit = copy.is_unsure = False
        if instance is None:
            copy.may_have_run = False
            if before is not None:
                self._failures.on_removed(copy)
            return
        if was_running and (instance.state is InstanceState.CREATED or is_other_run(before, instance)):
            # It was recreated or restarted externally.
            self._table.stop_probes(copy)
            self._table.report(copy, phase=Phase.STARTING, is_ready=False, endpoints=())
        copy.instance = instance
        copy.is_prepared = True
        copy.may_have_run = copy.may_have_run or before is None or copy.is_running
        if copy.is_running and not was_running and not copy.must_end:
            copy.next_try_at = None
        elif copy.has_exited and copy.may_have_run:
            self._failures.on_exit(copy, exit_event_of(copy))

    def _on_runtime_event(self, event: RuntimeEvent) -> None:
        if isinstance(event, RuntimeStateChanged):
            self._on_runtime_state(event)
            return
        copy = self._table.allocations.get(event.allocation)
        if copy is None:
            return
        if copy.action in {Action.LAUNCH, Action.INSPECT}:
            copy.early_exit = copy.early_exit or not isinstance(event, InstanceStarted)
            return
        match event:
            case InstanceStarted():
                # A manual start, or a late event from an earlier run: check with the runtime.
                if copy.action is None and not copy.is_running:
                    self._list(copy.kind)
            case InstanceExited():
                if copy.is_running:
                    self._on_exited(copy, event)
            case InstanceRemoved():
                if copy.action is None and copy.instance is not None:
                    self._list(copy.kind)
            case _:
                assert_never(event)

    def _on_exited(self, copy: AllocationState, event: InstanceExited) -> None:
        spec = None if copy.assignment is None else copy.assignment.spec
        if copy.action is None and not copy.must_end and spec is not None and _may_be_final(spec, event):
            # Rule out a late event from an earlier run. Meanwhile a server must not get traffic or count as healthy.
            if not spec.is_job:
                self._table.stop_probes(copy)
                self._table.report(copy, phase=Phase.STOPPING, is_ready=False)
            self._list(copy.kind)
            return
        copy.touched = self._table.step
        self._failures.on_exit(copy, event)
        self._advance(copy)

    def _on_runtime_state(self, event: RuntimeStateChanged) -> None:
        kind = event.state.kind
        if event.state.is_available:
            self._list(kind)
            return
        self._listings.invalidate(kind, None)
        for copy in self._table.allocations.values():
            if copy.kind is kind and not copy.is_running and not copy.is_over:
                self._table.report(copy, reason=f"{kind.value} is not available: {event.state.reason}")

    def _list(self, kind: RuntimeKind) -> None:
        if self._listings.request(kind, self._table.step):
            self._table.effects.append(ListInstances(kind=kind))

    def _on_tick(self) -> None:
        for kind in self._listings.due(self._table.now):
            self._list(kind)
        for copy in list(self._table.allocations.values()):
            if copy.next_try_at is not None and copy.next_try_at <= self._table.now:
                copy.next_try_at = None
                self._advance(copy)

    # ---------------------------------------------------------------- actions

    def _advance(self, copy: AllocationState) -> None:
        """Issue the next action for the allocation, if one is due."""
        if copy.action is not None or copy.next_try_at is not None:
            return
        if copy.is_unsure or not self._listings.is_known(copy.kind):
            if copy.must_end and not copy.is_over:
                self._table.report(copy, phase=Phase.STOPPING, is_ready=False)
            return
        if copy.must_end:
            self._table.limiter.leave(copy.id)
            self._advance_to_end(copy)
        elif copy.is_over:
            return
        elif copy.is_exit_unexplained and copy.has_exited:
            self._table.run_action(copy, Action.EXPLAIN_EXIT)
        elif not copy.is_running:
            self._table.limiter.join(copy.id)
        elif copy.has_stale_fence and not copy.restart_reason:
            self._on_stale_fence(copy)
        elif copy.restart_reason:
            self._table.run_action(copy, Action.STOP)
        elif copy.status is None or copy.status.phase is not Phase.RUNNING:
            self._table.run_action(copy, Action.INSPECT)

    def _on_stale_fence(self, copy: AllocationState) -> None:
        """Stop an instance that runs under the wrong lease, unless the current lease is still unknown."""
        if copy.assignment is not None and copy.fence is None and copy.assignment.permit.may_stay:
            return
        copy.restart_reason = "it was started under another lease"
        self._table.run_action(copy, Action.STOP)

    def _advance_to_end(self, copy: AllocationState) -> None:
        if copy.assignment is None and not self._is_trusted:
            return
        if copy.instance is None:
            self._end(copy)
            return
        self._table.stop_probes(copy)
        if not copy.is_over:
            self._table.report(copy, phase=Phase.STOPPING, is_ready=False, reason="")
        if not copy.is_running:
            self._table.run_action(copy, Action.REMOVE)
        elif not copy.is_drained and copy.assignment is not None and copy.has_served and not copy.has_lost_lease:
            self._table.run_action(copy, Action.DRAIN)
        else:
            self._table.run_action(copy, Action.STOP)

    def _end(self, copy: AllocationState) -> None:
        """Finish an allocation whose instance is gone."""
        if copy.assignment is None:
            del self._table.allocations[copy.id]
        elif not copy.is_over:
            why = copy.assignment.permit.why if copy.is_permit_revoked else ""
            self._table.report(copy, phase=Phase.STOPPED, is_ready=False, reason=why, endpoints=())
            message = f"{copy.name} has stopped" + (f": {why}" if why else "")
            severity = Severity.WARNING if why else Severity.INFO
            self._table.record_event(copy, EventKind.ALLOCATION_STOPPED, message, severity)

    def _fill_slots(self) -> None:
        """Give free start slots to waiting allocations, in FIFO order per action."""
        lanes = self._table.limiter
        for allocation in lanes.waiting():
            copy = self._table.allocations.get(allocation)
            if copy is None or not self._may_start(copy):
                lanes.leave(allocation)
                continue
            if copy.is_prepared and not copy.may_launch:
                # It is queued again once it has its lease.
                lanes.leave(allocation)
                self._table.report(copy, phase=Phase.PENDING, reason=copy.wait_reason, next_start_at_ms=None)
                continue
            lane = Action.LAUNCH if copy.is_prepared else Action.PREPARE
            if lanes.is_free(lane):
                lanes.leave(allocation)
                phase = Phase.STARTING if copy.is_prepared else Phase.PREPARING
                self._table.report(copy, phase=phase, progress=None, next_start_at_ms=None)
                copy.may_have_run = copy.may_have_run or lane is Action.LAUNCH
                copy.launched_fence = copy.fence if lane is Action.LAUNCH else copy.launched_fence
                self._table.run_action(copy, lane)

    def _may_start(self, copy: AllocationState) -> bool:
        """Return whether a queued allocation still needs to start. It is queued again when that changes."""
        is_idle = copy.action is None and copy.next_try_at is None and not copy.is_unsure
        is_wanted = not copy.must_end and not copy.is_over and not copy.is_running
        return is_idle and is_wanted and self._listings.is_known(copy.kind)

    # --------------------------------------------------------------- action results

    def _on_action_ended(self, event: ActionEnded) -> None:
        copy = self._table.allocations.get(event.allocation)
        assert copy is not None, f"{event.action} ended for {event.allocation}, which is not known"
        assert copy.action is event.action, f"{copy.name}: {event.action} ended, {copy.action} was in flight"
        copy.action = None
        self._table.limiter.ended(event.action)
        copy.touched = self._table.step
        if event.error and event.action is Action.LAUNCH:
            # The instance may exist and even run; the next listing will show.
            copy.is_unsure = True
            copy.is_prepared = False
            self._list(copy.kind)
        if event.is_missing and event.action in {Action.INSPECT, Action.EXPLAIN_EXIT, Action.STOP, Action.REMOVE}:
            self._failures.on_removed(copy)
        elif event.is_unavailable:
            self._on_unavailable(copy, event.error)
        elif event.error:
            self._on_action_failed(copy, event)
        else:
            self._on_action_done(copy, event)
        self._advance(copy)

    def _on_action_done(self, copy: AllocationState, event: ActionEnded) -> None:
        match event.action:
            case Action.PREPARE:
                copy.is_prepared = True
                self._table.record_event(copy, EventKind.ALLOCATION_PREPARED, f"{copy.name} is prepared")
            case Action.LAUNCH | Action.INSPECT:
                self._on_running(copy, event)
            case Action.EXPLAIN_EXIT:
                self._failures.on_exit(copy, exit_event_of(copy), is_interrupted=event.is_interrupted)
            case Action.DRAIN:
                copy.is_drained = True
                self._table.record_event(copy, EventKind.ALLOCATION_DRAINED, f"{copy.name} is drained")
            case Action.STOP:
                self._failures.on_stopped(copy)
            case Action.REMOVE:
                copy.instance = None
            case _:
                assert_never(event.action)

    def _on_unavailable(self, copy: AllocationState, error: str) -> None:
        # The outcome is unknown, so it does not count as a failure; the next listing will show.
        self._table.report(copy, reason=error)
        copy.next_try_at = Instant(self._table.now + LIST_RETRY_S)
        self._listings.invalidate(copy.kind, copy.next_try_at)

    def _on_action_failed(self, copy: AllocationState, event: ActionEnded) -> None:
        if event.action in {Action.PREPARE, Action.LAUNCH}:
            if copy.must_end:
                return
            copy.deaths += 1
            first_s = self._config.backoff_first_s
            self._failures.back_off(copy, event.error, EventKind.ALLOCATION_START_FAILED, at_least_s=first_s)
        elif event.action is Action.DRAIN:
            copy.is_drained = True
        else:
            self._table.report(copy, reason=event.error)
            copy.next_try_at = Instant(self._table.now + self._config.backoff_first_s)

    def _on_running(self, copy: AllocationState, event: ActionEnded) -> None:
        is_adopted = event.action is Action.INSPECT and copy.launched_at is None
        if event.action is Action.LAUNCH:
            copy.restart_reason = ""
        copy.launched_at = self._table.now
        copy.is_drained = copy.is_exit_unexplained = False
        mark_running(copy, is_new_run=event.action is Action.LAUNCH)
        if copy.early_exit or event.has_ended:
            # The exit may belong to this run or the previous one. Send no traffic until a listing confirms.
            copy.is_unsure = True
            self._list(copy.kind)
            return
        if copy.must_end or copy.assignment is None or copy.status is None:
            return
        started_at_ms = None if copy.instance is None else copy.instance.started_at_ms
        self._table.report(
            copy,
            phase=Phase.RUNNING,
            reason="",
            progress=None,
            endpoints=event.endpoints,
            started_at_ms=started_at_ms or self._table.wall,
            next_start_at_ms=None,
        )
        kind, verb = EventKind.ALLOCATION_STARTED, "is running"
        if is_adopted:
            kind, verb = EventKind.ALLOCATION_ADOPTED, "was already running and has been adopted"
            # It may have served traffic under an earlier agent, so count it as having been ready.
            self._table.report(copy, ready_since_ms=copy.status.ready_since_ms or self._table.wall)
        self._table.record_event(copy, kind, f"{copy.name} {verb}")
        self._table.start_probes(copy, event.endpoints)

    def _on_health(self, event: HealthChanged) -> None:
        copy = self._table.allocations.get(event.allocation)
        if copy is None or not copy.has_probes or not copy.is_running or copy.must_end:
            return
        warn = Severity.WARNING
        match event.verdict:
            case HealthVerdict.READY:
                if copy.status is not None and copy.status.is_ready:
                    return
                copy.has_served = True
                self._table.report(copy, is_ready=True, reason="", ready_since_ms=self._table.wall)
                self._table.record_event(copy, EventKind.ALLOCATION_READY, f"{copy.name} is ready")
            case HealthVerdict.STARTING:
                # A replica whose health check was changed keeps its traffic until there is a verdict.
                if copy.status is not None and not copy.status.is_ready:
                    self._table.report(copy, health=Health.STARTING, reason=event.reason)
            case HealthVerdict.UNREADY | HealthVerdict.UNHEALTHY:
                health = Health.UNHEALTHY if event.verdict is HealthVerdict.UNHEALTHY else None
                self._table.report(copy, is_ready=False, health=health, reason=event.reason)
                message = f"{copy.name} is not ready: {event.reason}"
                self._table.record_event(copy, EventKind.ALLOCATION_UNHEALTHY, message, warn)
            case HealthVerdict.DEAD:
                self._table.stop_probes(copy)
                self._table.report(copy, is_ready=False, reason=event.reason)
                message = f"{copy.name} is being restarted: {event.reason}"
                self._table.record_event(copy, EventKind.ALLOCATION_UNHEALTHY, message, warn)
                copy.restart_reason = event.reason
                self._advance(copy)
            case _:
                assert_never(event.verdict)


def _may_be_final(spec: ServiceSpec, exited: InstanceExited) -> bool:
    is_always = spec.restart.policy is RestartPolicy.ALWAYS
    return spec.is_job or not is_always or depends_on_cause(spec.restart, exited.exit_code)
