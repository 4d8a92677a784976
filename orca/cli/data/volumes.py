"""`orca volume`: list, inspect, remove and move volumes, and manage their standbys."""

from typing import TYPE_CHECKING, Any, Final

from orca.cli.arguments.name_completion import complete_member
from orca.cli.arguments.time_option import Duration
from orca.cli.command_group import CommandGroup
from orca.cli.parser_and_dispatch import Session, argument, option, yes_option

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    import asyncclick as click

    from orca.cli.output.console import Console
    from orca.client import NodeClient
    from orca.model.backups.views import SavedVolumeView
    from orca.model.volumes.views import VolumeChangeReply, VolumeMoveView, VolumeView

TIMEOUT_S: Final = 24 * 3600.0
REMOVAL_TIMEOUT_S: Final = 60.0
HEALTH_TIMEOUT_S: Final = 300.0
"""How long a move waits for its replicas to become healthy on the target."""


class _Timeout(Duration):
    """An empty value, as from an unset shell variable, selects the default."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        return None if value == "" else super().convert(value, param, ctx)


_TIMEOUT: Final = _Timeout(is_request_error=True)
_DURATION: Final = Duration(is_request_error=True)
_NAME: Final = argument("name")
_NAMES: Final = argument("names", nargs=-1, required=True, metavar="NAME...")
_FROM: Final = option(
    "--from", metavar="NODE", shell_complete=complete_member, help="The volume's node, if several have one."
)
_TO: Final = option("--to", metavar="NODE", shell_complete=complete_member, help="The node that gets the data.")
_WAIT: Final = (
    option("--detach", "-d", is_flag=True, help="Do not wait for the result."),
    option("--timeout", type=_TIMEOUT, help="How long to wait (default: 24h)."),
)

volume_command = CommandGroup(
    "volume", default="ls", more="NAME is PROJECT/VOLUME, or a volume's name or host path if that is unique."
)


@volume_command.subcommand(
    "ls",
    option("--orphans", is_flag=True, help="List only volumes that no service mounts."),
    examples=["orca volume ls --orphans"],
)
async def _ls(session: Session, orphans: bool) -> None:
    """List volumes with their nodes, sizes and standbys."""
    import msgspec

    from orca.cli.output.volumes import volumes_table

    async with session.client() as client:
        reply = await client.about_volumes.list(has_sizes=True)
    if orphans:
        reply = msgspec.structs.replace(reply, volumes=tuple(volume for volume in reply.volumes if volume.is_orphan))
    if session.console.as_json:
        session.console.data(reply)
    else:
        volumes_table(reply, session.console)


@volume_command.subcommand("inspect", _NAMES, examples=["orca volume inspect shop/data"])
async def _inspect(session: Session, names: tuple[str, ...]) -> None:
    """Show details of volumes as JSON."""
    from orca.commands.volumes import resolve_volume

    async with session.client() as client:
        reply = await client.about_volumes.list(has_sizes=True)
    session.console.data([resolve_volume(name, reply) for name in names])


@volume_command.subcommand(
    "rm",
    _NAMES,
    option("--from", metavar="NODE", shell_complete=complete_member, help="Delete only this node's copy."),
    option("--set-aside", is_flag=True, help="Delete only the data that former owners have set aside."),
    option("--timeout", type=_TIMEOUT, help="How long to wait (default: 1m)."),
    yes_option(),
    examples=["orca volume rm shop/data"],
)
async def _rm(session: Session, names: tuple[str, ...], is_confirmed: bool, **values: Any) -> int:
    """Delete volumes that no service mounts, with their data."""
    from orca.commands.volumes import find_volume

    _check_options(values)
    if values["timeout"] is None:
        values["timeout"] = REMOVAL_TIMEOUT_S
    console = session.console
    async with session.client() as client:
        volumes = [await find_volume(client, name) for name in dict.fromkeys(names)]
        if not is_confirmed:
            await _confirm_removal(client, console, volumes, is_set_aside=values["set_aside"], source=values["from"])
        return max([await _remove(client, console, volume, values) for volume in volumes])


@volume_command.subcommand(
    "move",
    _NAME,
    _TO,
    _FROM,
    option("--cancel", is_flag=True, help="Cancel the move before the target owns the volume."),
    *_WAIT,
    examples=["orca volume move shop/data --to n2"],
)
async def _move_volume(session: Session, name: str, **values: Any) -> int:
    """Move a volume and its replicas to another node.

    The data is copied while the service runs. The service is then down while the last changes are copied and both
    nodes compare all contents.
    """
    from orca.errors import InvalidRequestError

    _check_options(values, alone="cancel")
    if not (values["cancel"] or values["to"]):
        raise InvalidRequestError("orca volume move needs a target: --to NODE")
    return await _change(session, name, _move, values)


@volume_command.subcommand(
    "standby",
    _NAME,
    _TO,
    _FROM,
    option("--every", type=_DURATION, help="Time between refreshes (default: 5m)."),
    option("--max-pause", type=_DURATION, help="Longest pause of the writers (default: 30s)."),
    option("--off", is_flag=True, help="Remove the file standby and delete its copy."),
    *_WAIT,
    confirm=lambda name, off, **_: f"Delete the file standby of {name}?" if off else "",
    examples=["orca volume standby shop/data --to n2 --every 1m"],
)
async def _keep_standby(session: Session, name: str, **values: Any) -> int:
    """Keep a file standby on another node, and refresh it now."""
    _check_options(values, alone="off")
    return await _change(session, name, _standby, values)


@volume_command.subcommand("promote", _NAME, _FROM, *_WAIT, examples=["orca volume promote shop/data"])
async def _promote_standby(session: Session, name: str, **values: Any) -> int:
    """Start from the file standby after the volume's node is lost.

    Writes since the last refresh are lost.
    """
    _check_options(values)
    return await _change(session, name, _promote, values)


def _check_options(values: dict[str, Any], *, alone: str = "") -> None:
    """Raise InvalidRequestError if --from is empty, or if the flag `alone` comes with any other option."""
    from orca.errors import InvalidRequestError

    if values["from"] == "":
        raise InvalidRequestError("--from needs the name of a node")
    for name, value in values.items():
        if values.get(alone) and name not in {alone, "from"} and value is not None and value is not False:
            raise InvalidRequestError(f"--{name.replace('_', '-')} does not apply with --{alone}; remove it")


async def _change(
    session: Session,
    name: str,
    change: Callable[[NodeClient, Console, VolumeView, dict[str, Any]], Awaitable[int]],
    values: dict[str, Any],
) -> int:
    from orca.commands.volumes import find_volume

    if values["timeout"] is None:
        values["timeout"] = TIMEOUT_S
    async with session.client() as client:
        return await change(client, session.console, await find_volume(client, name), values)


def _report(console: Console, reply: VolumeChangeReply, volume: VolumeView | None, *lines: str) -> int:
    """Print a result, with what is left to clean up."""
    import msgspec

    from orca.cli.output.text_layout import clean
    from orca.cli.output.volumes import leftover_lines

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
    client: NodeClient, console: Console, volumes: list[VolumeView], *, is_set_aside: bool, source: str | None
) -> None:
    """Prompt if a user is there to respond. Raises InvalidRequestError unless they agree."""
    from contextlib import suppress

    import trio

    from orca.cli.confirmation import agrees, can_ask
    from orca.cli.output.text_layout import clean
    from orca.cli.output.volumes import removal_line
    from orca.errors import InvalidRequestError, OrcaError

    # The node rejects a volume that is in use, and says why.
    volumes = [one for one in volumes if is_set_aside or source or one.is_orphan]
    if not volumes or not can_ask(console):
        return
    saved: tuple[SavedVolumeView, ...] = ()
    with suppress(OrcaError):  # a token that is limited to projects cannot list backups
        saved = (await client.about_backups.list()).volumes
    for volume in volumes:
        console.problem(clean(removal_line(volume, saved, is_set_aside=is_set_aside, source=source)), "yellow")
    if not await trio.to_thread.run_sync(agrees, console, "Continue?", abandon_on_cancel=True):
        raise InvalidRequestError("aborted; nothing was removed")


async def _remove(client: NodeClient, console: Console, volume: VolumeView, values: dict[str, Any]) -> int:
    from orca.cli.output.volumes import leftover_lines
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


async def _move(client: NodeClient, console: Console, volume: VolumeView, values: dict[str, Any]) -> int:
    from orca.model.volumes.views import MoveRequest, VolumeRequest

    calls = client.about_volumes
    if values["cancel"]:
        reply = await calls.change(volume.project, volume.name, "move/cancel", VolumeRequest(source=values["from"]))
        return _report(console, reply, reply.volume, f"cancelled the move of volume {volume.id}")
    reply = await calls.change(volume.project, volume.name, "move", MoveRequest(to=values["to"], source=values["from"]))
    return await _follow(client, console, reply, values)


async def _promote(client: NodeClient, console: Console, volume: VolumeView, values: dict[str, Any]) -> int:
    from orca.model.volumes.views import VolumeRequest

    request = VolumeRequest(source=values["from"])
    return await _follow(
        client, console, await client.about_volumes.change(volume.project, volume.name, "promote", request), values
    )


async def _follow(client: NodeClient, console: Console, reply: VolumeChangeReply, values: dict[str, Any]) -> int:
    """Wait for a move or a promotion, showing its progress."""
    from orca.cli.output.text_layout import clean
    from orca.cli.output.volumes import outcome_lines, progress_text
    from orca.commands.volumes import wait_for_move
    from orca.errors import OrcaError
    from orca.model.volumes.views import MovePhase

    shown = [""]

    def show(move: VolumeMoveView) -> None:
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


async def _standby(client: NodeClient, console: Console, volume: VolumeView, values: dict[str, Any]) -> int:
    from orca.cli.output.volumes import time_text
    from orca.commands.volumes import CLEANUP_S, is_cleaned_up, wait_for_volume
    from orca.errors import OrcaError
    from orca.model.units import format_duration
    from orca.model.volumes.views import StandbyRequest, VolumeRequest

    calls, source = client.about_volumes, values["from"]
    if values["off"]:
        reply = await calls.change(volume.project, volume.name, "standby/remove", VolumeRequest(source=source))
        left = await wait_for_volume(client, reply.volume or volume, is_cleaned_up, CLEANUP_S)
        return _report(console, reply, left, f"removed the file standby of volume {volume.id}")
    request = StandbyRequest(
        to=values["to"], source=source, interval_s=values["every"], pause_max_s=values["max_pause"]
    )
    reply = await calls.change(volume.project, volume.name, "standby", request)
    if values["detach"]:
        return _report(
            console, reply, reply.volume, f"refreshing the file standby of {volume.id}; see `orca volume ls`"
        )
    console.note(f"refreshing the file standby of {volume.id}")
    latest = await wait_for_volume(
        client,
        reply.volume or volume,
        lambda one: not (one and one.standby and one.standby.is_pending),
        values["timeout"],
    )
    standby = None if latest is None else latest.standby
    if standby is None:
        raise OrcaError(f"the file standby of volume {volume.id} was removed meanwhile")
    if standby.is_pending or standby.failure or standby.data_at_ms is None:
        reason = "timed out" if standby.is_pending else standby.failure
        raise OrcaError(
            f"the file standby on {standby.target} is not refreshed: {reason}",
            hint=f"Orca keeps trying; to stop it, run `orca volume standby {volume.id} --off`",
        )
    return _report(
        console,
        reply,
        latest,
        f"{standby.target} has a file standby of {', '.join(standby.volumes)} as of {time_text(standby.data_at_ms)}",
        f"it is refreshed every {format_duration(standby.interval_s)}; this refresh paused the writers for "
        f"{standby.pause_ms / 1000:.1f}s",
    )
