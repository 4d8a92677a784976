"""Print the destinations of backups, what they hold, and the verifications."""

from collections.abc import Sequence
from typing import Final

from orca.cli.cluster.nodes_and_gossip import format_span
from orca.cli.output.console import Console
from orca.cli.output.text_layout import Column, clean
from orca.messages.times import format_end, format_time
from orca.model.backups.repository import (
    RepositoryView,
    StoredBackupsReply,
    StoredBackupView,
    StoredPartView,
    VerificationView,
)
from orca.model.backups.views import BackupsReply, BackupView, SavedVolumeView
from orca.model.units import format_bytes, format_duration

_CLOCK_SKEW_S: Final = 300
_METHODS: Final = {
    "postgres": "pg_basebackup",
    "snapshot": "snapshot",
    "stopped": "while stopped",
    "declared": "while running",
    "live": "while running",
}


def print_status(console: Console, reply: BackupsReply) -> None:
    """Print the schedule and latest results of every destination."""
    if not reply.recipient:
        console.line("backups require a recovery key; create one with `orca backup key --new`", "yellow")
    if reply.every_s is not None or reply.repository is None:
        _print_files(console, reply)
    if reply.repository is None:
        _print_left_out(console, reply.left_out)
    else:
        print_repository(console, reply.repository)
    if reply.overdue_s:
        console.line(f"the next backup is overdue by {format_span(reply.overdue_s * 1000)}", "yellow")


def _print_files(console: Console, reply: BackupsReply) -> None:
    """Print what a directory or command has received: the cluster's recent files, and each volume's latest."""
    files: list[tuple[str, BackupView | SavedVolumeView]] = [("cluster state", file) for file in reply.backups]
    files += [(file.volume, file) for file in reply.volumes]
    columns = (
        Column("CREATED", is_number=True),
        Column("CONTENT", shrinks_to=12),
        Column("NODE", shrinks_to=10),
        Column("SIZE", is_number=True),
        Column("LOCATION", shrinks_to=20),
    )
    rows = []
    for content, file in files:
        created, size = "never", ""
        if file.made_at_ms is not None:
            created = f"{format_span(max(0, reply.observation.at_ms - file.made_at_ms))} ago"
            size = format_bytes(file.size_bytes)
        rows.append([created, clean(content), clean(file.node), size, clean(file.place)])
    if rows:
        console.table(columns, rows)
    if reply.every_s is None:
        console.line("no backups are scheduled; set a repository with `orca backup repository URL`", "dim")
    else:
        console.line(f"backup files are written every {format_span(reply.every_s * 1000)}", "dim")
    if reply.failure:
        console.line(f"the last backup file failed: {clean(reply.failure)}", "red")
    for file in reply.volumes:
        subject = f"backup of {clean(file.volume)}"
        if file.failure:
            console.line(f"the last {subject} failed: {clean(file.failure)}", "red")
        elif file.overdue_s:
            console.line(f"the {subject} is overdue by {format_span(file.overdue_s * 1000)}", "yellow")


def _print_left_out(console: Console, reasons: dict[str, str]) -> None:
    for volume, reason in reasons.items():
        console.line(clean(f"not backed up: {volume}: {reason}"), "yellow")


def print_repository(console: Console, view: RepositoryView) -> None:
    """Print the settings and the latest results."""

    def how_often(seconds: int) -> str:
        return f"every {format_duration(seconds)}" if seconds else "on request"

    console.line(f"repository {clean(view.url)}, written by {clean(view.node)}")
    console.line(
        f"backs up {how_often(view.every_s)}, verifies {how_often(view.verify_every_s)}; keeps the last {view.keep}, "
        f"{view.keep_daily} daily and {view.keep_weekly} weekly",
        "dim",
    )
    if view.made_at_ms is None:
        console.line("no backup yet; `orca backup now` makes one and waits for it")
    else:
        console.line(f"latest backup: {view.backup}, begun at {format_time(view.made_at_ms)}")
    print_verifications(console, view.verifications)
    for volume, omissions in view.omissions.items():
        print_omissions(console, volume, omissions)
    print_problems(console, view)


def print_omissions(console: Console, volume: str, omissions: Sequence[str]) -> None:
    """Print the application's data that the backup of a volume does not hold."""
    for omission in omissions:
        console.line(clean(f"not in the backup of {volume}: {omission}"), "yellow")


def print_problems(console: Console, view: RepositoryView) -> None:
    """Print what the repository does not protect, and what a restore waits for."""
    if not view.is_off_hosts:
        console.line("the repository is on a node's own disk and would be lost with it", "yellow")
    _print_left_out(console, view.left_out)
    if view.failure:
        console.line(f"the last backup failed: {clean(view.failure)}", "red")
    if view.prune_failure:
        console.line(f"expired backups were not deleted: {clean(view.prune_failure)}", "yellow")
    if view.restore is not None:
        if view.restore.nodes_missing:
            console.line(f"the restore waits for more nodes to join: {view.restore.nodes_missing}", "yellow")
        for name, failure in view.restore.pending.items():
            console.line(clean(f"not restored yet: {name}{failure and ': '}{failure}"), "red" if failure else "yellow")


def print_backups(console: Console, backups: Sequence[StoredBackupView]) -> None:
    """Print one row for each backup."""
    numbers = (Column(title, is_number=True) for title in ("VOLUMES", "IMAGES", "SIZE", "NEW"))
    rows = [
        [
            clean(one.id),
            format_end(one.until_ms or one.made_at_ms),
            *(str(sum(part.kind == kind for part in one.parts)) for kind in ("volume", "image")),
            format_bytes(sum(part.size_bytes for part in one.parts)),
            format_bytes(one.added_bytes),
            "complete" if one.is_complete else "incomplete",
            clean(one.cluster),
        ]
        for one in backups
    ]
    if rows:
        console.table(
            (Column("BACKUP"), Column("DATA UP TO"), *numbers, Column("STATE"), Column("CLUSTER", shrinks_to=8)), rows
        )


def print_advice(console: Console, backups: Sequence[StoredBackupView], subject: str, now_s: float) -> None:
    """Say how to restore `subject` from the listed backups, and warn of those that a wrong clock has dated."""
    for backup in backups:
        if backup.made_at_ms > (now_s + _CLOCK_SKEW_S) * 1000:
            text = (
                f"backup {backup.id} is dated in the future, so a clock is or was wrong; it may not have the latest "
                "data, but `orca init --restore` takes it for the latest unless you add --at"
            )
            console.line(clean(text), "yellow")
    if backups:
        console.line(clean(f"to go back to one: orca restore {subject} --at BACKUP"), "dim")


def print_parts(console: Console, backups: Sequence[StoredBackupView]) -> None:
    """Print one row for each volume and image of each backup, and what the first backup leaves out."""
    columns = (
        Column("BACKUP"),
        Column("CONTENT", shrinks_to=16),
        Column("COPY"),
        Column("DATA UP TO"),
        Column("SIZE", is_number=True),
        Column("READ"),
    )
    rows = [
        [
            clean(one.id),
            *map(clean, (part.name, part.copy) if part.kind == "volume" else (f"image {part.copy}", "")),
            format_end(part.until_ms or part.made_at_ms),
            format_bytes(part.size_bytes),
            _describe_method(part),
        ]
        for one in backups
        for part in one.parts
    ]
    if rows:
        console.table(columns, rows)
    for part in backups[0].parts if backups else ():
        print_omissions(console, part.name, part.omissions)


def print_periods(console: Console, reply: StoredBackupsReply) -> None:
    """Print the periods to which each Postgres can be restored, and the gaps between them."""
    rows = []
    for earlier, period in zip((None, *reply.periods), reply.periods, strict=False):
        names = [clean(period.volume), clean(period.copy)]
        if earlier is not None and (earlier.volume, earlier.copy) == (period.volume, period.copy):
            rows.append([*names, format_time(earlier.until_ms), format_end(period.from_ms), "gap"])
        from_text = format_end(period.from_ms)
        rows.append([*names, from_text, max(from_text, format_time(period.until_ms)), "any second"])
    if rows:
        columns = (Column("POSTGRES", shrinks_to=16), Column("COPY"), Column("FROM"), Column("TO"), Column("RESTORES"))
        console.table(columns, rows)
    for volume, reason in reply.wal_problems.items():
        console.line(clean(f"the WAL of {volume} is not archived: {reason}"), "yellow")
    for snapshot in reply.unread_snapshots:
        console.line(clean(f"this list is incomplete: restic cannot read snapshots/{snapshot}"), "yellow")


def _describe_method(part: StoredPartView) -> str:
    pause = f", paused {format_duration(part.pause_ms / 1000)}" if part.pause_ms else ""
    return _METHODS.get(part.method, "") + pause


def print_verifications(console: Console, results: Sequence[VerificationView]) -> None:
    """Print one line for each result."""
    if results:
        console.line(f"verification of backup {results[-1].backup} at {format_time(results[-1].at_ms)}:")
    for one in results:
        where = f" on {one.node_name}" if one.node_name else ""
        outcome, style = ("restored and healthy", "green") if one.is_healthy else ("files intact", "")
        text = f"{outcome}{where} in {format_duration(round(one.duration_ms / 1000, 1))}"
        if one.failure:
            text, style = f"failed{where}: {one.failure}", "red"
        console.line("  " + clean(f"{one.subject}: {text}" + (f" ({one.note})" if one.note else "")), style)
