"""Put a project's restores into words. Never blocks."""

from collections.abc import Iterator
from typing import Final

from orca.messages.times import format_time
from orca.model.ids import display_name
from orca.model.restores.views import RESTORE_STEPS, RestorePhase, RestorePlan, RestorePoint, RestoreStatus, SourceKind
from orca.model.units import format_duration
from orca.model.wording import PlanText

_SOURCES: Final = {SourceKind.SNAPSHOT: "snapshot", SourceKind.BACKUP: "backup", SourceKind.WAL: "backup and WAL"}


def restore_plan_text(plan: RestorePlan) -> PlanText:
    """Name the instant to which each volume returns, and the release that ran then."""
    rows = []
    omissions: list[str] = []
    for source in plan.sources:
        gap_s = (plan.at_ms - source.at_ms) // 1000
        earlier = f" ({format_duration(gap_s)} earlier)" if gap_s >= 1 else ""
        label = plan.labels.get(source.key, source.volume)
        rows.append((label, format_time(source.at_ms) + earlier, _SOURCES[source.kind]))
        omissions += (f"the backup of {source.volume} lacks {omission}" for omission in source.omissions)
    rows += [(volume, "stays as it is", "") for volume in plan.skipped]

    data = f"the data of {plan.volume}" if plan.volume else "its data"
    return PlanText(
        effect=f"stops {plan.project} and replaces {data}, which is kept for 7 days",
        columns=("Volume", "Returns to", "From"),
        rows=tuple(rows),
        lines=tuple(_restored_code(plan)),
        warnings=(*omissions, *plan.warnings),
    )


def _restored_code(plan: RestorePlan) -> Iterator[str]:
    ran = f"deploy {plan.release} ran then" if plan.release else "the deploy that ran then is not on record"
    yield ran if plan.services else f"{ran}; the services keep their present revisions"

    for service in plan.services:
        name = display_name(service.service)
        if service.revision is None or service.at_ms is None:
            yield f"  {name} did not run then, and {'is removed' if service.is_removed else 'stays stopped'}"
        else:
            yield f"  {name} returns to revision {service.revision} of {format_time(service.at_ms)}"
        if service.secrets:
            yield f"    with the earlier value of {', '.join(service.secrets)}"


def restore_status_text(status: RestoreStatus) -> str:
    """Say to which time a restore returns, who began it, and how far it is."""
    action = "undo back" if status.is_undo else "restore"
    if status.sources:
        # Volumes that come from backups each have their own time.
        oldest = format_time(min(source.at_ms for source in status.sources))
        newest = format_time(max(source.at_ms for source in status.sources))
        action += f" to {newest}" if oldest == newest else f" to between {oldest} and {newest}"

    step = RESTORE_STEPS[status.phase]
    if status.is_undo and status.phase is RestorePhase.DONE:
        step = "the replaced data is back"
    progress = "; ".join((step, *status.failure.splitlines()))
    return f"{action}, begun by {status.actor} at {format_time(status.began_at_ms)}: {progress}"


def restore_point_note(point: RestorePoint) -> str:
    """Say what happened just after a snapshot; empty for an ordinary one."""
    notes = [f"before deploy {release}" for release in point.before_releases]
    if point.is_before_restore:
        notes.append("before a restore")
    if point.is_before_update:
        notes.append("before an update")
    if point.is_left_by_update:
        notes.append("before a failed update was undone")
    if point.is_before_deletion:
        notes.append("before volumes were deleted")
    return ", ".join(notes)
