"""`orca restore`: return a project or one volume to an earlier time, and undo that."""

from typing import TYPE_CHECKING

import asyncclick as click

from orca.cli.arguments.name_completion import complete_project
from orca.cli.arguments.time_option import TimeOrBackup
from orca.cli.parser_and_dispatch import Session, argument, option, subcommand

if TYPE_CHECKING:
    from orca.client.api import NodeClient
    from orca.model.ids import ProjectName
    from orca.model.restores.views import RestoreRequest, RestoreStatus


@subcommand(
    "restore",
    argument("project", metavar="PROJECT[/VOLUME]", shell_complete=complete_project),
    option("--at", type=TimeOrBackup(), help="Return to this time or age, or to the backup with this ID."),
    option(
        "--before-deploy",
        "before_release",
        type=click.IntRange(min=0),
        is_flag=False,
        flag_value=0,
        metavar="[N]",
        help="Return to just before the last deploy, or deploy N.",
    ),
    option("--undo", "is_undo", is_flag=True, help="Bring back what the last restore or update replaced."),
    option("--list", "is_list", is_flag=True, help="List the snapshots, or the versions of NAME:PATH."),
    option("--cancel", "is_cancel", is_flag=True, help="End a running restore with the data from before it."),
    option(
        "--give-up", "gives_up", is_flag=True, help="With --cancel: stop putting that data back, and start nothing."
    ),
    option("--forget", "is_forget", is_flag=True, help="Give up the data that restores have replaced."),
    option("--skip", metavar="VOLUME", multiple=True, help="Leave this volume as it is."),
    option("--keep-release", "keeps_release", is_flag=True, help="Keep the present code."),
    option("--keep-secrets", "keeps_secrets", is_flag=True, help="Keep the values of secrets that were set since."),
    option("--earlier-secrets", "returns_secrets", is_flag=True, help="Return those secrets to their earlier values."),
    option("--from", "source", type=click.Choice(["snapshots", "repository"]), help="Use only this source."),
    option("--dry-run", "is_dry_run", is_flag=True, help="Only show the plan."),
    option("--detach", "-d", "is_detached", is_flag=True, help="Do not wait."),
    option("--yes", "-y", "is_sure", is_flag=True, help="Do not ask."),
    more="With PROJECT/VOLUME, the other volumes and the code stay as they are. The whole project stops meanwhile. "
    "TIME is an age such as '10 minutes ago', or a time such as 2:30pm, 'yesterday 9am' or 2026-01-31T14:30Z; "
    "without a zone it is local. `orca backup ls` shows the IDs.\n\n"
    "--list also takes SERVICE:PATH or PROJECT/VOLUME:PATH. It then shows how the path has changed and when it last "
    "existed, or with --at what it contained. `orca cp --at` copies it.",
    examples=[
        "orca restore shop --at 'yesterday 9am'",
        "orca restore shop --before-deploy",
        "orca restore shop/media --at 10m",
        "orca restore shop --at 0bb18e8cfd0a",
        "orca restore shop --undo",
        "orca restore --list web:/uploads --at 1h",
    ],
)
async def restore_command(  # noqa: PLR0913 - one for each option
    session: Session,
    project: str,
    *,
    at: int | str | None,
    before_release: int | None,
    is_undo: bool,
    is_list: bool,
    is_cancel: bool,
    gives_up: bool,
    is_forget: bool,
    skip: tuple[str, ...],
    keeps_release: bool,
    keeps_secrets: bool,
    returns_secrets: bool,
    source: str | None,
    is_dry_run: bool,
    is_detached: bool,
    is_sure: bool,
) -> int:
    """Return a project or a volume to an earlier time."""
    from orca.cli.data.restores.earlier_files import list_earlier
    from orca.cli.data.restores.output import show_snapshots
    from orca.client.restores import RestoreClient
    from orca.errors import InvalidRequestError
    from orca.model.ids import ProjectName
    from orca.model.restores.views import RestoreRequest
    from orca.model.units import WallMs

    owner, path = _split_path(project, is_list=is_list)
    if sum((at is not None and not owner, before_release is not None, is_undo, is_list, is_cancel, is_forget)) != 1:
        raise InvalidRequestError(
            "give exactly one of --at, --before-deploy, --undo, --list, --cancel and --forget",
            hint="for example `orca restore PROJECT --at 10m`; --at also takes a backup's ID",
        )
    if (is_list or is_cancel or is_forget) and (skip or keeps_release or source or is_dry_run):
        raise InvalidRequestError("--skip, --keep-release, --from and --dry-run need --at, --before-deploy or --undo")
    if gives_up and not is_cancel:
        raise InvalidRequestError("--give-up needs --cancel")
    if owner:
        await list_earlier(session, owner, path, at)
        return 0
    project, _, volume = project.partition("/")
    name = ProjectName(project)
    if volume and (is_cancel or is_forget):
        raise InvalidRequestError("--cancel and --forget apply to a whole project", hint=f"name only {project}")
    async with session.client() as client:
        if is_list:
            show_snapshots(await RestoreClient(client).show(name, with_snapshots=True), session.console)
            return 0
        if is_cancel or is_forget:
            return await (
                _cancel(session, client, name, gives_up) if is_cancel else _forget(session, client, name, is_sure)
            )
        request = RestoreRequest(
            at_ms=WallMs(at) if isinstance(at, int) else None,
            backup=at if isinstance(at, str) else "",
            volume=volume,
            before_release=before_release,
            is_undo=is_undo,
            skip=skip,
            keeps_release=keeps_release,
            keeps_secrets=keeps_secrets,
            returns_secrets=returns_secrets,
            source=source or "",
        )
        status = await _begin(session, client, name, request, is_dry_run=is_dry_run, is_sure=is_sure)
        return 0 if status is None else await _follow(session, client, name, status, volume, is_detached=is_detached)


def _split_path(text: str, *, is_list: bool) -> tuple[str, str]:
    """Return the service or volume and the path of `NAME:PATH`. The former is empty for any other text."""
    from orca.commands.copy.paths import split_location
    from orca.errors import InvalidRequestError

    owner, path = split_location(text)
    if owner and not is_list:
        raise InvalidRequestError("a path can only be listed, with --list", hint="copy it with `orca cp --at TIME`")
    return owner, path


async def _begin(
    session: Session,
    client: NodeClient,
    project: ProjectName,
    request: RestoreRequest,
    *,
    is_dry_run: bool,
    is_sure: bool,
) -> RestoreStatus | None:
    from msgspec.structs import replace

    from orca.cli.output.plan_text import show_plan_text
    from orca.client.restores import RestoreClient
    from orca.messages.restores import restore_plan_text

    plan = await RestoreClient(client).plan(project, request)
    text = plan.text or restore_plan_text(plan)
    if not session.console.as_json:
        show_plan_text(text, session.console)
    elif is_dry_run:
        session.console.data(plan)
    if is_dry_run:
        return None

    await _confirm(session, text.effect, is_sure=is_sure)
    return (await RestoreClient(client).begin(project, replace(request, plan=plan.digest))).restore


async def _confirm(session: Session, effect: str, *, is_sure: bool) -> None:
    from orca.cli.confirmation import can_ask, confirm_in_thread
    from orca.errors import InvalidRequestError

    if not is_sure and not can_ask(session.console):
        raise InvalidRequestError(f"this {effect}", hint="add --yes to confirm that")
    if not is_sure:
        await confirm_in_thread(session.console, f"This {effect}. Go on?")


async def _follow(
    session: Session,
    client: NodeClient,
    project: ProjectName,
    status: RestoreStatus,
    volume: str,
    *,
    is_detached: bool,
) -> int:
    from orca.cli.data.restores.output import failure_of, show_phase
    from orca.client.restores import RestoreClient
    from orca.commands.restore_waiter import wait_for_restore, wait_for_services

    console = session.console
    undo_command = f"orca restore {project}/{volume} --undo" if volume else f"orca restore {project} --undo"
    if is_detached:
        show_phase(project, status.phase, console)
    else:
        status = await wait_for_restore(client, project, status, lambda phase: show_phase(project, phase, console))
        if error := failure_of(project, status):
            raise error
        if unhealthy := (await wait_for_services(client, status)).error():
            hint = f"see `orca logs {project}/`; `{undo_command}` brings back the replaced data"
            raise type(unhealthy)(f"the data is restored, but {unhealthy.message}", hint=hint)
    reply = await RestoreClient(client).show(project)
    if console.as_json:
        console.data(reply)
    elif not is_detached:
        undo = f"; `{undo_command}` brings back the replaced data" if reply.undo_until_ms else ""
        console.line(f"{project} {'runs again' if status.services else 'stays stopped'}{undo}", "green")
    return 0


async def _cancel(session: Session, client: NodeClient, project: ProjectName, gives_up: bool) -> int:
    from orca.cli.data.restores.output import failure_of, show_phase, show_status
    from orca.client.restores import RestoreClient
    from orca.commands.restore_waiter import wait_for_restore

    console, status = session.console, (await RestoreClient(client).cancel(project, gives_up=gives_up)).restore
    if status is not None:
        status = await wait_for_restore(client, project, status, lambda phase: show_phase(project, phase, console))
        if status.is_stuck and (error := failure_of(project, status)):
            raise error
    show_status(await RestoreClient(client).show(project), console)
    return 0


async def _forget(session: Session, client: NodeClient, project: ProjectName, is_sure: bool) -> int:
    from orca.client.restores import RestoreClient

    await _confirm(session, f"gives up the data that restores of {project} have replaced", is_sure=is_sure)
    reply = await RestoreClient(client).forget(project)
    if session.console.as_json:
        session.console.data(reply)
    else:
        session.console.line(f"the replaced data of {project} will be deleted when its space is needed")
    return 0
