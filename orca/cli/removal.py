"""The `orca rm` and `orca down` commands."""

from collections.abc import Sequence
from typing import TYPE_CHECKING

from orca.cli.name_completion import complete_project
from orca.cli.parser_and_dispatch import Session, argument, option, subcommand
from orca.cli.service_lifecycle import names_argument, run_change, wait_options

if TYPE_CHECKING:
    from orca.cli.console import Console
    from orca.client import NodeClient
    from orca.commands.down import DownOutcome
    from orca.commands.progress import Report
    from orca.model.core_api_view import ServiceView

_YES = option("--yes", "-y", "is_sure", is_flag=True, help="Do not prompt for confirmation.")


@subcommand("rm", names_argument(), _YES, *wait_options(), more="Removes all of them or none. Volumes are kept.")
async def rm_command(
    session: Session, names: Sequence[str], is_sure: bool, is_detached: bool, timeout_s: float | None
) -> int:
    """Remove services."""
    from orca.commands.name_resolution import resolve_services
    from orca.commands.remove import remove_services

    if not is_sure:
        async with session.client() as client:
            services = resolve_services(names, (await client.services()).services)
        await _confirm(session, services)
    return await run_change(
        session,
        lambda client, report: remove_services(client, names, report, is_detached=is_detached, timeout_s=timeout_s),
    )


@subcommand(
    "down",
    argument("name", metavar="PROJECT", shell_complete=complete_project),
    _YES,
    option("--lock-id", "lock", default="", metavar="ID", help="ID of the project's deploy lock, if it is locked."),
    *wait_options(),
    more="Lists the volumes and secrets that remain. The next deploy of the project uses them again.",
)
async def down_command(
    session: Session, name: str, is_sure: bool, lock: str, is_detached: bool, timeout_s: float | None
) -> int:
    """Remove a project's services."""
    from orca.commands.down import find_project, remove_project

    async with session.client() as client:
        project, services = await find_project(client, name)
    if services and not is_sure:
        await _confirm(session, services)
    outcomes: list[DownOutcome] = []

    async def change(client: "NodeClient", report: "Report") -> "DownOutcome":
        outcomes.append(
            await remove_project(client, project, report, lock=lock, is_detached=is_detached, timeout_s=timeout_s)
        )
        return outcomes[0]

    code = await run_change(session, change)
    if not session.console.as_json:
        _show_remains(outcomes[0], session.console)
    return code


def _show_remains(outcome: "DownOutcome", console: "Console") -> None:
    from orca.cli.text_layout import clean

    kept, project = outcome.kept, outcome.project
    if not outcome.changes:
        console.line(f"project {project} has no services")
    for volume in kept.volumes:
        nodes = ", ".join(one.node_name + (" (lost)" if one.lost_at_ms else "") for one in volume.locations)
        what = f"host path {volume.path}" if volume.path else f"volume {volume.id}"
        standby = f", with a standby on {volume.standby.target}" if volume.standby else ""
        console.line(clean(f"kept {what}{f' on {nodes}' if nodes else ''}{standby}"))
    for secret in kept.secrets:
        console.line(f"kept secret {secret}")
    for setting in kept.settings:
        console.line(clean(f"kept {setting}"))
    if kept.volumes or kept.secrets:
        console.out.flush()
        console.note(
            f"the next deploy uses them again; to delete them: orca volume rm {project}/NAME, "
            f"orca secrets rm NAME --project {project}",
            "dim",
        )
    elif not kept.unknown:
        console.line(f"project {project} has no volumes or secrets")


async def _confirm(session: Session, services: "Sequence[ServiceView]") -> None:
    """Prompt for confirmation. Raises InvalidRequestError unless the user agrees."""
    import sys

    import trio

    from orca.errors import InvalidRequestError
    from orca.model.ids import display_name

    if not sys.stdin.isatty() or session.console.as_json:
        raise InvalidRequestError("cannot prompt for confirmation; pass --yes to remove")
    shown = ", ".join(f"{display_name(service.id)} ({service.ready} ready)" for service in services)
    answer = await trio.to_thread.run_sync(input, f"Remove {shown}? [y/N] ", abandon_on_cancel=True)
    if answer.strip().lower() not in ("y", "yes"):
        raise InvalidRequestError("aborted; nothing was removed")
