"""Print volumes, and the progress and outcome of their moves."""

from collections.abc import Sequence
from datetime import UTC, datetime

from orca.cli.output.console import Console
from orca.cli.output.failover import show_failover, standbys_text
from orca.cli.output.response_tables import age
from orca.cli.output.text_layout import Cell, Column, clean
from orca.model.backups.views import SavedVolumeView
from orca.model.ids import display_name
from orca.model.units import format_bytes, format_duration
from orca.model.volumes.views import (
    MovePhase,
    StandbyView,
    VolumeMoveView,
    VolumesReply,
    VolumeView,
    describe_lost_span,
    describe_phase,
)


def volumes_table(reply: VolumesReply, console: Console) -> None:
    """Print one row for each volume and node, then whatever needs attention."""
    columns = (
        *(Column("VOLUME", shrinks_to=16), Column("NODE", shrinks_to=6), Column("SIZE", is_number=True)),
        *(Column("USED BY", shrinks_to=10), Column("LAST BACKUP"), Column("STANDBY", shrinks_to=10)),
    )
    rows: list[list[Cell | str]] = []
    pooled = {volume: view for view in reply.failover for volume in view.volumes}
    for volume in reply.volumes:
        users = ", ".join(dict.fromkeys(display_name(one.service) for one in volume.mounts))
        for place in volume.locations or (None,):
            name = "-" if place is None else clean(place.node_name)
            backup_ms = None if place is None else place.last_backup_at_ms
            standby = volume.standby if volume.standby and volume.standby.source == name else None
            role = f"Postgres {clean(place.postgres_role)}" if place and place.postgres_role else "-"
            if volume.id in pooled and place is not None and place.node == pooled[volume.id].owner:
                role = standbys_text(pooled[volume.id], reply.observation.at_ms) or "-"
            rows.append(
                [
                    clean(volume.id),
                    "shared"
                    if volume.is_shared
                    else Cell(f"{name} (lost)", "red")
                    if place and place.lost_at_ms
                    else name,
                    "-" if place is None or place.size_bytes is None else format_bytes(place.size_bytes),
                    clean(users) or (Cell("orphan", "yellow") if volume.is_orphan else "another project"),
                    "-" if backup_ms is None else f"{age(backup_ms, reply.observation.at_ms)} ago",
                    role if standby is None else _standby_cell(standby),
                ]
            )
    if rows:
        console.table(columns, rows)
    else:
        console.line("no volumes", "dim")
    for volume in reply.volumes:
        for line in _notes(volume):
            console.line(clean(f"{volume.id}: {line}"), "yellow")
    projects = {volume.project for volume in reply.volumes}
    show_failover((view for view in reply.failover if view.project in projects), reply.observation.at_ms, console)
    if reply.unreachable:
        console.problem(clean(f"warning: no sizes from {', '.join(reply.unreachable)}: no response"), "yellow")


def _standby_cell(standby: StandbyView) -> Cell:
    held = "no copy" if standby.age_s is None else f"{format_duration(round(standby.age_s))} old"
    text = clean(f"{standby.target}, {held}")
    return Cell(f"{text} (stale)", "red") if standby.is_stale else Cell(text, "")


def _notes(volume: VolumeView) -> list[str]:
    notes, move = leftover_lines(volume), volume.move
    is_promoted = move is not None and move.is_promotion and move.phase in {MovePhase.STARTING, MovePhase.DONE}
    if notes and is_promoted and move is not None and move.data_at_ms is not None:
        notes.insert(0, f"the promotion kept {_loss_text(move, move.data_at_ms)}")
    if volume.move is not None and not volume.move.phase.is_over:
        notes.append(progress_text(volume.move))
    if volume.standby is not None and volume.standby.failure:
        notes.append(f"the last refresh of its file standby failed: {volume.standby.failure}")
    if volume.split:
        notes.append(f"it {volume.split}")
    return notes


def leftover_lines(volume: VolumeView) -> list[str]:
    """Describe the data that nodes have set aside or have yet to clean up."""
    lines = []
    for one in volume.leftovers:
        if one.path:
            lines.append(
                f"data is set aside on {one.node_name} in {one.path}, and may have writes that exist nowhere else; "
                f"take what you need from there before you delete it with `orca volume rm {volume.id} --set-aside`"
            )
        elif one.failure:
            lines.append(f"{one.node_name} cannot clean up its old data: {one.failure}")
        else:
            lines.append(
                f"{one.node_name} has yet to {'set aside' if one.action == 'set-aside' else 'delete'} its old data"
            )
    return list(dict.fromkeys(lines))


def removal_line(
    volume: VolumeView, saved: Sequence[SavedVolumeView], *, is_set_aside: bool, source: str | None = None
) -> str:
    """Describe what `orca volume rm` is about to do, and the last backup. `saved` are the scheduled backups."""
    if source is not None:
        if volume.path or volume.docker_name:
            return f"This forgets the copy of volume {volume.id} on {source}; its files stay there."
        return f"This deletes the copy of volume {volume.id} on {source}, including files that no other copy has."
    nodes = ", ".join(one.node_name for one in volume.locations) or "every node"
    if is_set_aside:
        places = ", ".join(f"{one.path} on {one.node_name}" for one in volume.leftovers if one.path)
        # The volume's backups were made from the data that is in use, so they say nothing about this data.
        return (
            f"This deletes the set-aside data of volume {volume.id} ({places or 'none'}), "
            "including writes that no other copy or backup has."
        )
    if volume.path or volume.docker_name:
        action = f"forgets volume {volume.id}; its files stay on {nodes}"
    else:
        action = f"deletes volume {volume.id} and its data on {nodes}"
    times = [one.last_backup_at_ms for one in volume.locations if one.last_backup_at_ms is not None]
    scheduled = [(one.made_at_ms, one.place) for one in saved if one.volume == volume.id and one.made_at_ms is not None]
    times += [at_ms for at_ms, _ in scheduled]
    if not times:
        return f"This {action}. It has no backup."
    text = f"This {action}. Its last backup is from {time_text(max(times))}"
    return f"{text}; the last scheduled one is {max(scheduled)[1]}." if scheduled else f"{text}."


def progress_text(move: VolumeMoveView) -> str:
    """Describe an unfinished move."""
    text = describe_phase(move.phase, move.target, move.copied_bytes, move.total_bytes)
    return f"{text}; {move.message}" if move.message else text


def time_text(at_ms: int) -> str:
    """Format a time that data is current to. It is rounded down, so the data is at least that recent."""
    return datetime.fromtimestamp(at_ms // 1000, UTC).strftime("%Y-%m-%d %H:%M:%S UTC")


def _loss_text(move: VolumeMoveView, data_at_ms: int) -> str:
    """State a length only once the former owner has stopped. Before that, any figure could be too small."""
    text = f"everything written before {time_text(data_at_ms)}; every later write on {move.source} is lost"
    if move.lost_until_ms is None:
        return f"{text}, including any that it accepts until it reconnects"
    text += f": at most {describe_lost_span(data_at_ms, move.lost_until_ms)} of writes"
    if move.last_write_at_ms is None:
        return text
    if move.last_write_at_ms < data_at_ms:
        return f"{text}, and its files show no change after the copy"
    return f"{text}, and its files last changed {describe_lost_span(data_at_ms, move.last_write_at_ms)} after the copy"


def outcome_lines(move: VolumeMoveView) -> list[str]:
    """Describe a move whose target owns the volumes."""
    names = ", ".join(move.volumes)
    if move.is_promotion and move.data_at_ms is not None:
        return [f"promoted the file standby of {names} on {move.target}", f"it has {_loss_text(move, move.data_at_ms)}"]
    size = format_bytes(move.total_bytes)
    moved = f"moved {names} ({size}) from {move.source} to {move.target}"
    return [moved] if move.phase is MovePhase.DONE else [f"{move.target} owns {names}"]
