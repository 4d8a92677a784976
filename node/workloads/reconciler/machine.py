"""The reconciler's state machine: events in, effects out. No I/O; see the package docstring."""

from collections.abc import Mapping
from typing import assert_never

from node.runtime.interface import (
    Instance,
    InstanceExited,
    InstanceRemoved,
    InstanceStarted,
    InstanceState,
    ProcessKilled,
    RuntimeEvent,
    RuntimeStateChanged,
)
from node.workloads.health.probe_selection import needs_new_probes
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
    StopOverdue,
    Tick,
)
from node.workloads.reconciler.exit_policy import depends_on_cause
from node.workloads.reconciler.failure_handling import FailureHandler
from node.workloads.reconciler.instance_listing_schedule import Listings
from node.workloads.reconciler.replica_state import (
    AllocationState,
    exit_event_of,
    is_earlier_exit,
    is_other_run,
    mark_kept,
    mark_running,
)
from node.workloads.reconciler.replica_table import ReplicaTable
from orca.config import ReconcilerConfig
from orca.model.events import EventKind, Severity
from orca.model.ids import AllocationId, NodeId
from orca.model.replicas.allocation import AllocationStatus, Health, Phase
from orca.model.spec.service import RestartPolicy, RuntimeKind, ServiceSpec
from orca.model.units import Instant, WallMs
from orca.timing.clock_rng_ids import Rng

LIST_RETRY_S = 1.0
_DISPLACED_TRIES_MAX = 6
"""A displaced replica that still cannot start after about a minute is failing like any other."""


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
        self._kept: frozenset[AllocationId] = frozenset()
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
                replica = self._table.allocations.get(event.allocation)
                if replica is not None and replica.action is Action.PREPARE:
                    self._table.report(replica, progress=event.progress)
            case StopOverdue():
                self._failures.on_stop_overdue(self._table.allocations[event.allocation])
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
        waits = [replica.next_try_at for replica in self._table.allocations.values() if replica.next_try_at is not None]
        listing = self._listings.deadline()
        return min(waits if listing is None else (*waits, listing), default=None)

    def check_invariants(self) -> None:
        """Raise AssertionError if the state is inconsistent."""
        for lane in (Action.LAUNCH, Action.PREPARE):
            busy = [replica.name for replica in self._table.allocations.values() if replica.action is lane]
            free = self._config.starts_max - len(busy)
            assert 0 <= free == self._table.limiter.free(lane), f"{len(busy)} concurrent {lane.value} actions"
        for replica in self._table.allocations.values():
            status = replica.status
            assert status is None or not status.is_ready or status.phase is Phase.RUNNING, (
                f"{replica.name} is ready while {status.phase.value}"
            )
            assert replica.assignment is not None or status is None, f"{replica.id}: an orphan has a status"
            assert replica.next_try_at is None or replica.action is None, (
                f"{replica.name} waits while {replica.action} runs"
            )
            assert not replica.has_probes or replica.is_running, f"{replica.name} is probed but not running"
            assert not replica.is_unsure or replica.action is None, (
                f"{replica.name}: {replica.action} runs while its state is unknown"
            )
            if status is not None and status.phase is Phase.STOPPED:
                assert replica.must_end, f"{replica.name} is reported as stopped but should run"
                assert replica.instance is None or replica.was_kept, (
                    f"{replica.name} is reported as stopped but still exists"
                )

    # ---------------------------------------------------------- desired state

    def _on_assignments(self, event: AssignmentsChanged) -> None:
        before = self._assigned
        self._assigned = {one.allocation.id: one for one in event.assignments}
        kept_before = self._kept
        if event.is_trusted:
            self._is_trusted = True
            self._kept = event.kept
            self._forget_ended()
        else:
            # An untrusted state cannot remove assignments.
            self._assigned = before | self._assigned
        for allocation, assignment in self._assigned.items():
            is_released = allocation in kept_before and allocation not in self._kept
            if before.get(allocation) != assignment or is_released:
                self._assign(assignment)
        for replica in [one for one in self._table.allocations.values() if one.id not in self._assigned]:
            if replica.assignment is not None:
                self._table.drop(replica)
            self._cancel_obsolete(replica)
            self._advance(replica)

    def _forget_ended(self) -> None:
        """Drop jobs that finished under an earlier agent and are no longer in the cluster state."""
        for allocation in [one for one in self._ended if one not in self._assigned]:
            del self._ended[allocation]
            if allocation not in self._table.allocations:
                self._table.effects.append(StatusDropped(allocation=allocation))

    def _assign(self, assignment: Assignment) -> None:
        """Apply an assignment that is new, has a newer revision, or must stop."""
        allocation = assignment.allocation
        replica = self._table.allocations.get(allocation.id)
        if replica is None:
            replica = AllocationState(id=allocation.id, kind=assignment.spec.runtime, assignment=None, status=None)
            self._table.allocations[replica.id] = replica
        elif replica.assignment is not None and replica.assignment.allocation.created_at_ms != allocation.created_at_ms:
            self._table.drop(replica)  # it was forgotten and placed again while this node was behind
        before, replica.assignment = replica.assignment, assignment
        if replica.status is None:
            fresh = AllocationStatus(
                allocation=replica.id,
                service=allocation.service,
                node=self._node,
                revision=allocation.revision,
                since_ms=self._table.wall,
            )
            replica.status = self._ended.get(replica.id, fresh)
            if replica.status is not fresh:
                self._table.publish(replica)
        self._table.report(replica, revision=allocation.revision)
        if not replica.is_suspended:
            self._table.report(replica, is_suspended=False)
        if replica.must_end or replica.is_suspended:
            replica.next_try_at = None
        elif replica.action is None and replica.may_have_run and replica.has_exited:
            # The instance was listed before its assignment arrived.
            self._failures.on_exit(replica, exit_event_of(replica))
        elif (
            replica.has_probes
            and before is not None
            and needs_new_probes(before.spec, assignment.spec, is_ready=replica.status.is_ready)
        ):
            self._table.start_probes(replica, replica.status.endpoints)
        self._cancel_obsolete(replica)
        self._advance(replica)

    def _cancel_obsolete(self, replica: AllocationState) -> None:
        if replica.must_end and (
            replica.action is Action.PREPARE or (replica.has_lost_lease and replica.action is Action.DRAIN)
        ):
            self._table.report(replica, phase=Phase.STOPPING, is_ready=False)
            self._table.effects.append(CancelAction(allocation=replica.id))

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
            for replica in [one for one in self._table.allocations.values() if one.kind is event.kind]:
                if replica.action is None and replica.touched <= since:
                    self._observe(replica, seen.get(replica.id))
                elif replica.is_unsure:
                    self._list(event.kind)
                if replica.status is not None and replica.status.is_unknown:
                    self._table.report(replica, is_unknown=False)
                self._advance(replica)
        self._list_if_pending(event.kind)

    def _list_if_pending(self, kind: RuntimeKind) -> None:
        if self._listings.take_pending(kind):
            self._list(kind)

    def _observe(self, replica: AllocationState, instance: Instance | None) -> None:
        """Update an allocation from the runtime's listing."""
        before = replica.instance
        was_running = replica.is_running
        replica.early_exit = replica.is_unsure = False
        if instance is None:
            replica.may_have_run = False
            if before is not None:
                self._failures.on_removed(replica)
            return
        if was_running and (instance.state is InstanceState.CREATED or is_other_run(before, instance)):
            # It was recreated or restarted externally.
            self._table.stop_probes(replica)
            self._table.report(replica, phase=Phase.STARTING, is_ready=False, endpoints=())
        replica.instance = instance
        replica.is_prepared = True
        replica.may_have_run = replica.may_have_run or before is None or replica.is_running
        if replica.is_running and not was_running and not replica.must_end:
            replica.next_try_at = None
        elif replica.status is not None and replica.status.phase is Phase.BACKOFF and is_earlier_exit(before, instance):
            replica.may_have_run = False  # the launch failed, and has been counted
        elif replica.has_exited and replica.may_have_run:
            self._failures.on_exit(replica, exit_event_of(replica))

    def _on_runtime_event(self, event: RuntimeEvent) -> None:
        if isinstance(event, RuntimeStateChanged):
            self._on_runtime_state(event)
            return
        replica = self._table.allocations.get(event.allocation)
        if replica is None or isinstance(event, ProcessKilled):
            return
        if replica.action in {Action.LAUNCH, Action.INSPECT}:
            replica.early_exit = replica.early_exit or not isinstance(event, InstanceStarted)
            return
        match event:
            case InstanceStarted():
                # A manual start, or a late event from an earlier run: check with the runtime.
                if replica.action is None and not replica.is_running:
                    self._list(replica.kind)
            case InstanceExited():
                if replica.is_running:
                    self._on_exited(replica, event)
            case InstanceRemoved():
                if replica.action is None and replica.instance is not None:
                    self._list(replica.kind)
            case _:
                assert_never(event)

    def _on_exited(self, replica: AllocationState, event: InstanceExited) -> None:
        spec = None if replica.assignment is None else replica.assignment.spec
        if replica.action is None and not replica.must_end and spec is not None and _may_be_final(spec, event):
            # Rule out a late event from an earlier run. Meanwhile a server must not get traffic or count as healthy.
            if not spec.is_job:
                self._table.stop_probes(replica)
                self._table.report(replica, phase=Phase.STOPPING, is_ready=False)
            self._list(replica.kind)
            return
        replica.touched = self._table.step
        self._failures.on_exit(replica, event)
        self._advance(replica)

    def _on_runtime_state(self, event: RuntimeStateChanged) -> None:
        kind = event.state.kind
        if event.state.is_available:
            self._list(kind)
            return
        self._listings.invalidate(kind, None)
        for replica in self._table.allocations.values():
            if replica.kind is not kind or replica.is_over:
                continue
            if replica.is_running:
                self._table.report(replica, is_unknown=True)
            else:
                self._table.report(replica, reason=f"{kind.value} is not available: {event.state.reason}")

    def _list(self, kind: RuntimeKind) -> None:
        if self._listings.request(kind, self._table.step):
            self._table.effects.append(ListInstances(kind=kind))

    def _on_tick(self) -> None:
        for kind in self._listings.due(self._table.now):
            self._list(kind)
        for replica in list(self._table.allocations.values()):
            if replica.next_try_at is not None and replica.next_try_at <= self._table.now:
                replica.next_try_at = None
                self._advance(replica)

    # ---------------------------------------------------------------- actions

    def _advance(self, replica: AllocationState) -> None:
        """Issue the next action for the allocation, if one is due."""
        if replica.action is not None or replica.next_try_at is not None:
            return
        if replica.is_unsure or not self._listings.is_known(replica.kind):
            if replica.must_end and not replica.is_over:
                self._table.report(replica, phase=Phase.STOPPING, is_ready=False)
            return
        if replica.must_end:
            self._table.limiter.leave(replica.id)
            self._advance_to_end(replica)
        elif replica.is_over:
            return
        elif replica.is_suspended:
            self._suspend(replica)
        elif replica.is_exit_unexplained and replica.has_exited:
            self._table.run_action(replica, Action.EXPLAIN_EXIT)
        elif not replica.is_running:
            self._table.limiter.join(replica.id)
        elif replica.has_stale_fence and not replica.restart_reason:
            self._on_stale_fence(replica)
        elif replica.restart_reason:
            self._table.run_action(replica, Action.STOP)
        elif replica.status is None or replica.status.phase is not Phase.RUNNING:
            self._table.run_action(replica, Action.INSPECT)

    def _suspend(self, replica: AllocationState) -> None:
        """Stop the instance without removing it. The update that asks for this has drained its clients."""
        self._table.stop_probes(replica)
        if replica.is_running:
            self._table.report(replica, phase=Phase.STOPPING, is_ready=False)
            self._table.run_action(replica, Action.STOP)
        else:
            # Its next start is judged like that of a new replica, whatever crashes it has had before.
            replica.deaths = 0
            if replica.awaits_docker_start:
                replica.may_have_run = False
            self._table.report(
                replica,
                phase=Phase.PENDING,
                is_ready=False,
                is_suspended=True,
                is_stopped_by_docker=False,
                reason=replica.wait_reason,
                restarts=0,
                endpoints=(),
            )

    def _on_stale_fence(self, replica: AllocationState) -> None:
        """Stop an instance that runs under the wrong lease, unless the current lease is still unknown."""
        if replica.assignment is not None and replica.fence is None and replica.assignment.permit.may_stay:
            return
        replica.restart_reason = "it was started under another lease"
        self._table.run_action(replica, Action.STOP)

    def _advance_to_end(self, replica: AllocationState) -> None:
        if replica.assignment is None and not self._is_trusted:
            return
        if replica.instance is None:
            self._end(replica)
            return
        self._table.stop_probes(replica)
        if replica.id in self._kept and not replica.is_running:
            mark_kept(replica)
            self._report_end(replica)
            return
        if not replica.is_over:
            self._table.report(replica, phase=Phase.STOPPING, is_ready=False, reason="")
        if not replica.is_running:
            self._table.run_action(replica, Action.REMOVE)
        elif (
            not replica.is_drained
            and replica.assignment is not None
            and replica.has_served
            and not replica.has_lost_lease
        ):
            self._table.run_action(replica, Action.DRAIN)
        else:
            self._table.run_action(replica, Action.STOP)

    def _end(self, replica: AllocationState) -> None:
        """Finish an allocation whose instance is gone."""
        if replica.assignment is None:
            del self._table.allocations[replica.id]
        else:
            self._report_end(replica)

    def _report_end(self, replica: AllocationState) -> None:
        if replica.assignment is not None and not replica.is_over:
            why = replica.assignment.permit.why if replica.is_permit_revoked else ""
            self._table.report(replica, phase=Phase.STOPPED, is_ready=False, reason=why, endpoints=())
            message = f"{replica.name} has stopped" + (f": {why}" if why else "")
            severity = Severity.WARNING if why else Severity.INFO
            self._table.record_event(replica, EventKind.ALLOCATION_STOPPED, message, severity)

    def _fill_slots(self) -> None:
        """Give free start slots to waiting allocations, in FIFO order per action."""
        lanes = self._table.limiter
        for allocation in lanes.waiting():
            replica = self._table.allocations.get(allocation)
            if replica is None or not self._may_start(replica):
                lanes.leave(allocation)
                continue
            if replica.is_prepared and not replica.may_launch:
                # It is queued again once it has its lease.
                lanes.leave(allocation)
                self._table.report(replica, phase=Phase.PENDING, reason=replica.wait_reason, next_start_at_ms=None)
                continue
            lane = Action.LAUNCH if replica.is_prepared else Action.PREPARE
            if lanes.is_free(lane):
                lanes.leave(allocation)
                phase = Phase.STARTING if replica.is_prepared else Phase.PREPARING
                self._table.report(replica, phase=phase, progress=None, next_start_at_ms=None)
                replica.may_have_run = replica.may_have_run or lane is Action.LAUNCH
                replica.launched_fence = replica.fence if lane is Action.LAUNCH else replica.launched_fence
                self._table.run_action(replica, lane)
            else:
                lanes.wait_for(lane, allocation)

    def _may_start(self, replica: AllocationState) -> bool:
        """Return whether a queued allocation still needs to start. It is queued again when that changes."""
        is_idle = replica.action is None and replica.next_try_at is None and not replica.is_unsure
        is_wanted = not replica.must_end and not replica.is_over and not replica.is_running
        return is_idle and is_wanted and not replica.awaits_docker_start and self._listings.is_known(replica.kind)

    # --------------------------------------------------------------- action results

    def _on_action_ended(self, event: ActionEnded) -> None:
        replica = self._table.allocations.get(event.allocation)
        assert replica is not None, f"{event.action} ended for {event.allocation}, which is not known"
        assert replica.action is event.action, f"{replica.name}: {event.action} ended, {replica.action} was in flight"
        replica.action = None
        self._table.limiter.ended(event.action)
        replica.touched = self._table.step
        if event.error and event.action is Action.LAUNCH:
            # The instance may exist and even run; the next listing will show.
            replica.is_unsure = True
            replica.is_prepared = False
            replica.launched_at = self._table.now  # the length of the previous run must not reset the backoff again
            self._list(replica.kind)
        if event.is_missing and event.action in {Action.INSPECT, Action.EXPLAIN_EXIT, Action.STOP, Action.REMOVE}:
            self._failures.on_removed(replica)
        elif event.is_unavailable:
            self._on_unavailable(replica, event.error)
        elif event.error:
            self._on_action_failed(replica, event)
        else:
            self._on_action_done(replica, event)
        self._advance(replica)

    def _on_action_done(self, replica: AllocationState, event: ActionEnded) -> None:
        match event.action:
            case Action.PREPARE:
                replica.is_prepared = True
                self._table.record_event(replica, EventKind.ALLOCATION_PREPARED, f"{replica.name} is prepared")
            case Action.LAUNCH | Action.INSPECT:
                self._on_running(replica, event)
            case Action.EXPLAIN_EXIT:
                self._failures.on_exit(replica, exit_event_of(replica), is_interrupted=event.is_interrupted)
            case Action.DRAIN:
                replica.is_drained = True
                self._table.record_event(replica, EventKind.ALLOCATION_DRAINED, f"{replica.name} is drained")
            case Action.STOP:
                self._failures.on_stopped(replica)
            case Action.REMOVE:
                replica.instance = None
            case _:
                assert_never(event.action)

    def _on_unavailable(self, replica: AllocationState, error: str) -> None:
        # The outcome is unknown, so it does not count as a failure; the next listing will show.
        self._table.report(replica, reason=error)
        replica.next_try_at = Instant(self._table.now + LIST_RETRY_S)
        self._listings.invalidate(replica.kind, replica.next_try_at)

    def _on_action_failed(self, replica: AllocationState, event: ActionEnded) -> None:
        if event.action in {Action.PREPARE, Action.LAUNCH}:
            if replica.must_end:
                return
            if event.is_final:
                self._failures.fail(replica, event.error)
                return
            replica.deaths += 1
            self._table.report(replica, has_failed_to_start=event.is_runtime_fault)
            if replica.deaths > _DISPLACED_TRIES_MAX:
                self._table.report(replica, is_displaced=False)
            first_s = self._config.backoff_first_s
            self._failures.back_off(replica, event.error, EventKind.ALLOCATION_START_FAILED, at_least_s=first_s)
        elif event.action is Action.DRAIN:
            replica.is_drained = True
        else:
            self._table.report(replica, reason=event.error)
            replica.next_try_at = Instant(self._table.now + self._config.backoff_first_s)

    def _on_running(self, replica: AllocationState, event: ActionEnded) -> None:
        is_adopted = event.action is Action.INSPECT and replica.launched_at is None
        if event.action is Action.LAUNCH:
            replica.restart_reason = ""
        replica.launched_at = self._table.now
        replica.is_drained = replica.is_exit_unexplained = replica.was_kept = False
        mark_running(replica, is_new_run=event.action is Action.LAUNCH)
        self._table.report(replica, has_failed_to_start=False, is_displaced=False, is_stop_overdue=False)
        if replica.early_exit or event.has_ended:
            # The exit may belong to this run or the previous one. Send no traffic until a listing confirms.
            replica.is_unsure = True
            self._list(replica.kind)
            return
        if replica.must_end or replica.assignment is None or replica.status is None:
            return
        started_at_ms = None if replica.instance is None else replica.instance.started_at_ms
        self._table.report(
            replica,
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
            self._table.report(replica, ready_since_ms=replica.status.ready_since_ms or self._table.wall)
        self._table.record_event(replica, kind, f"{replica.name} {verb}")
        self._table.start_probes(replica, event.endpoints)

    def _on_health(self, event: HealthChanged) -> None:
        replica = self._table.allocations.get(event.allocation)
        if replica is None or not replica.has_probes or not replica.is_running or replica.must_end:
            return
        warn = Severity.WARNING
        match event.verdict:
            case HealthVerdict.READY:
                if replica.status is not None and replica.status.is_ready:
                    return
                replica.has_served = True
                self._table.report(replica, is_ready=True, reason="", ready_since_ms=self._table.wall)
                self._table.record_event(replica, EventKind.ALLOCATION_READY, f"{replica.name} is ready")
            case HealthVerdict.STARTING:
                # A replica whose health check was changed keeps its traffic until there is a verdict.
                if replica.status is not None and not replica.status.is_ready:
                    self._table.report(replica, health=Health.STARTING, reason=event.reason)
            case HealthVerdict.PREPARING:
                self._table.report(replica, is_ready=False, health=Health.STARTING, reason=event.reason)
            case HealthVerdict.UNREADY | HealthVerdict.UNHEALTHY:
                health = Health.UNHEALTHY if event.verdict is HealthVerdict.UNHEALTHY else None
                self._table.report(replica, is_ready=False, health=health, reason=event.reason)
                message = f"{replica.name} is not ready: {event.reason}"
                self._table.record_event(replica, EventKind.ALLOCATION_UNHEALTHY, message, warn, reason=event.reason)
            case HealthVerdict.DEAD:
                self._table.stop_probes(replica)
                self._table.report(replica, is_ready=False, reason=event.reason)
                message = f"{replica.name} is being restarted: {event.reason}"
                self._table.record_event(replica, EventKind.ALLOCATION_UNHEALTHY, message, warn, reason=event.reason)
                replica.restart_reason = event.reason
                self._advance(replica)
            case _:
                assert_never(event.verdict)


def _may_be_final(spec: ServiceSpec, exited: InstanceExited) -> bool:
    is_always = spec.restart.policy is RestartPolicy.ALWAYS
    return spec.is_job or not is_always or depends_on_cause(spec.restart, exited.exit_code)
