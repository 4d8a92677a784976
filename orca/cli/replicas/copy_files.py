"""The `orca cp` command."""

import asyncclick as click
from asyncclick.shell_completion import CompletionItem

from orca.cli.arguments.name_completion import complete_target
from orca.cli.arguments.time_option import TimeOrBackup
from orca.cli.parser_and_dispatch import Session, argument, option, subcommand


def _complete(ctx: click.Context, param: click.Parameter, incomplete: str) -> list[CompletionItem]:
    """Complete `NAME:` if a service or replica matches, else a local path."""
    names = complete_target(ctx, param, incomplete) if incomplete else []
    return [CompletionItem(f"{name}:") for name in names] or [CompletionItem(incomplete, type="file")]


@subcommand(
    "cp",
    argument("source", metavar="SOURCE", shell_complete=_complete),
    argument("destination", metavar="DESTINATION", shell_complete=_complete),
    option("--archive", "-a", "keeps_owner", is_flag=True, help="Keep the user and group IDs of the files."),
    option("--follow-link", "-L", "follows_link", is_flag=True, help="Follow SOURCE if it is a symbolic link."),
    option("--at", type=TimeOrBackup(), help="Copy SOURCE as it was at this time or age, or in this backup."),
    option("--last", "is_last", is_flag=True, help="Copy SOURCE from the last snapshot or backup that has it."),
    more=(
        "One argument is SERVICE:PATH or REPLICA:PATH, and the other a local path, or - for a tar archive on standard "
        "input or output. For a SERVICE, the first ready replica is used. Write a local path with a colon as ./a:b.\n\n"
        "As with docker cp, a directory is copied into DESTINATION if that exists; SOURCE/. copies only its contents. "
        "Modes, times and links are kept. The image needs no tar or shell.\n\n"
        "With --at or --last, SOURCE is SERVICE:PATH or PROJECT/VOLUME:PATH. The service is not touched, and need not "
        "run. `orca restore --list SOURCE` shows the versions."
    ),
    examples=["orca cp web:/etc/nginx ./nginx", "orca cp --last web:/uploads/logo.png ."],
)
async def cp_command(
    session: Session,
    source: str,
    destination: str,
    *,
    keeps_owner: bool,
    follows_link: bool,
    at: int | str | None,
    is_last: bool,
) -> None:
    """Copy files to or from a replica, or from a snapshot or backup."""
    import sys

    from orca.cli.data.restores.earlier_files import copy_earlier
    from orca.cli.output.text_layout import clean
    from orca.client.volumes import TRANSFER_TIMEOUT_S
    from orca.commands.copy.paths import split_location
    from orca.commands.copy.transfer import Transfer
    from orca.commands.name_resolution import resolve_replica, slot_name
    from orca.errors import InvalidRequestError
    from orca.model.spec.service import RuntimeKind
    from orca.model.units import format_bytes

    console = session.console
    (from_name, from_path), (to_name, to_path) = split_location(source), split_location(destination)
    if bool(from_name) == bool(to_name) or not (from_path and to_path):
        raise InvalidRequestError(
            "exactly one of SOURCE and DESTINATION must be in a replica, and the other a local path",
            hint="orca cp web:/etc/nginx ./nginx, or orca cp ./index.html web:/srv/",
        )
    if destination == "-" and (console.is_terminal or console.as_json):
        raise InvalidRequestError("cannot write a tar archive to a terminal or as JSON", hint="redirect it to a file")
    if at is not None or is_last:
        if (at is not None and is_last) or to_name or follows_link:
            raise InvalidRequestError(
                "give one of --at and --last, without --follow-link, and copy to this host",
                hint="orca cp --at 10m web:/uploads/logo.png .",
            )
        await copy_earlier(session, from_name, from_path, to_path, at, keeps_owner=keeps_owner)
        return

    async with session.client() as client:
        replica = resolve_replica(from_name or to_name, (await client.services()).services)
    if replica.runtime is not RuntimeKind.DOCKER:
        raise InvalidRequestError(f"{slot_name(replica)} is a Wasm module, which has no file system to copy")
    async with session.client(timeout_s=TRANSFER_TIMEOUT_S) as client:
        transfer = Transfer(client.about_files, replica.id, follows_link=follows_link, keeps_owner=keeps_owner)
        if from_name:
            copied = await transfer.download(from_path, sys.stdout.buffer if to_path == "-" else to_path)
        else:
            copied = await transfer.upload(sys.stdin.buffer if from_path == "-" else from_path, to_path)
    if console.as_json:
        console.data(copied)
        return
    for path in copied.skipped:
        console.problem(f"warning: skipped {clean(path)}, which is a device or pipe", "yellow")
    if copied.warning:
        console.problem(f"warning: {clean(copied.warning)}", "yellow")
    if destination != "-":
        where = f"from {slot_name(replica)} to " if from_name else f"to {slot_name(replica)}:"
        console.note(clean(f"copied {format_bytes(copied.bytes)} {where}{copied.path}"))
