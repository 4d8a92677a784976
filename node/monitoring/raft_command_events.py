"""Derive events from applied commands. No I/O.

Every node records these events. The second text of each `Wording` is its identity; see
`node.core.monitoring.event_identity`.
"""

from collections.abc import Iterator

import msgspec

from consensus.replica import AppliedCommand
from consensus.scheduler.job_results import completed_elsewhere
from consensus.scheduler.run_overlap import usual_run_of
from consensus.state.cluster import ClusterState
from consensus.state.commands import (
    Autoscale,
    BeginMaintenance,
    Command,
    CommitPlan,
    EndMaintenance,
    Eviction,
    PauseService,
    PromoteService,
    PutSecrets,
    PutServices,
    RemoveService,
    RestartService,
    ResumeService,
    RollbackService,
    RolloutUpdate,
    ScaleService,
    ServiceCommand,
    StartService,
    StopService,
)
from consensus.state.commands.services_and_plans import RollbackProject
from consensus.state.records.services import ServiceRecord
from node.core.monitoring.event_identity import EventDraft, Wording
from orca.model.deploys.requests import ChangeAction, ServiceChange
from orca.model.events import EventKind, Severity
from orca.model.ids import display_name
from orca.model.services.views import RolloutState

_REMOVED = EventKind.SERVICE_REMOVED, Wording("was removed", "was removed")
_CHANGES: dict[type[Command], tuple[EventKind, Wording]] = {
    PutServices: (EventKind.SERVICE_DEPLOYED, Wording("was deployed", "was deployed")),
    ScaleService: (EventKind.SERVICE_SCALED, Wording("was scaled", "was scaled")),
    StopService: (EventKind.SERVICE_STOPPED, Wording("was stopped", "was told to stop")),
    StartService: (EventKind.SERVICE_STARTED, Wording("was started", "was told to start")),
    RestartService: (EventKind.SERVICE_RESTARTED, Wording("was restarted", "was told to restart")),
    RollbackService: (EventKind.SERVICE_ROLLED_BACK, Wording("was rolled back", "was rolled back")),
    RollbackProject: (EventKind.SERVICE_ROLLED_BACK, Wording("was rolled back", "was rolled back")),
    PromoteService: (EventKind.ROLLOUT_PROMOTED, Wording("was promoted", "was promoted")),
    PauseService: (EventKind.ROLLOUT_PAUSED, Wording("was paused", "was paused")),
    ResumeService: (EventKind.ROLLOUT_RESUMED, Wording("was resumed", "was resumed")),
    BeginMaintenance: (EventKind.MAINTENANCE_BEGUN, Wording("was put into maintenance", "was put under maintenance")),
    EndMaintenance: (
        EventKind.MAINTENANCE_ENDED,
        Wording("was taken out of maintenance", "was taken out of maintenance"),
    ),
    RemoveService: _REMOVED,
    PutSecrets: (
        EventKind.SERVICE_RESTARTED,
        Wording("was restarted because a secret was changed", "gets new copies because a secret was changed"),
    ),
}


def events_of(state: ClusterState, applied: AppliedCommand) -> list[EventDraft]:
    """Return the events that `applied` causes; `state` is the state after it."""
    if applied.outcome.error or int(applied.outcome.revision) != int(applied.index):
        return []  # rejected, without effect, or a repeated request
    command, drafts = applied.command, list[EventDraft]()
    if isinstance(command, CommitPlan):
        drafts += _plan_events(state, command)
    elif isinstance(command, Autoscale):
        drafts += _scaling_events(state, command)
    elif isinstance(command, PutSecrets | ServiceCommand):
        changes = (one for one in applied.outcome.changes if one.action is not ChangeAction.NOTHING)
        drafts += (_change_event(type(command), change, command.actor) for change in changes)
    return [msgspec.structs.replace(draft, log_index=applied.index) for draft in drafts]


def _change_event(command: type[Command], change: ServiceChange, actor: str) -> EventDraft:
    kind, verb = _REMOVED if change.action is ChangeAction.REMOVE else _CHANGES[command]
    name, rest = display_name(change.service), f"by {actor}, revision {change.revision}"
    text = Wording(f"{name} {verb.message} {rest}", f"{name} {verb.identity} {rest}")
    return EventDraft(
        kind=kind,
        message=text,
        service=change.service,
        revision=change.revision,
        actor=actor,
        is_side_effect=command is PutSecrets,
    )


def _scaling_events(state: ClusterState, command: Autoscale) -> Iterator[EventDraft]:
    service, name = command.service, display_name(command.service)
    revision = state.services[service].current.revision
    if command.replicas != command.before:
        step = f"from {command.before} to {command.replicas}: {command.reason}"
        text = Wording(f"{name} was autoscaled {step}", f"{name} scales itself {step}")
        yield EventDraft(kind=EventKind.SERVICE_SCALED, message=text, service=service, revision=revision)
    if command.limit:
        text = Wording(
            f"{name} needs {command.wanted} replicas but is limited to {command.replicas}: {command.limit}",
            f"{name} wants {command.wanted} copies and has {command.replicas}: {command.limit}",
        )
        yield EventDraft(kind=EventKind.SCALE_LIMITED, message=text, severity=Severity.WARNING, service=service)
    elif command.was_limited:
        text = Wording(f"autoscaling of {name} is no longer limited", f"{name} has as many copies as it wants")
        yield EventDraft(kind=EventKind.SCALE_SETTLED, message=text, service=service)


def _plan_events(state: ClusterState, plan: CommitPlan) -> Iterator[EventDraft]:
    for one in plan.placements:
        yield EventDraft(
            kind=EventKind.ALLOCATION_PLACED,
            message=f"{display_name(one.service)}.{one.slot + 1} was placed on {_node_name(state, one.node)}",
            service=one.service,
            allocation=one.id,
            revision=one.revision,
        )
    for eviction in plan.evictions:
        yield _eviction_event(state, eviction)
    for update in plan.rollouts:
        yield from _rollout_events(state, update)
    if any(update.state is RolloutState.FAILED for update in plan.rollouts):
        yield from _automatic_rollback_events(state, plan)


def _eviction_event(state: ClusterState, eviction: Eviction) -> EventDraft:
    one, other = state.allocations[eviction.allocation], display_name(eviction.service)
    replica = f"{display_name(one.service)}.{one.slot + 1} on {_node_name(state, one.node)}"
    return EventDraft(
        kind=EventKind.ALLOCATION_EVICTED,
        message=Wording(
            f"{replica} was preempted by {other}, which has a higher priority",
            f"{replica} makes room for {other}, whose priority is higher",
        ),
        severity=Severity.WARNING,
        service=one.service,
        allocation=one.id,
        revision=one.revision,
    )


def _rollout_events(state: ClusterState, update: RolloutUpdate) -> Iterator[EventDraft]:
    name, severity = display_name(update.service), Severity.INFO
    message = identity = f"{name}: {update.message}"
    if update.state is RolloutState.COMPLETED:
        kind, message, identity = EventKind.ROLLOUT_COMPLETED, f"rollout of {name} completed", f"{name} is as wanted"
    elif update.state is RolloutState.FAILED:
        kind, severity = EventKind.ROLLOUT_FAILED, Severity.ERROR
    elif update.state is RolloutState.AWAITING:
        kind = EventKind.ROLLOUT_AWAITING
    elif update.promotes:
        kind = EventKind.ROLLOUT_PROMOTED
        message, identity = f"{name} was promoted automatically", f"{name} was promoted, as it was due"
    else:
        return
    text = Wording(f"{message} (revision {update.revision})", f"{identity} (revision {update.revision})")
    record, schedule = state.services.get(update.service), usual_run_of(state, update.service)
    # The rollout of a run that was stopped completes too.
    has_succeeded = schedule and record is not None and completed_elsewhere(record, ()) >= record.replicas > 0
    yield EventDraft(
        kind=kind,
        message=text,
        severity=severity,
        service=update.service,
        revision=update.revision,
        subject=schedule,
        exit_code=0 if has_succeeded else None,
    )


def _automatic_rollback_events(state: ClusterState, plan: CommitPlan) -> Iterator[EventDraft]:
    """One failure may roll back several services, and that of a pre-deploy job only others."""
    for record in state.service_table.where(_is_rolling_back):
        if record.current.at_ms != plan.at_ms:
            continue
        name, revision = display_name(record.id), record.current.revision
        yield EventDraft(
            kind=EventKind.SERVICE_ROLLED_BACK,
            message=Wording(
                f"{name} was rolled back automatically, revision {revision}",
                f"{name} was rolled back by itself, revision {revision}",
            ),
            severity=Severity.WARNING,
            service=record.id,
            revision=revision,
            actor="orca",
        )


def _node_name(state: ClusterState, node: str) -> str:
    return next((record.name for record in state.nodes.values() if record.id == node), node)


def _is_rolling_back(record: ServiceRecord) -> bool:
    return record.rollout.is_way_back
