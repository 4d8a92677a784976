"""Suggest safe remedies for an alert. No I/O.

A *safe* remedy is a reversible change that a user could make. It goes through the normal rollout, which stops no
working replica before its replacement is healthy.

- Roll back to the last completed revision, if the alert started with or soon after a newer one, and that
  leaves the service its data and the protection of it.
- Double the memory limit, if replicas reach it.
- Add 50% more replicas, if they are overloaded and no other cause is known.
- Replace the replicas, if they are running but not responding.

Other alerts, including all that concern no service, only get the commands of their possible causes.
"""

from collections.abc import Collection
from typing import Final

from node.monitoring.alert_rules import RULES
from orca.model.alert import AlertRule, AlertState, AlertView, CauseKind
from orca.model.core_api_view import ServiceView
from orca.model.ids import SpecRevision, display_name
from orca.model.remedy import Remedy, RemedyAction
from orca.model.rollout_settings import DeployStrategy
from orca.model.spec import ServiceSpec
from orca.model.units import Bytes, format_bytes

LATELY_MS: Final = 600_000
"""An alert that starts within this time after a deploy may be caused by it."""
MEMORY_BYTES_MAX: Final = 2**36
REPLICAS_MAX: Final = 100
_RULES: Final = {action: {one.rule for one in RULES if action in one.remedies} for action in RemedyAction}
_OVERLOAD: Final = frozenset({CauseKind.OTHER, CauseKind.CPU_LIMIT, CauseKind.TIMEOUT})
"""Causes that more replicas may relieve. They make others worse, such as a database's connection limit."""
_RESTARTING_RULES: Final = frozenset({AlertRule.CRASH_LOOP, AlertRule.OUT_OF_MEMORY, AlertRule.START_FAILED})


def remedies_of(
    alert: AlertView, service: ServiceView, spec: ServiceSpec, completed: Collection[SpecRevision]
) -> tuple[Remedy, ...]:
    """Return the applicable remedies, most promising first. `completed` lists retained, fully rolled out revisions."""
    if alert.state is not AlertState.FIRING or service.is_stopped:
        return ()
    if alert.root_service not in {None, service.id} or alert.root_node:
        return ()  # changing this service cannot fix its dependency or a host
    if alert.causes and alert.causes[0].kind is CauseKind.REPLICATION:
        return ()  # its replicas work, and new ones would wait for the same standbys
    found = [_rollback(alert, service, completed), _raise_memory(alert, service, spec), _scale(alert, service, spec)]
    if _has_rule(alert, _RULES[RemedyAction.RESTART]) and alert.rule not in _RESTARTING_RULES and not service.is_job:
        text = f"replace all replicas of {display_name(service.id)}"
        because = "they are running but not responding correctly"
        found.append(Remedy(action=RemedyAction.RESTART, service=service.id, text=text, because=because))
    return tuple(one for one in found if one is not None)


def _has_rule(alert: AlertView, rules: Collection[AlertRule]) -> bool:
    """Return whether the alert, or one of its service that was merged into it, comes from one of `rules`."""
    return any(one is alert.rule or f"{one.value}:{alert.service}" in alert.stands_for for one in rules)


def _rollback(alert: AlertView, service: ServiceView, completed: Collection[SpecRevision]) -> Remedy | None:
    before = max((one for one in completed if one < service.revision), default=None)
    began_ms = service.rollout.started_at_ms
    is_new = 0 <= alert.since_ms - began_ms <= LATELY_MS or _has_rule(alert, {AlertRule.ROLLOUT_FAILED})
    if before is None or not is_new or alert.rule not in _RULES[RemedyAction.ROLLBACK] or service.rollout.is_way_back:
        return None
    return Remedy(
        action=RemedyAction.ROLLBACK,
        service=service.id,
        text=f"roll {display_name(service.id)} back to revision {before}, the last one that was fully rolled out",
        because=f"the alert started soon after revision {service.revision} was deployed",
        revision=before,
    )


def _raise_memory(alert: AlertView, service: ServiceView, spec: ServiceSpec) -> Remedy | None:
    limit = spec.resources.memory_bytes
    if limit is None or alert.rule not in _RULES[RemedyAction.RAISE_MEMORY] or limit * 2 > MEMORY_BYTES_MAX:
        return None
    name, more = display_name(service.id), Bytes(limit * 2)
    return Remedy(
        action=RemedyAction.RAISE_MEMORY,
        service=service.id,
        text=f"raise the memory limit of {name} from {format_bytes(limit)} to {format_bytes(more)}",
        because="replicas are reaching their limit; also update the service file, or the next deploy will revert it",
        memory_bytes=more,
    )


def _scale(alert: AlertView, service: ServiceView, spec: ServiceSpec) -> Remedy | None:
    is_fixed = spec.is_global or spec.singleton is not None or service.is_job or bool(spec.mounts or spec.scale)
    is_fixed |= bool(service.image_volumes)
    if (
        not _has_rule(alert, _RULES[RemedyAction.SCALE])
        or is_fixed
        or spec.deploy.strategy is not DeployStrategy.ROLLING
    ):
        return None
    if any(one.kind not in _OVERLOAD for one in alert.causes[:1]):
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
