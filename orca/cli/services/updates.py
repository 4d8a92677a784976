"""`orca updates`: list, check, apply and skip the new images of followed tags."""

from typing import TYPE_CHECKING, Final

from orca.cli.arguments.name_completion import complete_project
from orca.cli.command_group import CommandGroup, non_empty
from orca.cli.parser_and_dispatch import Session, argument, option

if TYPE_CHECKING:
    from orca.cli.output.console import Console
    from orca.model.updates.following import UpdatesReply

_PROJECT: Final = argument("project", callback=non_empty, shell_complete=complete_project)
_ANY_PROJECT: Final = argument("project", required=False, shell_complete=complete_project)

updates_command = CommandGroup("updates", default="ls", fallback="ls", more="Orca follows each tag as it is written.")


@updates_command.subcommand("ls", _ANY_PROJECT, examples=["orca updates ls", "orca updates ls blog"])
async def _ls(session: Session, project: str | None) -> None:
    """Show what the last check found."""
    async with session.client() as client:
        _show(await client.followed_images(project), project, session.console)


@updates_command.subcommand("check", _ANY_PROJECT, examples=["orca updates check blog"])
async def _check(session: Session, project: str | None) -> None:
    """Ask the registries now, for one project or all."""
    from orca.model.ids import split_service_id

    async with session.client() as client:
        followed = {split_service_id(image.service)[0] for image in (await client.followed_images()).images}
        for name in [project] if project else sorted(followed):
            await client.check_images(name)
        _show(await client.followed_images(project), project, session.console)


@updates_command.subcommand(
    "apply",
    _PROJECT,
    option("--retry", is_flag=True, help="Include images that have failed, or were rolled back or skipped."),
    option("--detach", "-d", is_flag=True, help="Return once the update has begun."),
    examples=["orca updates apply blog"],
)
async def _apply(session: Session, project: str, retry: bool, detach: bool) -> None:
    """Rehearse and apply the pending images now."""
    from orca.cli.output.progress import ProgressView
    from orca.cli.output.text_layout import clean
    from orca.commands.update_waiter import wait_for_update
    from orca.model.updates.following import ApplyImagesRequest

    console = session.console
    async with session.client() as client:
        reply = await client.apply_images(project, ApplyImagesRequest(retry=retry))
        for warning in reply.warnings:
            console.warning(warning)
        if reply.update is None:
            console.result(reply, f"{project} is up to date")
            return
        update = reply.update if detach else await wait_for_update(client, reply.update, ProgressView(console))
    console.result(update, clean(f"{project}: {update.text}"))


@updates_command.subcommand("skip", _PROJECT, examples=["orca updates skip blog"])
async def _skip(session: Session, project: str) -> None:
    """Refuse the pending images, or cancel an update that is being rehearsed."""
    from orca.model.deploys.requests import ChangeRequest

    async with session.client() as client:
        _show(await client.skip_images(project, ChangeRequest()), project, session.console)


def _show(reply: UpdatesReply, project: str | None, console: Console) -> None:
    from orca.cli.output.text_layout import Column, clean
    from orca.messages.times import format_time
    from orca.model.ids import display_name

    if console.as_json:
        console.data(reply)
        return
    if reply.images:
        rows = [[display_name(image.service), clean(image.image), clean(image.text)] for image in reply.images]
        console.table((Column("SERVICE"), Column("TAG"), Column("STATE")), rows)
    elif not (project and reply.updates):
        where = f" of project {clean(project)}" if project else ""
        console.line(f"no image{where} is followed; deploy with `x-orca: {{ updates: auto }}`, or `notify`", "dim")

    for update in reply.updates:
        if project or update.ended_at_ms is None:
            console.line(clean(f"{update.project}, update of {format_time(update.began_at_ms)}: {update.text}"))
