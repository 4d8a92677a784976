"""Which of the safe actions may help against an alert. Pure.

*Safe* means that the cluster keeps its promises meanwhile: each is a change that a person could order, carried out by
the same rollout, which lets nothing go that works before its successor is healthy, and which can be taken back.

- Go back to the last revision whose rollout was completed, when the alert came with a newer one or soon after.
- Twice the memory limit, when copies reach it.
- Half as many copies again, when they have more to do than they can.
- Fresh copies, when they run and do not answer.

What is not on this list, or not of a service, has the commands of its possible causes and nobody who does it for you.
"""

from collections.abc import Collection
from typing import Final

from orca.model.alert import AlertRule, AlertState, AlertView
from orca.model.deploying import DeployStrategy
from orca.model.ids import SpecRevision, display_name
from orca.model.remedy import Remedy, RemedyAction
from orca.model.spec import ServiceSpec
from orca.model.units import Bytes, format_bytes
from orca.model.view import ServiceView

LATELY_MS: Final = 600_000
"""What begins so soon after a deploy may come from it."""
MEMORY_BYTES_MAX: Final = 2**36
COPIES_MAX: Final = 100
_OF_REVISION: Final = frozenset(
    {
        AlertRule.CRASH_LOOP,
        AlertRule.OUT_OF_MEMORY,
        AlertRule.START_FAILED,
        AlertRule.UNHEALTHY,
        AlertRule.ROLLOUT_FAILED,
        AlertRule.COPY_FAILED,
        AlertRule.ERROR_SURGE,
        AlertRule.SLOW_ANSWERS,
        AlertRule.MEMORY_PRESSURE,
    }
)
_OF_MEMORY: Final = frozenset({AlertRule.OUT_OF_MEMORY, AlertRule.MEMORY_PRESSURE})
_OF_LOAD: Final = frozenset({AlertRule.QUEUE_FULL, AlertRule.SLOW_ANSWERS})
_OF_COPIES: Final = frozenset({AlertRule.UNHEALTHY, AlertRule.ERROR_SURGE, AlertRule.SLOW_ANSWERS})


def remedies_of(
    alert: AlertView, service: ServiceView, spec: ServiceSpec, completed: Collection[SpecRevision]
) -> tuple[Remedy, ...]:
    """What may help, the likeliest first. `completed`: revisions that are kept and once were wholly rolled out."""
    if alert.state is not AlertState.FIRING or service.is_stopped:
        return ()
    found = [_rollback(alert, service, completed), _raise_memory(alert, service, spec), _scale(alert, service, spec)]
    if alert.rule in _OF_COPIES and not service.is_job:
        text = f"replace all copies of {display_name(service.id)} by fresh ones"
        because = "they run, and do not answer as they should"
        found.append(Remedy(action=RemedyAction.RESTART, service=service.id, text=text, because=because))
    return tuple(one for one in found if one is not None)


def _rollback(alert: AlertView, service: ServiceView, completed: Collection[SpecRevision]) -> Remedy | None:
    before = max((one for one in completed if one < service.revision), default=None)
    began_ms = service.rollout.started_at_ms
    is_new = 0 <= alert.since_ms - began_ms <= LATELY_MS or alert.rule is AlertRule.ROLLOUT_FAILED
    if before is None or not is_new or alert.rule not in _OF_REVISION or service.rollout.is_way_back:
        return None
    return Remedy(
        action=RemedyAction.ROLLBACK,
        service=service.id,
        text=f"bring revision {before} of {display_name(service.id)} back, the last that was wholly rolled out",
        because=f"it began soon after revision {service.revision} was deployed",
        revision=before,
    )


def _raise_memory(alert: AlertView, service: ServiceView, spec: ServiceSpec) -> Remedy | None:
    limit = spec.resources.memory_bytes
    if limit is None or alert.rule not in _OF_MEMORY or limit * 2 > MEMORY_BYTES_MAX:
        return None
    name, more = display_name(service.id), Bytes(limit * 2)
    return Remedy(
        action=RemedyAction.RAISE_MEMORY,
        service=service.id,
        text=f"let each copy of {name} use {format_bytes(more)} of memory instead of {format_bytes(limit)}",
        because="copies reach their limit; write it into the service's file, too, or the next deploy takes it back",
        memory_bytes=more,
    )


def _scale(alert: AlertView, service: ServiceView, spec: ServiceSpec) -> Remedy | None:
    is_fixed = spec.is_global or spec.singleton is not None or service.is_job or bool(spec.mounts or spec.scale)
    is_fixed |= bool(service.image_volumes)
    if alert.rule not in _OF_LOAD or is_fixed or spec.deploy.strategy is not DeployStrategy.ROLLING:
        return None
    more = service.replicas + max(1, service.replicas // 2)
    if service.ready < service.replicas or more > COPIES_MAX:
        return None  # those that are wanted already are not there
    return Remedy(
        action=RemedyAction.SCALE,
        service=service.id,
        text=f"run {more} copies of {display_name(service.id)} instead of {service.replicas}",
        because="all that are wanted are ready, and have more to do than they can",
        replicas=more,
    )
