"""Put a project's restores, switchovers, standbys and previews into words. Never blocks.

A node sends these texts to its clients. The CLI calls the same functions where a response lacks them.
"""

from collections.abc import Collection, Iterator
from typing import Final

from orca.backup_times import format_time
from orca.model.failover_view import FailoverStandbyView, FailoverView
from orca.model.ids import display_name
from orca.model.preview import Allowance, CopyView
from orca.model.restore import RESTORE_STEPS, RestorePhase, RestorePlan, RestorePoint, RestoreStatus, SourceKind
from orca.model.units import format_bytes, format_duration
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


def switchover_text(view: FailoverView, target_name: str, *, accepts_loss: bool) -> PlanText:
    """Say what happens when the node `target_name` becomes the owner of a project."""
    project = view.project
    if target_name == view.owner_name:
        return PlanText(effect=f"changes nothing, because {target_name} is the owner of {project}")

    lines = [f"{target_name} takes over {', '.join(view.volumes)} from {view.owner_name}"]
    lines += (f"  {display_name(service)} moves to {target_name}" for service in view.services)
    if accepts_loss:
        effect = f"gives up the writes to {project} that the standby lacks, even those that clients saw succeed"
        return PlanText(effect=effect, lines=tuple(lines))

    warnings = list(view.losses_of_a_move)
    if view.is_history_only:
        warnings.append(f"the earlier snapshots of {project} do not move with it, and are deleted")
    effect = f"briefly stops the services that use the volumes of {project}, and loses no write to them"
    return PlanText(effect=effect, lines=tuple(lines), warnings=tuple(warnings))


def lag_text(standby: FailoverStandbyView, now_ms: int) -> str:
    """Say in a word or two how current a standby is."""
    if not standby.is_alive or standby.fault:
        return standby.fault or "unreachable"
    if not standby.has_data:
        return "no copy yet"
    if standby.behind_since_ms is not None:
        return f"{format_duration(max(1, round((now_ms - standby.behind_since_ms) / 1000)))} behind"
    return "current" if standby.is_following else "not following"


def withheld_text(allows: Collection[str]) -> str:
    """Format what a preview is not allowed as `no outgoing connections, no backups`."""
    names = {Allowance.OUTGOING: "outgoing connections"}
    withheld = (allowance for allowance in Allowance if allowance.value not in allows)
    return ", ".join(f"no {names.get(allowance, allowance.value)}" for allowance in withheld)


def preview_text(preview: CopyView, now_ms: int) -> str:
    """Format a preview as `preview of shop; at pr-7.shop.example; no outgoing connections; expires in 3d`."""
    if preview.is_expired:
        return f"preview of {preview.source}; is being deleted"

    expiry = "does not expire"
    if preview.expires_at_ms is not None:
        left_s = round((preview.expires_at_ms - now_ms) / 1000)
        expiry = f"expires in {format_duration(left_s)}" if left_s > 0 else "is due to be deleted"
    progress = f"did not get its data: {preview.failure}" if preview.failure else "getting its data"
    parts = (
        f"preview of {preview.source}",
        "" if preview.has_data else progress,
        f"at {', '.join(preview.domains)}" if preview.domains else "",
        withheld_text(preview.allows),
        "" if preview.budget_bytes is None else f"may grow by {format_bytes(preview.budget_bytes)}",
        expiry,
    )
    return "; ".join(filter(None, parts))
