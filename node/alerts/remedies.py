"""Suggest the safe remedies that follow from an alert's diagnosed cause. No I/O.

A *safe* remedy is a reversible change that a user could make. It goes through the normal rollout, which stops no
working replica before its replacement is healthy:

- Start a stopped dependency.
- Roll back to the last completed revision before the change that is most suspect, which may be another service's, if
  that leaves the service its data and the protection of it.
- Double the memory limit, if replicas reach it.
- Add 50% more replicas, if they reach their CPU limit or fill their request queue.
- Replace the replicas, if they hang or are stuck, have used up their files or processes, or have stopped working.

A remedy is *advised* if it follows from what Orca observed. Any other is a guess, which an operator has to choose by
name. A remedy may be applied unattended only if the evidence confirms it, and it changes the service that both fails
and is at fault.
"""

from collections.abc import Collection
from typing import Final

from msgspec.structs import replace

from node.monitoring.alert_rules import RULES
from orca.model.alerts.incident_evidence import ChangeSupport
from orca.model.alerts.remedies import CauseFix, Remedy, RemedyAction
from orca.model.alerts.views import AlertRule, AlertState, AlertView, CauseKind, EvidenceKind
from orca.model.ids import ServiceId, SpecRevision, display_name
from orca.model.services.views import ServiceView
from orca.model.spec.rollout import DeployStrategy
from orca.model.spec.service import ServiceSpec
from orca.model.units import Bytes, format_bytes

MEMORY_BYTES_MAX: Final = 2**36
REPLICAS_MAX: Final = 100
_RULES: Final = {action: {spec.rule for spec in RULES if action in spec.remedies} for action in RemedyAction}
_RESTARTING_RULES: Final = frozenset({AlertRule.CRASH_LOOP, AlertRule.OUT_OF_MEMORY, AlertRule.START_FAILED})
_LEAKS: Final = frozenset({CauseKind.OPEN_FILES_LIMIT, CauseKind.PROCESS_LIMIT})
_MAY_BE_STUCK: Final = _LEAKS | {CauseKind.OTHER, CauseKind.APPLICATION_ERROR, CauseKind.DEPENDENCY_UNREACHABLE}
_OUTSIDE_REPLICAS: Final = {
    CauseKind.DISK_FULL: "A restart frees no space, and only you know which files can go.",
    CauseKind.REPLICATION: "Its replicas work, and new ones would wait for the same standbys.",
}
"""The observed causes that outlast any replica, each with the reason why it has no remedy."""


def services_to_fix(alert: AlertView) -> list[ServiceId]:
    """Return the services that may have a remedy for `alert`, the most promising first."""
    fixed = [cause.fix.service for cause in alert.causes if cause.fix is not None]
    services = (*fixed, alert.root_service, alert.service)
    return [service for service in dict.fromkeys(services) if service is not None]


def remedies_of(
    alert: AlertView, service: ServiceView, spec: ServiceSpec, completed: Collection[SpecRevision]
) -> tuple[Remedy, ...]:
    """Return the remedies that change `service`, one of the `services_to_fix`, most promising first.

    `completed` lists the fully rolled out revisions to which that service can safely return.
    """
    if alert.state is not AlertState.FIRING or alert.is_recovering or alert.root_node:
        return ()
    # A restore stops the services whose data it replaces, and starts them again itself.
    if service.restore or _kind(alert) is CauseKind.REPLICATION:
        return ()

    found = [_bring_back(alert, service)]
    is_at_fault = service.id == alert.service and alert.root_service in {None, service.id}
    if not service.is_stopped:
        found.append(_rollback(alert, service, completed))
        if is_at_fault:
            found += [_raise_memory(alert, service, spec), _scale(alert, service, spec)]
        found.append(_restart(alert, service, spec, is_at_fault=is_at_fault))

    # Someone stopped or deployed any other service on purpose, and it has no alert of its own.
    blamed = alert.blamed_change
    is_only_suspect = is_at_fault and (blamed is None or blamed.service == service.id)
    return tuple(remedy if is_only_suspect else replace(remedy, needs_operator=True) for remedy in found if remedy)


def why_no_remedy(alert: AlertView) -> str:
    """Explain why an alert has no remedy, and what to do instead."""
    if alert.state is not AlertState.FIRING or alert.is_recovering:
        return "The cause has ended."

    fix = _fix(alert) if alert.observed_cause or alert.blamed_change else None
    if fix is not None and fix.is_of_project:
        return f"Its services were released together, so undo the whole release with `{fix.command}`."
    if fix is not None:
        reason = "Orca cannot tell whether the next step is safe, so it is left to you."
    elif alert.root_node or alert.service is None:
        reason = "No change to a service can fix this."
    elif alert.observed_cause is not None and _kind(alert) in _OUTSIDE_REPLICAS:
        reason = _OUTSIDE_REPLICAS[_kind(alert)]
    else:
        reason = "Nothing shows that an action of Orca alone would remove the cause."
    return f"{reason} {alert.next_step}".rstrip()


def _fix(alert: AlertView) -> CauseFix | None:
    return alert.causes[0].fix if alert.causes else None


def _kind(alert: AlertView) -> CauseKind:
    return alert.causes[0].kind if alert.causes else CauseKind.OTHER


def _is_unexplained(alert: AlertView) -> bool:
    """Return whether neither a known cause nor a log line points away from the plain meaning of the symptom."""
    return _kind(alert) is CauseKind.OTHER and all(item.kind is not EvidenceKind.LOG for item in alert.evidence)


def _has_rule(alert: AlertView, rules: Collection[AlertRule]) -> bool:
    """Return whether the alert, or one of its service that was merged into it, comes from one of `rules`."""
    return any(rule is alert.rule or f"{rule.value}:{alert.service}" in alert.stands_for for rule in rules)


def _bring_back(alert: AlertView, service: ServiceView) -> Remedy | None:
    name = display_name(service.id)
    because = f"it is stopped, and {alert.subject} needs it"
    if _fix(alert) == CauseFix(action=RemedyAction.START, service=service.id):
        return Remedy(action=RemedyAction.START, service=service.id, text=f"start {name}", because=because)
    if _fix(alert) == CauseFix(action=RemedyAction.SCALE, service=service.id):
        text = f"scale {name} from 0 to 1 replica"
        return Remedy(action=RemedyAction.SCALE, service=service.id, text=text, because=because, replicas=1)
    return None


def _rollback(alert: AlertView, service: ServiceView, completed: Collection[SpecRevision]) -> Remedy | None:
    """The diagnosis knows what a rollback would not undo, such as a secret that was changed separately."""
    fixes = (cause.fix for cause in alert.causes if cause.fix is not None)
    fix = next((fix for fix in fixes if fix.action is RemedyAction.ROLLBACK), None)
    if fix is None or fix.service != service.id or fix.is_of_project:
        return None
    latest = fix.revision or service.revision - 1
    before = max((revision for revision in completed if revision <= latest), default=None)
    if before is None:
        return None

    change = alert.changes[0]
    because = f"{change.text}, and {change.reason}"
    if not change.is_blamed:
        because = f"the alert started after revision {change.revision}, but only the time points to it"
    if change.shared and change.service not in {alert.service, *alert.affected}:
        because += f"; a rollback does not undo what it wrote to {change.shared}"
    if service.is_job or service.schedule is not None:
        because += "; the earlier job will run again"

    # A rollback to a given revision undoes later ones too, and nothing speaks against those.
    is_certain = change.support is ChangeSupport.CONFIRMED and fix.revision is None
    return Remedy(
        action=RemedyAction.ROLLBACK,
        service=service.id,
        text=f"roll {display_name(service.id)} back to revision {before}, which was fully rolled out",
        because=because,
        revision=before,
        needs_operator=not is_certain or alert.rule not in _RULES[RemedyAction.ROLLBACK],
        is_guess=not change.is_blamed,
    )


def _raise_memory(alert: AlertView, service: ServiceView, spec: ServiceSpec) -> Remedy | None:
    limit = spec.resources.memory_bytes
    if limit is None or alert.rule not in _RULES[RemedyAction.RAISE_MEMORY] or limit * 2 > MEMORY_BYTES_MAX:
        return None
    more = Bytes(limit * 2)
    return Remedy(
        action=RemedyAction.RAISE_MEMORY,
        service=service.id,
        text=f"raise the memory limit of {display_name(service.id)} from {format_bytes(limit)} to {format_bytes(more)}",
        because="replicas are reaching their limit; also update the service file, or the next deploy will revert it",
        memory_bytes=more,
    )


def _scale(alert: AlertView, service: ServiceView, spec: ServiceSpec) -> Remedy | None:
    is_throttled = _kind(alert) is CauseKind.CPU_LIMIT and _has_rule(alert, _RULES[RemedyAction.SCALE])
    is_queueing = _is_unexplained(alert) and _has_rule(alert, {AlertRule.QUEUE_FULL})
    if not (is_throttled or is_queueing):
        return None

    is_fixed = spec.is_global or spec.singleton is not None or service.is_job or bool(spec.mounts or spec.scale)
    if is_fixed or service.image_volumes or spec.deploy.strategy is not DeployStrategy.ROLLING:
        return None

    more = service.replicas + max(1, service.replicas // 2)
    if service.ready < service.replicas or more > REPLICAS_MAX:
        return None  # the replicas already desired are not all ready
    return Remedy(
        action=RemedyAction.SCALE,
        service=service.id,
        text=f"scale {display_name(service.id)} from {service.replicas} to {more} replicas",
        because="all desired replicas are ready but overloaded",
        replicas=more,
    )


def _restart(alert: AlertView, service: ServiceView, spec: ServiceSpec, *, is_at_fault: bool) -> Remedy | None:
    text = f"restart all replicas of {display_name(service.id)}"
    because = "their work has stopped, and they do not resume it on their own"
    offer = Remedy(action=RemedyAction.RESTART, service=service.id, text=text, because=because, needs_operator=True)
    guess = replace(offer, because="this helps only if they hang or hold on to something broken", is_guess=True)
    if _fix(alert) == CauseFix(action=RemedyAction.RESTART, service=service.id):
        return offer if alert.observed_cause else guess

    blamed = alert.blamed_change
    if service.id != alert.service or service.is_job or (blamed is not None and blamed.service == service.id):
        return None  # new replicas would have the same fault
    if not _has_rule(alert, _RULES[RemedyAction.RESTART]) or alert.rule in _RESTARTING_RULES:
        return None

    # A thread that has ended stays dead, even after the cause of its error has gone.
    if _has_rule(alert, {AlertRule.WORK_STALLED}) or (alert.rule is AlertRule.SERVER_EXITED and alert.observed_cause):
        return offer
    if is_at_fault and _kind(alert) in _LEAKS and alert.observed_cause:
        because = "new replicas start below the limit that these have reached; if they leak, they will reach it again"
        return replace(offer, because=because, needs_operator=False)
    if is_at_fault and alert.rule is AlertRule.UNHEALTHY and _is_unexplained(alert):
        return replace(offer, because="they are running but not responding correctly", needs_operator=False)

    # A restart empties a tmpfs, and would find the same data in a volume.
    may_help = _kind(alert) in _MAY_BE_STUCK and not (spec.mounts and alert.rule is AlertRule.ERROR_SURGE)
    is_unchanged = all(change.support is ChangeSupport.UNRELATED for change in alert.changes)
    return guess if is_at_fault and may_help and is_unchanged else None
