"""Decide the condition of services and projects, and count them. No I/O.

A node adds the results to its responses. The CLI calls these functions only for a node that is too old for that.
"""

from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from orca.model.failover.protection import ProtectionLevel
from orca.model.failover.reports import WEAR_BYTES_PER_HOUR
from orca.model.failover.views import FailoverState, FailoverView
from orca.model.ids import ServiceId
from orca.model.replicas.allocation import DesiredStatus, Health, Phase
from orca.model.services.run_names import owner_of
from orca.model.services.views import AllocationView, RolloutState, ServicesReply, ServiceView, StatusReply
from orca.model.wording import Condition, Remark, ServiceCounts, Tone

_DOWN: Final = Condition("down", "Down", Tone.BAD)
_RESTORING: Final = Condition("restoring", "Restoring", Tone.WARN)
_STOPPED: Final = Condition("stopped", "Stopped", Tone.MUTED)
_WEAR_LIMITED: Final = (
    f"held writes are slowed to spare the disks, because confirming them has written over {WEAR_BYTES_PER_HOUR >> 30} "
    "GiB an hour. Concurrent writes share that cost, so send them in batches or over several connections"
)
_WITHOUT_PATCHES: Final = (
    "held writes are slower until Orca is upgraded, because each takes a snapshot since a standby found a wrong patch"
)
_FAILOVER_TONES: Final = {
    FailoverState.DOWN: Tone.BAD,
    FailoverState.UNNEEDED: Tone.MUTED,
    FailoverState.HISTORY: Tone.MUTED,
}


def with_conditions[R: (StatusReply, ServicesReply)](reply: R) -> R:
    """Return `reply` with its conditions and counts. Its services must have their alerts."""
    without_data: set[ServiceId] = set()
    for view in reply.failover:
        if view.state is FailoverState.DOWN:
            without_data.update(view.services)

    services = {}
    for service in reply.services:
        condition = service_condition(service, is_data_down=service.id in without_data)
        services[service.id] = replace(service, condition=condition)
    _attach_runs(services)

    described = tuple(services.values())
    failover = tuple(
        replace(view, condition=_failover_condition(view), remarks=failover_remarks(view)) for view in reply.failover
    )
    return replace(reply, services=described, failover=failover, counts=count_services(described))


def _attach_runs(services: dict[ServiceId, ServiceView]) -> None:
    """Mark each run with its service, and make a scheduled service as healthy as its last run."""
    last_runs = {}
    for run in sorted(services.values(), key=lambda service: service.rollout.started_at_ms):
        owner = run.run_of or owner_of(run.id)
        if run.is_job and owner != run.id and owner in services:
            services[run.id] = replace(run, run_of=owner)
            last_runs[owner] = run

    for owner, run in last_runs.items():
        service = services[owner]
        if service.schedule is not None and not service.is_stopped and service_condition(run).tone is Tone.BAD:
            failed = replace(service_condition(service), label="Last run failed", tone=Tone.BAD)
            services[owner] = replace(service, condition=failed)


def service_condition(service: ServiceView, *, is_data_down: bool = False) -> Condition:
    """Return the condition that the node gave `service`, or else decide it."""
    if service.condition is not None:
        return service.condition
    if service.restore:
        return _RESTORING
    if service.is_stopped:
        return _STOPPED

    condition = _rollout_condition(service) or _settled_condition(service, is_data_down=is_data_down)
    if service.has_lost_data:
        return replace(condition, label="Data lost", tone=Tone.BAD)

    # An error alert overrides every state that looks fine.
    if service.degraded and not (service.is_job and condition.tone is Tone.BAD):
        says_why = condition.needs_attention or service.sleeps or service.rollout.state is RolloutState.AWAITING
        condition = Condition(condition.word if says_why else "degraded", "Degraded", Tone.BAD)

    # A service that is only starting is not down.
    if condition.needs_attention and _serves_nothing(service, is_data_down=is_data_down):
        return replace(_DOWN, word=condition.word)
    return condition


def _rollout_condition(service: ServiceView) -> Condition | None:
    """Return the condition of a service that sleeps, waits or has not completed its rollout."""
    rollout = service.rollout
    if service.sleeps:
        return Condition("asleep", "Asleep", Tone.MUTED)
    if rollout.state is RolloutState.FAILED:
        return Condition("failed", "Failed" if service.is_job else "Rollout failed", Tone.BAD)
    if rollout.is_paused:
        return Condition("paused", "Paused", Tone.WARN)
    if rollout.state is RolloutState.AWAITING:
        return Condition("awaiting", "Awaiting promotion", Tone.INFO)
    if service.blocked:
        return Condition("waiting", "Waiting", Tone.WARN)
    if rollout.state is not RolloutState.PROGRESSING:
        return None

    # Its alert takes a few seconds longer, and until then the count of services would contradict that of replicas.
    updated = (replica for replica in _wanted_replicas(service) if replica.revision == rollout.revision)
    if not service.degraded and any(map(_is_failing, updated)):
        return Condition("updating", "Rollout failing", Tone.WARN)

    label = "Rolling back" if rollout.is_way_back else "Rolling out"
    if service.is_job and any(replica.phase is Phase.RUNNING for replica in service.allocations):
        label = "Running"
    return Condition("updating", label, Tone.INFO)


def _settled_condition(service: ServiceView, *, is_data_down: bool) -> Condition:
    if service.schedule is not None:
        return Condition("scheduled", "Scheduled", Tone.MUTED)
    if service.is_job:
        return _job_condition(service)
    if service.replicas == 0:
        return Condition("healthy", "Scaled to zero", Tone.MUTED)
    if _serves_nothing(service, is_data_down=is_data_down):
        return _DOWN
    if service.postgres is not None and service.postgres.problem:
        return Condition("degraded", "Cannot fail over", Tone.WARN)
    if service.ready < service.replicas:
        return Condition("degraded", "Partly ready", Tone.WARN)
    return Condition("healthy", "Healthy", Tone.GOOD)


def _job_condition(job: ServiceView) -> Condition:
    phases = {replica.phase for replica in _wanted_replicas(job)}
    if Phase.FAILED in phases:
        return Condition("failed", "Failed", Tone.BAD)
    if phases <= {Phase.COMPLETED}:
        return Condition("completed", "Completed", Tone.MUTED)
    return Condition("running", "Running", Tone.INFO)


def _serves_nothing(service: ServiceView, *, is_data_down: bool) -> bool:
    if service.is_job or service.replicas == 0:
        return False
    rejects_writes = service.postgres is not None and not service.postgres.accepts_writes
    return service.ready == 0 or rejects_writes or is_data_down


def _wanted_replicas(service: ServiceView) -> list[AllocationView]:
    return [replica for replica in service.allocations if replica.desired is DesiredStatus.RUNNING]


def _is_failing(replica: AllocationView) -> bool:
    if replica.phase is Phase.COMPLETED:
        return False
    has_failed = replica.phase in {Phase.FAILED, Phase.BACKOFF} or replica.health is Health.UNHEALTHY
    return replica.silent_ms is not None or (has_failed and not replica.is_ready)


def count_services(services: Sequence[ServiceView]) -> ServiceCounts:
    """Count `services`. A run is not a service of its own: it counts through the condition of its schedule."""
    counted = [service for service in services if service.run_of is None]
    unhealthy = sum(service_condition(service).needs_attention for service in counted)
    text = "1 service" if len(counted) == 1 else f"{len(counted)} services"
    if unhealthy:
        text += f", {unhealthy} unhealthy"

    replicas: list[AllocationView] = []
    unplaced = 0
    for service in counted:
        wanted = _wanted_replicas(service)
        if service.is_job:
            replicas += filter(_is_failing, wanted)
        else:
            replicas += (replica for replica in wanted if replica.phase is not Phase.COMPLETED)
            unplaced += max(0, service.replicas - max(len(wanted), service.ready))

    return ServiceCounts(
        services=len(counted),
        unhealthy=unhealthy,
        replicas=len(replicas) + unplaced,
        ready=sum(replica.is_ready and not _is_failing(replica) for replica in replicas),
        failing=sum(map(_is_failing, replicas)),
        text=text,
    )


def project_condition(services: Sequence[ServiceView]) -> Condition:
    """Return the condition of a project with these services, which must not include runs."""
    if not services:
        return Condition("removed", "Removed", Tone.MUTED)
    if any(service.restore for service in services):
        return _RESTORING

    urgency = list(Tone)
    worst = min(map(service_condition, services), key=lambda condition: urgency.index(condition.tone))
    if worst.needs_attention:
        return Condition("unhealthy", "Needs attention", worst.tone)
    if worst.tone is Tone.INFO or not any(service.is_stopped for service in services):
        return worst

    is_idle = all(service.is_stopped or (service.is_job and service.schedule is None) for service in services)
    return _STOPPED if is_idle else Condition("partial", "Partly stopped", Tone.MUTED)


def _failover_condition(view: FailoverView) -> Condition:
    state = view.state
    # Other states, such as "down" or "switching", say more than "not protected" does.
    if view.protection is not None and state.is_settled:
        tone = Tone.GOOD if view.protection.level is ProtectionLevel.PROTECTED else Tone.WARN
        return Condition(view.protection.level.value, view.protection.label.capitalize(), tone)
    if view.is_history_only and state is FailoverState.UNPROTECTED:
        return Condition(state.value, "No history", Tone.WARN)
    return Condition(state.value, state.value.capitalize(), _FAILOVER_TONES.get(state, Tone.INFO))


def failover_remarks(view: FailoverView) -> tuple[Remark, ...]:
    """Return the problems of a project's failover and the exceptions to its protection, the most urgent first."""
    tone = Tone.BAD if view.state is FailoverState.DOWN else Tone.WARN
    remarks = [Remark(text, tone) for text in view.notices]
    if view.delay_problem:
        remarks.append(Remark(view.delay_problem, Tone.WARN))
    if view.is_wear_limited:
        remarks.append(Remark(_WEAR_LIMITED, Tone.WARN))
    if view.distrusts_patches:
        remarks.append(Remark(_WITHOUT_PATCHES, Tone.WARN))
    return tuple(remarks)
