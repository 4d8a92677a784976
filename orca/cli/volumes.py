"""`orca volume`: list, inspect, remove and move volumes, and manage their standbys."""

from typing import TYPE_CHECKING, Any, Final

from orca.cli.name_completion import complete_member
from orca.cli.parser_and_dispatch import Session, argument, option, subcommand

if TYPE_CHECKING:
    from orca.cli.console import Console
    from orca.client import NodeClient
    from orca.model.backup import SavedVolumeView
    from orca.model.volume_view import VolumeChangeReply, VolumeMoveView, VolumeView

TIMEOUT: Final = "24h"
HEALTH_TIMEOUT_S: Final = 300.0
"""How long a move waits for its replicas to become healthy on the target."""
REMOVAL_TIMEOUT: Final = "1m"
_OPTIONS: Final = {
    "ls": ("--orphans",),
    "inspect": (),
    "rm": ("--from", "--set-aside", "--yes", "--timeout"),
    "move": ("--to", "--from", "--cancel", "--detach", "--timeout"),
    "standby": ("--to", "--from", "--every", "--max-pause", "--off", "--detach", "--timeout"),
    "promote": ("--from", "--detach", "--timeout"),
}
_USAGE: Final = "ls | inspect NAME... | rm NAME... | move NAME | standby NAME | promote NAME"


@subcommand(
    "volume",
    argument("words", nargs=-1, metavar="[ACTION [NAME]...]"),
    option("--orphans", is_flag=True, help="ls: list only volumes that no service mounts."),
    option("--set-aside", is_flag=True, help="rm: delete only the data that former owners have set aside."),
    option("--yes", "-y", is_flag=True, help="rm: do not prompt for confirmation in a terminal."),
    option("--to", metavar="NODE", shell_complete=complete_member, help="move, standby: the node that gets the data."),
    option(
        "--from",
        metavar="NODE",
        shell_complete=complete_member,
        help="The volume's node, if several have one; rm deletes only its copy.",
    ),
    option("--cancel", is_flag=True, help="move: cancel it before the target owns the volume."),
    option("--every", metavar="DURATION", help="standby: time between refreshes (default: 5m)."),
    option("--max-pause", metavar="DURATION", help="standby: longest pause of the writers (default: 30s)."),
    option("--off", is_flag=True, help="standby: remove it and delete its copy."),
    option("--detach", "-d", is_flag=True, help="Do not wait for the result."),
    option("--timeout", metavar="DURATION", help=f"How long to wait (default: {TIMEOUT}, rm: {REMOVAL_TIMEOUT})."),
    more=(
        f"Actions: {_USAGE}. NAME is PROJECT/VOLUME, or a volume's name or host path if that is unique. `move` copies "
        "while the service runs and stops it only for the last changes. `standby` keeps a consistent copy on another "
        "node, and refreshes it now. `promote` starts from that copy after the volume's node is lost."
    ),
)
async def volume_command(session: Session, words: tuple[str, ...], **values: Any) -> int:
    """Dispatch an `orca volume` subcommand."""
    from orca.commands.volumes import find_volume

    action, names = _check_usage(words, values)
    console = session.console
    async with session.client() as client:
        if action in {"ls", "inspect"}:
            return await _show(client, console, names, only_orphans=values["orphans"])
        volumes = [await find_volume(client, name) for name in dict.fromkeys(names)]
        if action == "rm" and not values["yes"]:
            await _confirm_removal(client, console, volumes, is_set_aside=values["set_aside"], source=values["from"])
        change = {"rm": _remove, "move": _move, "standby": _standby, "promote": _promote}[action]
        return max([await change(client, console, volume, values) for volume in volumes])


def _check_usage(words: tuple[str, ...], values: dict[str, Any]) -> tuple[str, list[str]]:
    """Return the action and the names, and convert the durations in `values` to seconds."""
    from orca.errors import InvalidRequestError
    from orca.model.units import parse_duration_s

    action, *names = words or ("ls",)
    counts = {"ls": not names, "inspect": bool(names), "rm": bool(names)}
    if action not in _OPTIONS or not counts.get(action, len(names) == 1):
        raise InvalidRequestError(f"invalid arguments {' '.join(words)!r} for orca volume; expected: {_USAGE}")
    given = [f"--{name.replace('_', '-')}" for name, value in values.items() if value not in {None, False}]
    alone = next((flag for flag in given if flag in {"--cancel", "--off"} and flag in _OPTIONS[action]), "")
    for flag in given:
        if flag not in ((alone, "--from") if alone else _OPTIONS[action]):
            raise InvalidRequestError(
                f"{flag} does not apply to `{f'orca volume {action} {alone}'.strip()}`; remove it"
            )
    if values["from"] == "":
        raise InvalidRequestError("--from needs the name of a node")
    if action == "move" and not alone and not values["to"]:
        raise InvalidRequestError("orca volume move needs a target: --to NODE")
    values["timeout"] = values["timeout"] or (REMOVAL_TIMEOUT if action == "rm" else TIMEOUT)
    for name in ("every", "max_pause", "timeout"):
        try:
            values[name] = None if values[name] is None else parse_duration_s(values[name])
        except ValueError as problem:
            raise InvalidRequestError(f"--{name.replace('_', '-')}: {problem}") from problem
    return action, names


async def _show(client: "NodeClient", console: "Console", names: list[str], *, only_orphans: bool) -> int:
    import msgspec

    from orca.cli.volume_output import volumes_table
    from orca.commands.volumes import resolve_volume

    reply = await client.about_volumes.list(has_sizes=True)
    if only_orphans:
        reply = msgspec.structs.replace(reply, volumes=tuple(one for one in reply.volumes if one.is_orphan))
    if names:
        console.data([resolve_volume(name, reply) for name in names])
    elif console.as_json:
        console.data(reply)
    else:
        volumes_table(reply, console)
    return 0


def _report(console: "Console", reply: "VolumeChangeReply", volume: "VolumeView | None", *lines: str) -> int:
    """Print a result, with what is left to clean up."""
    import msgspec

    from orca.cli.text_layout import clean
    from orca.cli.volume_output import leftover_lines

    if console.as_json:
        console.data(msgspec.structs.replace(reply, volume=volume))
        return 0
    for line in lines:
        console.line(clean(line), "green")
    for line in () if volume is None else leftover_lines(volume):
        console.note(clean(line))
    for warning in reply.warnings:
        console.problem(clean(f"warning: {warning}"), "yellow")
    return 0


async def _confirm_removal(
    client: "NodeClient", console: "Console", volumes: "list[VolumeView]", *, is_set_aside: bool, source: str | None
) -> None:
    """Prompt if a user is there to respond. Raises InvalidRequestError unless they agree."""
    import sys
    from contextlib import suppress

    import trio

    from orca.cli.text_layout import clean
    from orca.cli.volume_output import removal_line
    from orca.errors import InvalidRequestError, OrcaError

    # The node rejects a volume that is in use, and says why.
    volumes = [one for one in volumes if is_set_aside or source or one.is_orphan]
    if not volumes or not sys.stdin.isatty() or not console.err.isatty() or console.as_json:
        return
    saved: tuple[SavedVolumeView, ...] = ()
    with suppress(OrcaError):  # a token that is limited to projects cannot list backups
        saved = (await client.about_backups.list()).volumes
    for volume in volumes:
        console.problem(clean(removal_line(volume, saved, is_set_aside=is_set_aside, source=source)), "yellow")
    console.err.write("Continue? [y/N] ")
    console.err.flush()
    answer = await trio.to_thread.run_sync(sys.stdin.readline, abandon_on_cancel=True)
    if answer.strip().lower() not in {"y", "yes"}:
        raise InvalidRequestError("aborted; nothing was removed")


async def _remove(client: "NodeClient", console: "Console", volume: "VolumeView", values: dict[str, Any]) -> int:
    from orca.cli.volume_output import leftover_lines
    from orca.commands.volumes import is_cleaned_up, wait_for_volume
    from orca.errors import OrcaError

    reply = await client.about_volumes.remove(
        volume.project, volume.name, is_set_aside=values["set_aside"], source=values["from"]
    )
    left = (
        None if reply.volume is None else await wait_for_volume(client, reply.volume, is_cleaned_up, values["timeout"])
    )
    if left is not None and not all(one.path for one in left.leftovers):
        raise OrcaError(f"volume {volume.id} is not deleted yet: {'; '.join(leftover_lines(left))}")
    what = "deleted the set-aside data of" if values["set_aside"] else "forgot" if reply.warnings else "removed"
    if values["from"] is not None:
        what += f" the copy on {values['from']} of"
    return _report(console, reply, left, f"{what} volume {volume.id}")


async def _move(client: "NodeClient", console: "Console", volume: "VolumeView", values: dict[str, Any]) -> int:
    from orca.model.volume_view import MoveRequest, VolumeRequest

    calls = client.about_volumes
    if values["cancel"]:
        reply = await calls.change(volume.project, volume.name, "move/cancel", VolumeRequest(source=values["from"]))
        return _report(console, reply, reply.volume, f"cancelled the move of volume {volume.id}")
    reply = await calls.change(volume.project, volume.name, "move", MoveRequest(to=values["to"], source=values["from"]))
    return await _follow(client, console, reply, values)


async def _promote(client: "NodeClient", console: "Console", volume: "VolumeView", values: dict[str, Any]) -> int:
    from orca.model.volume_view import VolumeRequest

    request = VolumeRequest(source=values["from"])
    return await _follow(
        client, console, await client.about_volumes.change(volume.project, volume.name, "promote", request), values
    )


async def _follow(client: "NodeClient", console: "Console", reply: "VolumeChangeReply", values: dict[str, Any]) -> int:
    """Wait for a move or a promotion, showing its progress."""
    from orca.cli.text_layout import clean
    from orca.cli.volume_output import outcome_lines, progress_text
    from orca.commands.volumes import wait_for_move
    from orca.errors import OrcaError
    from orca.model.volume_view import MovePhase

    shown = [""]

    def show(move: "VolumeMoveView") -> None:
        if (text := clean(progress_text(move))) != shown[0]:
            shown[0] = text
            if console.is_live:
                console.live([text])
            else:
                console.note(text)

    volume = reply.volume
    assert volume is not None, "a volume that is being moved exists"
    assert volume.move is not None, "the move has begun"
    names = ", ".join(volume.move.volumes)
    if values["detach"]:
        return _report(console, reply, volume, f"moving {names} to {volume.move.target}; see `orca volume ls`")
    volume = await wait_for_move(client, volume, show, values["timeout"], HEALTH_TIMEOUT_S)
    console.clear_live()
    move = volume.move
    assert move is not None, "checked while waiting"
    if move.phase is MovePhase.DONE:
        return _report(console, reply, volume, *outcome_lines(move))
    if move.phase is MovePhase.FAILED:
        what = "promotion" if move.is_promotion else "move"
        raise OrcaError(f"the {what} of {names} failed: {move.message}", hint=f"{move.source} still owns the data")
    done = f"{'; '.join(outcome_lines(move))}; " if move.phase is MovePhase.STARTING else ""
    raise OrcaError(
        f"{done}timed out while {progress_text(move)}",
        hint=f"the move continues, and {move.source} keeps its data until it ends; see `orca volume ls`",
    )


async def _standby(client: "NodeClient", console: "Console", volume: "VolumeView", values: dict[str, Any]) -> int:
    from orca.cli.volume_output import time_text
    from orca.commands.volumes import CLEANUP_S, is_cleaned_up, wait_for_volume
    from orca.errors import OrcaError
    from orca.model.units import format_duration
    from orca.model.volume_view import StandbyRequest, VolumeRequest

    calls, source = client.about_volumes, values["from"]
    if values["off"]:
        reply = await calls.change(volume.project, volume.name, "standby/remove", VolumeRequest(source=source))
        left = await wait_for_volume(client, reply.volume or volume, is_cleaned_up, CLEANUP_S)
        return _report(console, reply, left, f"removed the standby of volume {volume.id}")
    request = StandbyRequest(
        to=values["to"], source=source, interval_s=values["every"], pause_max_s=values["max_pause"]
    )
    reply = await calls.change(volume.project, volume.name, "standby", request)
    if values["detach"]:
        return _report(console, reply, reply.volume, f"refreshing the standby of {volume.id}; see `orca volume ls`")
    console.note(f"refreshing the standby of {volume.id}")
    latest = await wait_for_volume(
        client,
        reply.volume or volume,
        lambda one: not (one and one.standby and one.standby.is_pending),
        values["timeout"],
    )
    standby = None if latest is None else latest.standby
    if standby is None:
        raise OrcaError(f"the standby of volume {volume.id} was removed meanwhile")
    if standby.is_pending or standby.failure or standby.data_at_ms is None:
        reason = "timed out" if standby.is_pending else standby.failure
        raise OrcaError(
            f"the standby on {standby.target} is not refreshed: {reason}",
            hint=f"Orca keeps trying; to stop it, run `orca volume standby {volume.id} --off`",
        )
    return _report(
        console,
        reply,
        latest,
        f"{standby.target} has a standby of {', '.join(standby.volumes)} as of {time_text(standby.data_at_ms)}",
        f"it is refreshed every {format_duration(standby.interval_s)}; this refresh paused the writers for "
        f"{standby.pause_ms / 1000:.1f}s",
    )
