"""Print the plan, the progress and the snapshots of `orca restore`."""

from typing import Final

from orca.backup_times import format_end, format_time
from orca.cli.output.console import Console
from orca.cli.output.text_layout import Column, clean
from orca.errors import ConflictError
from orca.exact_time import exact_time
from orca.model.ids import ProjectName, display_name
from orca.model.restore import (
    RESTORE_STEPS,
    RestorePhase,
    RestorePlan,
    RestorePoint,
    RestoreReply,
    RestoreStatus,
    SourceKind,
    split_failure,
)
from orca.model.units import format_duration

_SOURCES: Final = {SourceKind.SNAPSHOT: "snapshot", SourceKind.BACKUP: "backup", SourceKind.WAL: "backup and WAL"}


def show_plan(plan: RestorePlan, console: Console) -> None:
    """Print the instant to which each volume returns, and the release that ran then."""
    if console.as_json:
        console.data(plan)
        return
    rows = []
    for source in plan.sources:
        gap_s = (plan.at_ms - source.at_ms) // 1000
        earlier = f" ({format_duration(gap_s)} earlier)" if gap_s >= 1 else ""
        label = clean(plan.labels.get(source.key, source.volume))
        rows.append((label, format_time(source.at_ms) + earlier, _SOURCES[source.kind]))
    rows += [(clean(volume), "stays as it is", "") for volume in plan.skipped]
    console.table([Column("VOLUME"), Column("RETURNS TO"), Column("FROM")], rows)
    ran = f"deploy {plan.release} ran then" if plan.release else "the deploy that ran then is not on record"
    console.line(ran if plan.services else f"{ran}; the services keep their present revisions")
    for service in plan.services:
        name = clean(display_name(service.service))
        if service.revision is None or service.at_ms is None:
            console.line(f"  {name} did not run then, and {'is removed' if service.is_removed else 'stays stopped'}")
        else:
            console.line(f"  {name} returns to revision {service.revision} of {format_time(service.at_ms)}")
        if service.secrets:
            console.line(clean(f"    with the earlier value of {', '.join(service.secrets)}"))
    for source in plan.sources:
        for omission in source.omissions:
            console.warning(clean(f"the backup of {source.volume} lacks {omission}"))
    for warning in plan.warnings:
        console.warning(clean(warning))


def show_phase(project: ProjectName, phase: RestorePhase, console: Console) -> None:
    """Print a step of a restore. Its failure is an error of its own."""
    if not console.as_json and phase is not RestorePhase.FAILED:
        console.line(f"{clean(project)}: {RESTORE_STEPS[phase]}")


def failure_of(project: ProjectName, status: RestoreStatus) -> ConflictError | None:
    """Return the error of a restore that has ended or is stuck; None if all went well."""
    if not status.failure:
        return None
    cause, aftermath = split_failure(status.failure)
    message = f"the restore of {project} has failed: {status.failure}".replace("\n", "; ")
    if status.is_stuck:
        return ConflictError(message, hint="it goes on trying; remove the cause, or restore another time")
    if status.phase is RestorePhase.DONE:
        return ConflictError(f"the data of {project} is restored, but {cause}")
    return ConflictError(message, hint="see `orca status`" if aftermath else "nothing was changed")


def show_status(reply: RestoreReply, console: Console) -> None:
    """Print the state of the latest restore."""
    if console.as_json:
        console.data(reply)
        return
    if (status := reply.restore) is not None:
        text = "; ".join((RESTORE_STEPS[status.phase], *status.failure.splitlines()))
        console.line(clean(f"restore of {format_time(status.began_at_ms)} by {status.actor}: {text}"))
    if reply.undo_until_ms is not None:
        console.line(f"`orca restore {clean(reply.project)} --undo` works until {format_time(reply.undo_until_ms)}")


def show_snapshots(reply: RestoreReply, console: Console) -> None:
    """Print the times that select each snapshot, newest first, and the state of the latest restore."""
    if not console.as_json:
        later = (None, *reply.snapshots)
        rows = [(_selector(point, after), _note(point)) for point, after in zip(reply.snapshots, later, strict=False)]
        if rows:
            console.table([Column("SNAPSHOT"), Column("TAKEN")], rows)
        else:
            console.line(f"{clean(reply.project)} has no snapshots; add `x-orca: {{history: true}}` and deploy")
        console.line("`orca backup ls` lists the backups, whose times and IDs --at also takes", "dim")
    show_status(reply, console)


def _selector(point: RestorePoint, after: RestorePoint | None) -> str:
    if after is None or after.at_ms > (point.at_ms + 999) // 1000 * 1000:
        return format_end(point.at_ms)
    return exact_time(point.at_ms)


def _note(point: RestorePoint) -> str:
    notes = [f"before deploy {release}" for release in point.before_releases]
    if point.is_before_restore:
        notes.append("before a restore")
    if point.is_before_deletion:
        notes.append("before volumes were deleted")
    return ", ".join(notes)
