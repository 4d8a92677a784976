"""Find what a project that fails over would lack because of the services of other projects. No I/O."""

from collections.abc import Iterable, Iterator
from typing import Final

from consensus.scheduler.failover.call_gaps import CallGaps
from consensus.scheduler.failover.service_gaps import service_gaps
from consensus.verdict.dependencies import Dependencies
from consensus.verdict.loss import Loss
from orca.model.failover.protection import GapKind, ProtectionGap
from orca.model.ids import display_name
from orca.model.spec.service import ServiceSpec

_LOSES_WRITES: Final = frozenset({GapKind.MEMORY, GapKind.CALL})


def dependency_gaps(
    loss: Loss, host: str, specs: Iterable[ServiceSpec], dependencies: Dependencies, calls: CallGaps
) -> Iterator[ProtectionGap]:
    """Yield a gap for each service of another project that `specs` name, and that would not survive `host`.

    A gap names only that service and not those behind it, because the reader's token may be limited to one project.
    """
    for spec in specs:
        for named in dependencies.direct(spec.id):
            if dependencies.serving[named].project == spec.project:
                continue

            # The project's own services have gaps of their own, also where a dependency leads back to them.
            needed = [loss.before.services[service] for service in dependencies.closure([named])]
            foreign = [record for record in needed if record.spec.project != spec.project]
            if any(map(loss.stays_down, foreign)):
                effect = "would stay down"
            elif any(_loses_writes(loss, record.spec, calls) for record in foreign):
                effect = "may lose acknowledged writes"
            else:
                continue
            yield ProtectionGap(
                kind=GapKind.DEPENDENCY,
                problem=f"{spec.name} depends on {display_name(named)}, which {effect} without {host}",
                fix="protect that service and those that it needs; `orca doctor --if-lost` shows how",
            )


def _loses_writes(loss: Loss, spec: ServiceSpec, calls: CallGaps) -> bool:
    """Return whether a service fails over, but without all that it has acknowledged to its callers."""
    group = loss.hit_group(spec.project)
    if group is None or group.owner not in loss.nodes:
        return False
    return any(gap.kind in _LOSES_WRITES for gap in (*service_gaps(spec), *calls.of_project([spec])))
