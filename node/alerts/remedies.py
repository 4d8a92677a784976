"""Suggest the safe remedies that follow from an alert's diagnosed cause. No I/O.

A *safe* remedy is a reversible change that a user could make. It goes through the normal rollout, which stops no
working replica before its replacement is healthy. It changes the service in which the incident started:

- Start it, if it is a stopped dependency.
- Roll back to the last completed revision before the change that the diagnosis blames, which may be a neighbour's, if
  that leaves the service its data and the protection of it. Only a confirmed change is undone without an operator.
- Double the memory limit, if replicas reach it.
- Add 50% more replicas, if they reach their CPU limit or fill their request queue.
- Replace the replicas, if they hang, have used up their files or processes, or stay down after an outage or a shutdown.

A symptom alone, such as errors or slow responses, justifies none of these.
"""

from collections.abc import Collection
from typing import Final

from msgspec.structs import replace

from node.monitoring.alert_rules import RULES
from orca.model.alert import AlertRule, AlertState, AlertView, CauseKind, EvidenceKind
from orca.model.core_api_view import ServiceView
from orca.model.ids import ServiceId, SpecRevision, display_name
from orca.model.incident_evidence import ChangeSupport, RecentChange
from orca.model.remedy import Remedy, RemedyAction
from orca.model.rollout_settings import DeployStrategy
from orca.model.spec import ServiceSpec
from orca.model.units import Bytes, format_bytes

MEMORY_BYTES_MAX: Final = 2**36
REPLICAS_MAX: Final = 100
_RULES: Final = {action: {spec.rule for spec in RULES if action in spec.remedies} for action in RemedyAction}
_RESTARTING_RULES: Final = frozenset({AlertRule.CRASH_LOOP, AlertRule.OUT_OF_MEMORY, AlertRule.START_FAILED})
_ACTIONS: Final = ("orca rollback ", "orca restart ", "orca scale ", "orca start ")
_LEAKS: Final = frozenset({CauseKind.OPEN_FILES_LIMIT, CauseKind.PROCESS_LIMIT})
_OUTSIDE_REPLICAS: Final = {
    CauseKind.AUTHENTICATION: "A restart does not help, because new replicas would send the same credentials.",
    CauseKind.CORRUPT_DATA: "A restart does not help, because new replicas would read the same data.",
    CauseKind.DISK_FULL: "A restart frees no space, and only you know which files can go.",
    CauseKind.LOCKED: "More replicas do not help, because they would wait for the same lock.",
    CauseKind.REPLICATION: "Its replicas work, and new ones would wait for the same standbys.",
}
"""The causes that outlast any replica, each with the reason why it has no remedy."""


def service_to_fix(alert: AlertView) -> ServiceId | None:
    """Return the service whose change is to be undone, or else the one in which the incident started."""
    if _needs_only_restart(alert):
        return alert.service
    change = _change_to_undo(alert)
    return change.service if change else alert.root_service or alert.service


def remedies_of(
    alert: AlertView, service: ServiceView, spec: ServiceSpec, completed: Collection[SpecRevision]
) -> tuple[Remedy, ...]:
    """Return the remedies, most promising first. `service` is the `service_to_fix`.

    `completed` lists the fully rolled out revisions to which that service can safely return on its own.
    """
    if alert.state is not AlertState.FIRING or alert.is_recovering or alert.root_node:
        return ()
    # A restore stops the services whose data it replaces, and starts them again itself.
    if service.restore or _kind(alert) is CauseKind.REPLICATION:
        return ()

    if alert.service not in {None, service.id}:
        remedy = _remedy_of_root(alert, service, completed)
        # Someone stopped or deployed that service on purpose, and it has no alert of its own.
        return () if remedy is None else (replace(remedy, needs_operator=True),)
    if service.is_stopped:
        return ()

    found = (
        _rollback(alert, service, completed),
        _raise_memory(alert, service, spec),
        _scale(alert, service, spec),
        _restart(alert, service),
    )
    return tuple(remedy for remedy in found if remedy is not None)


def why_no_remedy(alert: AlertView) -> str:
    """Explain why an alert has no remedy, and what to do instead."""
    if alert.state is not AlertState.FIRING or alert.is_recovering:
        return "The cause has ended."

    if _command(alert).startswith(_ACTIONS):
        reason = "Orca cannot tell whether the next step is safe, so it is left to you."
    elif alert.root_node or alert.service is None:
        reason = "No change to a service can fix this."
    else:
        reason = _OUTSIDE_REPLICAS.get(
            _kind(alert), "Nothing shows that an action of Orca alone would remove the cause."
        )
    return f"{reason} {alert.next_step}".rstrip()


def _command(alert: AlertView) -> str:
    return alert.causes[0].command if alert.causes else ""


def _needs_only_restart(alert: AlertView) -> bool:
    return _command(alert) == f"orca restart {alert.subject}"


def _kind(alert: AlertView) -> CauseKind:
    return alert.causes[0].kind if alert.causes else CauseKind.OTHER


def _is_unexplained(alert: AlertView) -> bool:
    """Return whether neither a known cause nor a log line points away from the plain meaning of the symptom."""
    return _kind(alert) is CauseKind.OTHER and all(item.kind is not EvidenceKind.LOG for item in alert.evidence)


def _has_rule(alert: AlertView, rules: Collection[AlertRule]) -> bool:
    """Return whether the alert, or one of its service that was merged into it, comes from one of `rules`."""
    return any(rule is alert.rule or f"{rule.value}:{alert.service}" in alert.stands_for for rule in rules)


def _remedy_of_root(alert: AlertView, root: ServiceView, completed: Collection[SpecRevision]) -> Remedy | None:
    if root.is_job or root.schedule is not None:
        return None  # only another run can show whether a change helped
    if _kind(alert) is not CauseKind.DEPENDENCY_DOWN:
        return _rollback(alert, root, completed)

    name = display_name(root.id)
    because = f"it is stopped, and {alert.subject} needs it"
    if root.is_stopped:
        return Remedy(action=RemedyAction.START, service=root.id, text=f"start {name}", because=because)
    if not root.replicas and not root.sleeps:
        text = f"scale {name} from 0 to 1 replica"
        return Remedy(action=RemedyAction.SCALE, service=root.id, text=text, because=because, replicas=1)
    return None


def _rollback(alert: AlertView, service: ServiceView, completed: Collection[SpecRevision]) -> Remedy | None:
    change = _change_to_undo(alert)
    if change is None or change.service != service.id or alert.rule not in _RULES[RemedyAction.ROLLBACK]:
        return None
    before = max((revision for revision in completed if revision < change.revision), default=None)
    if before is None:
        return None
    return Remedy(
        action=RemedyAction.ROLLBACK,
        service=service.id,
        text=f"roll {display_name(service.id)} back to revision {before}, which was fully rolled out",
        because=f"the alert started after {change.text}",
        revision=before,
        # Later revisions would be undone too, and nothing speaks against them.
        needs_operator=change.support is not ChangeSupport.CONFIRMED or change.revision < service.revision,
    )


def _change_to_undo(alert: AlertView) -> RecentChange | None:
    """The diagnosis knows what a rollback would not undo, such as a secret that was changed separately."""
    return alert.blamed_change if _command(alert).startswith("orca rollback ") else None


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


def _restart(alert: AlertView, service: ServiceView) -> Remedy | None:
    if not _has_rule(alert, _RULES[RemedyAction.RESTART]) or alert.rule in _RESTARTING_RULES or service.is_job:
        return None

    if _kind(alert) in _LEAKS:
        because = "new replicas start below the limit that these have reached; if they leak, they will reach it again"
    elif _needs_only_restart(alert):
        because = "their work has stopped, and they do not resume it on their own"
    elif _is_unexplained(alert) and alert.rule is AlertRule.UNHEALTHY and alert.blamed_change is None:
        because = "they are running but not responding correctly"
    else:
        return None
    text = f"replace all replicas of {display_name(service.id)}"
    return Remedy(
        action=RemedyAction.RESTART,
        service=service.id,
        text=text,
        because=because,
        needs_operator=_needs_only_restart(alert),
    )
