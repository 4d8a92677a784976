"""Print the progress and the snapshots of `orca restore`."""

from orca.cli.output.console import Console
from orca.cli.output.text_layout import Column, clean
from orca.errors import ConflictError
from orca.messages.restores import restore_point_note, restore_status_text
from orca.messages.times import exact_time, format_end, format_time
from orca.model.ids import ProjectName
from orca.model.restores.views import (
    RESTORE_STEPS,
    RestorePhase,
    RestorePoint,
    RestoreReply,
    RestoreStatus,
    split_failure,
)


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
        console.line(clean(status.text or restore_status_text(status)))
    if reply.undo_until_ms is not None:
        scope = "" if status is None or status.can_undo else ", and takes back the last restore that succeeded"
        until = format_time(reply.undo_until_ms)
        console.line(f"`orca restore {clean(reply.project)} --undo` works until {until}{scope}")


def show_snapshots(reply: RestoreReply, console: Console) -> None:
    """Print the times that select each snapshot, newest first, and the state of the latest restore."""
    if not console.as_json:
        later = (None, *reply.snapshots)
        rows = [
            (_selector(point, after), clean(point.note or restore_point_note(point)))
            for point, after in zip(reply.snapshots, later, strict=False)
        ]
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
