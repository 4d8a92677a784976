"""The reconciler's state for one allocation."""

import msgspec

from node.runtime.interface import Instance, InstanceExited, InstanceState
from node.workloads.reconciler.events_and_effects import Action, Assignment
from orca.model.ids import AllocationId, LeaseEpoch, display_name
from orca.model.replicas.allocation import TERMINAL_PHASES, AllocationStatus, DesiredStatus
from orca.model.spec.service import RuntimeKind
from orca.model.units import Instant


class AllocationState(msgspec.Struct, kw_only=True):
    """One allocation: its assignment (None for an orphan), its instance and the action in flight.

    `deaths` counts consecutive exits and resets after a long run; the status has the total. `early_exit`: an exit of
    this or the previous run was reported during an action. `is_unsure`: the instance's state is unknown, so nothing is
    done before the next listing. `may_have_run`: it was or may have been started, and that run's exit has not been
    handled. `touched` is the last step that updated the instance; an older listing must not override it.
    `is_exit_unexplained`: the restart policy needs to know what caused the last exit. `was_kept`: it has ended
    without the removal of its instance.
    """

    id: AllocationId
    kind: RuntimeKind
    assignment: Assignment | None
    status: AllocationStatus | None
    instance: Instance | None = None
    action: Action | None = None
    early_exit: bool = False
    is_unsure: bool = False
    may_have_run: bool = False
    is_exit_unexplained: bool = False
    touched: int = 0
    is_prepared: bool = False
    is_drained: bool = False
    was_kept: bool = False
    has_probes: bool = False
    has_served: bool = False
    deaths: int = 0
    restart_reason: str = ""
    launched_at: Instant | None = None
    launched_fence: LeaseEpoch | None = None
    next_try_at: Instant | None = None

    @property
    def must_end(self) -> bool:
        """Whether it must stop."""
        if self.assignment is None:
            return True
        stops = self.assignment.allocation.desired is DesiredStatus.STOPPED and not self.assignment.permit.is_needed
        return stops or self.is_permit_revoked

    @property
    def is_permit_revoked(self) -> bool:
        """Whether its permit has been revoked."""
        return self.assignment is not None and self.assignment.permit.is_over

    @property
    def is_suspended(self) -> bool:
        """Whether it must stop, but keep its instance."""
        return self.assignment is not None and self.assignment.permit.is_suspended

    @property
    def has_lost_lease(self) -> bool:
        """Whether it lost its lease and must stop without draining."""
        return self.is_permit_revoked and self.assignment is not None and self.assignment.spec.singleton is not None

    @property
    def may_launch(self) -> bool:
        """Whether its permit allows a start; a singleton needs its lease."""
        if self.assignment is None:
            return True
        is_alone = self.assignment.spec.singleton is not None
        return not self.assignment.permit.must_wait and (not is_alone or self.fence is not None)

    @property
    def fence(self) -> LeaseEpoch | None:
        """The fencing token of its lease, if it has one."""
        return None if self.assignment is None else self.assignment.permit.fence

    @property
    def wait_reason(self) -> str:
        """The reason why it may not start."""
        why = "" if self.assignment is None else self.assignment.permit.why
        return why or "waiting for its lease"

    @property
    def has_stale_fence(self) -> bool:
        """Whether a singleton's instance was created under a different lease, or without one."""
        if self.assignment is None or self.instance is None or self.assignment.spec.singleton is None:
            return False
        return self.instance.fence != self.fence

    @property
    def is_over(self) -> bool:
        """Whether it is in a terminal phase."""
        return self.status is not None and self.status.phase in TERMINAL_PHASES

    @property
    def is_running(self) -> bool:
        """Whether the runtime reports it as running."""
        return self.instance is not None and self.instance.state is InstanceState.RUNNING

    @property
    def has_exited(self) -> bool:
        """Whether the runtime reports it as exited."""
        return self.instance is not None and self.instance.state is InstanceState.EXITED

    @property
    def awaits_docker_start(self) -> bool:
        """Whether `docker stop` has stopped it. Its exit stays unhandled, so the restart policy does not apply yet."""
        if self.instance is None or self.assignment is None or self.assignment.spec.is_job:
            return False
        return self.may_have_run and self.has_exited and self.instance.is_stopped_by_docker

    @property
    def name(self) -> str:
        """The display name, such as `web.1`."""
        if self.assignment is None:
            return str(self.id)
        allocation = self.assignment.allocation
        return f"{display_name(allocation.service)}.{allocation.slot + 1}"


def exit_event_of(replica: AllocationState) -> InstanceExited:
    """Build the exit event from the listed instance, which must have exited."""
    instance = replica.instance
    assert instance is not None, f"{replica.name} has no instance"
    return InstanceExited(
        allocation=replica.id,
        exit_code=instance.exit_code or 0,
        is_oom_killed=instance.is_oom_killed,
        is_stopped_by_docker=instance.is_stopped_by_docker,
        detail=instance.detail,
    )


def is_other_run(before: Instance | None, now: Instance) -> bool:
    """Return whether two observations of an instance are definitely from different runs."""
    if before is None or before.started_at_ms is None or now.started_at_ms is None:
        return False
    return before.started_at_ms != now.started_at_ms


def is_earlier_exit(before: Instance | None, now: Instance) -> bool:
    """Return whether an instance that had exited shows no sign of another run.

    Docker gives a container that it fails to start a new exit code, but never 0.
    """
    if before is None or before.state is not InstanceState.EXITED or now.state is not InstanceState.EXITED:
        return False
    return not is_other_run(before, now) and (now.exit_code != 0 or before.exit_code == 0)


def mark_kept(replica: AllocationState) -> None:
    """Record that a stopped instance stays. Its next start is judged like that of a new one."""
    replica.was_kept = True
    replica.may_have_run = False
    replica.is_exit_unexplained = False
    replica.has_served = False
    replica.deaths = 0
    replica.restart_reason = ""


def mark_running(replica: AllocationState, *, is_new_run: bool) -> None:
    """Record that a launch or inspection found the instance running."""
    replica.may_have_run = True
    if replica.instance is not None:
        started_at_ms = None if is_new_run else replica.instance.started_at_ms
        fence = replica.launched_fence if is_new_run else replica.instance.fence
        replica.instance = msgspec.structs.replace(
            replica.instance, state=InstanceState.RUNNING, exit_code=None, started_at_ms=started_at_ms, fence=fence
        )
    elif replica.assignment is not None:
        allocation = replica.assignment.allocation
        replica.instance = Instance(
            allocation=replica.id,
            service=allocation.service,
            revision=allocation.revision,
            template=allocation.template,
            state=InstanceState.RUNNING,
            fence=replica.launched_fence,
        )
