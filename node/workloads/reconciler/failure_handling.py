"""Handle allocations that exit, disappear or fail to start."""

from typing import Final, assert_never

import msgspec

from node.runtime.interface import DISPLACED, InstanceExited, InstanceState
from node.workloads.reconciler.events_and_effects import Action
from node.workloads.reconciler.exit_policy import ExitAction, depends_on_cause, describe_exit, exit_action
from node.workloads.reconciler.replica_state import AllocationState
from node.workloads.reconciler.replica_table import ReplicaTable
from orca.config import ReconcilerConfig
from orca.model.events import EventKind, Severity
from orca.model.replicas.allocation import Phase
from orca.model.replicas.failure_hints import describe_overdue_stop
from orca.model.spec.compose_labels import is_from_compose
from orca.model.spec.service import ContainerImage, RestartPolicy
from orca.model.units import Instant, WallMs, format_duration
from orca.timing.backoff import Backoff
from orca.timing.clock_rng_ids import Rng

_UNHEALTHY_EXIT_CODE: Final = 1
_DOCKER_STOP: Final = "stopped with `docker stop`; `orca start` or `docker start` starts it"
_REMOVED: Final = "its instance was removed outside Orca"


class FailureHandler:
    """Chooses between restart, completion and failure, and records the result in the replica table."""

    def __init__(self, books: ReplicaTable, config: ReconcilerConfig, rng: Rng) -> None:
        self._table = books
        self._config = config
        self._rng = rng

    def on_exit(self, replica: AllocationState, exited: InstanceExited, *, is_interrupted: bool | None = None) -> None:
        """Handle an exit. Unless the stop was requested, the restart policy applies.

        If the policy needs `is_interrupted` and that is None, the exit is left for `Action.EXPLAIN_EXIT`.
        """
        if replica.instance is not None:
            replica.instance = msgspec.structs.replace(
                replica.instance,
                state=InstanceState.EXITED,
                exit_code=exited.exit_code,
                is_oom_killed=exited.is_oom_killed,
                is_stopped_by_docker=exited.is_stopped_by_docker,
                detail=exited.detail,
            )
        self._table.stop_probes(replica)
        if replica.must_end or replica.action is Action.STOP or replica.assignment is None or replica.is_over:
            return
        if replica.is_suspended:  # it was meant to stop, perhaps under an earlier daemon
            replica.may_have_run = False
            return
        if replica.awaits_docker_start:
            self._report_docker_stop(replica)
            return
        restart = replica.assignment.spec.restart
        replica.is_exit_unexplained = is_interrupted is None and depends_on_cause(restart, exited.exit_code)
        if replica.is_exit_unexplained:
            self._table.report(replica, phase=Phase.STOPPING, is_ready=False, reason=describe_exit(exited))
            return
        replica.may_have_run = False
        replica.restart_reason = ""
        self._count_exit(replica)
        why, is_oom = describe_exit(exited), exited.is_oom_killed
        severity = Severity.INFO if exited.exit_code == 0 else Severity.WARNING
        self._table.record_event(
            replica,
            EventKind.ALLOCATION_EXITED,
            f"{replica.name} ended: {why}",
            severity,
            exited.exit_code,
            is_out_of_memory=is_oom,
        )
        self._table.report(replica, is_ready=False, exit_code=exited.exit_code, is_displaced=exited.detail == DISPLACED)
        match exit_action(restart, exited.exit_code, replica.deaths, is_interrupted=bool(is_interrupted)):
            case ExitAction.COMPLETE:
                self._table.report(
                    replica, phase=Phase.COMPLETED, is_ready=False, reason="", endpoints=(), next_start_at_ms=None
                )
                self._table.record_event(replica, EventKind.ALLOCATION_COMPLETED, f"{replica.name} completed")
            case ExitAction.FAIL:
                self.fail(replica, why, is_oom=is_oom)
            case ExitAction.RESTART:
                # An instance that this daemon never saw running ended with its host, which is no sign of a crash loop.
                is_inherited = replica.launched_at is None and not is_oom
                severity = Severity.INFO if is_inherited else Severity.WARNING
                self.back_off(replica, why, EventKind.ALLOCATION_RESTARTING, severity=severity, is_oom=is_oom)
            case other:
                assert_never(other)

    def _report_docker_stop(self, replica: AllocationState) -> None:
        """Leave the replica stopped, as Docker does: a backup tool may be copying its files."""
        if replica.status is None or replica.status.is_stopped_by_docker:
            return
        replica.restart_reason = ""
        self._table.report(
            replica, phase=Phase.PENDING, is_ready=False, is_stopped_by_docker=True, reason=_DOCKER_STOP, endpoints=()
        )
        self._table.record_event(replica, EventKind.ALLOCATION_STOPPED, f"{replica.name} was {_DOCKER_STOP}")

    def on_removed(self, replica: AllocationState) -> None:
        """Handle an instance that was removed externally."""
        was_running = replica.is_running
        replica.instance = None
        replica.is_prepared = False
        replica.may_have_run = False
        replica.is_unsure = False
        self._table.stop_probes(replica)
        if not was_running or replica.must_end or replica.is_over or replica.assignment is None:
            return
        replica.restart_reason = ""
        if replica.assignment.spec.restart.policy is RestartPolicy.NEVER:
            # Its result is unknown, and it must not run twice.
            self.fail(replica, _REMOVED)
            return
        self._count_exit(replica)
        self.back_off(replica, _REMOVED, EventKind.ALLOCATION_RESTARTING)

    def on_stop_overdue(self, replica: AllocationState) -> None:
        """Name `init: true` for a replica that is about to be killed: PID 1 ignores signals that it does not catch."""
        spec = None if replica.assignment is None else replica.assignment.spec
        if spec is None or not is_from_compose(spec) or not isinstance(spec.source, ContainerImage):
            return
        # A busy engine may still be cleaning up after an exit.
        if replica.is_running and not spec.source.init:
            self._table.report(replica, is_stop_overdue=True)
            message = describe_overdue_stop(replica.name)
            self._table.record_event(replica, EventKind.ALLOCATION_WARNED, message, Severity.WARNING)

    def on_stopped(self, replica: AllocationState) -> None:
        """Handle the completion of a requested stop."""
        self._table.stop_probes(replica)
        if replica.instance is not None:
            replica.instance = msgspec.structs.replace(replica.instance, state=InstanceState.EXITED)
        replica.may_have_run = False
        if not replica.must_end and replica.assignment is not None and replica.restart_reason:
            reason, replica.restart_reason = replica.restart_reason, ""
            self._count_exit(replica)
            # It was stopped for being unhealthy, so it counts as failed whatever its exit code.
            if exit_action(replica.assignment.spec.restart, _UNHEALTHY_EXIT_CODE, replica.deaths) is ExitAction.FAIL:
                self.fail(replica, reason)
            else:
                self.back_off(replica, reason, EventKind.ALLOCATION_RESTARTING)

    def back_off(
        self,
        replica: AllocationState,
        why: str,
        kind: EventKind,
        *,
        at_least_s: float = 0.0,
        severity: Severity = Severity.WARNING,
        is_oom: bool = False,
    ) -> None:
        """Schedule a retry and report the reason and delay."""
        assert replica.status is not None, f"{replica.id}: an orphan is not restarted"
        delay_s = max(at_least_s, backoff_s(replica.deaths, self._config, self._rng))
        self._table.report(
            replica,
            phase=Phase.BACKOFF,
            is_ready=False,
            reason=why,
            restarts=replica.status.restarts + 1,
            progress=None,
            endpoints=(),
            next_start_at_ms=WallMs(self._table.wall + int(delay_s * 1000)),
        )
        when = f"retrying in {format_duration(delay_s)}" if delay_s else "retrying now"
        message = f"{replica.name}: {why}; {when}"
        self._table.record_event(replica, kind, message, severity, is_out_of_memory=is_oom, reason=why)
        replica.next_try_at = Instant(self._table.now + delay_s) if delay_s else None

    def _count_exit(self, replica: AllocationState) -> None:
        ran_s = self._table.now - replica.launched_at if replica.launched_at is not None else 0.0
        replica.deaths = 1 if ran_s >= self._config.backoff_reset_s else replica.deaths + 1

    def fail(self, replica: AllocationState, why: str, *, is_oom: bool = False) -> None:
        """End the allocation for good."""
        self._table.report(replica, phase=Phase.FAILED, is_ready=False, reason=why, endpoints=(), next_start_at_ms=None)
        message = f"{replica.name} failed permanently: {why}"
        self._table.record_event(replica, EventKind.ALLOCATION_FAILED, message, Severity.ERROR, is_out_of_memory=is_oom)


def backoff_s(tries: int, config: ReconcilerConfig, rng: Rng) -> float:
    """Return the seconds to wait after `tries` consecutive exits.

    The first restart is immediate, so that a healthy service recovers quickly. Then the delay starts at
    `backoff_first_s` and doubles up to `backoff_max_s`, with 10% jitter to spread out replicas that exited together.
    """
    if tries <= 1:
        return 0.0
    return Backoff(config.backoff_first_s, config.backoff_max_s, jitter=(0.9, 1.1)).delay_s(tries - 2, rng.random())
