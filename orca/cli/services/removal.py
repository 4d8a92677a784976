"""The `orca rm` and `orca down` commands."""

from collections.abc import Sequence
from typing import TYPE_CHECKING

from orca.cli.arguments.name_completion import complete_project
from orca.cli.parser_and_dispatch import Session, argument, option, subcommand
from orca.cli.services.lifecycle import names_argument, run_change, wait_options

if TYPE_CHECKING:
    from orca.cli.output.console import Console
    from orca.client import NodeClient
    from orca.commands.down import DownOutcome, VolumesDownOutcome
    from orca.commands.progress import Report
    from orca.model.services.views import ServiceView
    from orca.model.volumes.views import VolumeView

_YES = option("--yes", "-y", "is_sure", is_flag=True, help="Do not prompt for confirmation.")


@subcommand(
    "rm",
    names_argument(),
    _YES,
    *wait_options(),
    more="Removes all of them or none. Volumes are kept.",
    examples=["orca rm shop/web"],
)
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
    option("--volumes", "-v", "with_volumes", is_flag=True, help="Also delete the project's volumes and their data."),
    option("--erase-history", "erases_history", is_flag=True, help="With --volumes: also erase the snapshots now."),
    option("--plain-volumes", is_flag=True, help="Also make the volumes usable without Orca."),
    option("--lock-id", "lock", default="", metavar="ID", help="ID of the project's deploy lock, if it is locked."),
    *wait_options(),
    more=(
        "Lists the volumes and secrets that remain. The next deploy of the project uses them again.\n\n"
        "--volumes deletes the volumes that Orca created for the project, with their standbys. It keeps host paths, "
        "secrets, backups, and Docker volumes that are external, adopted or have an exact name. If a volume cannot be "
        "deleted, the command says why and exits with 1.\n\n"
        "--plain-volumes ends failover and the replication of Postgres. It waits until the current data is in "
        "ordinary Docker volumes and host directories on the node that owns it.\n\n"
        "The history of a project that keeps one stays until it expires, so that `orca restore` can bring the project "
        "back. That of a preview goes at once."
    ),
    examples=["orca down shop", "orca down shop --volumes --yes"],
)
async def down_command(  # noqa: PLR0913 - one for each option
    session: Session,
    name: str,
    *,
    is_sure: bool,
    with_volumes: bool,
    erases_history: bool = False,
    plain_volumes: bool = False,
    lock: str,
    is_detached: bool,
    timeout_s: float | None,
) -> int:
    """Remove a project's services, and perhaps its volumes."""
    from orca.commands.down import VolumesDownOutcome, find_project, remove_project, remove_project_and_volumes
    from orca.commands.project_volumes import is_deletable
    from orca.errors import InvalidRequestError

    if erases_history and not with_volumes:
        raise InvalidRequestError("--erase-history needs --volumes")
    if plain_volumes and (with_volumes or is_detached):
        raise InvalidRequestError("--plain-volumes keeps the volumes and waits for them; remove --volumes and --detach")
    if with_volumes and is_detached:
        raise InvalidRequestError("--volumes must wait until the replicas have stopped; remove --detach")
    async with session.client() as client:
        project, services = await find_project(client, name)
        listed = (await client.about_volumes.list(has_sizes=True)).volumes if with_volumes else ()
    volumes = [volume for volume in listed if is_deletable(volume, project) and (volume.locations or volume.leftovers)]
    if (services or volumes or erases_history) and not is_sure:
        await _confirm(session, services, volumes, also=f"the history of {project}" if erases_history else "")
    outcomes: list[DownOutcome] = []

    async def change(client: NodeClient, report: Report) -> DownOutcome:
        if with_volumes:
            outcomes.append(
                await remove_project_and_volumes(
                    client, project, report, lock=lock, timeout_s=timeout_s, erases_history=erases_history
                )
            )
        else:
            outcomes.append(
                await remove_project(
                    client,
                    project,
                    report,
                    lock=lock,
                    is_detached=is_detached,
                    timeout_s=timeout_s,
                    plain_volumes=plain_volumes,
                )
            )
        return outcomes[0]

    code = await run_change(session, change)
    if isinstance(outcomes[0], VolumesDownOutcome):
        _report_deletion(outcomes[0], session.console)
        if erases_history and not code and not session.console.as_json:
            session.console.line(f"no history of {project} is kept")
    elif not session.console.as_json:
        _show_remains(outcomes[0], session.console)
    return code


def _report_deletion(outcome: VolumesDownOutcome, console: Console) -> None:
    """Print what was deleted and what remains. Raises OrcaError if a volume that should be gone is not."""
    from orca.cli.output.text_layout import clean
    from orca.errors import OrcaError

    if not console.as_json:
        for volume in outcome.deleted:
            console.line(clean(f"deleted volume {volume}"), "green")
        _show_remains(outcome, console, is_after_deletion=True)
    if outcome.not_deleted:
        reasons = "; ".join(
            f"volume {failure.volume} is not deleted: {failure.reason}" for failure in outcome.not_deleted
        )
        raise OrcaError(reasons, hint="`orca volume ls` shows what remains")


def _show_remains(outcome: DownOutcome, console: Console, *, is_after_deletion: bool = False) -> None:
    from orca.cli.output.text_layout import clean

    kept, project = outcome.kept, outcome.project
    if not outcome.changes:
        console.line(f"project {project} has no services")
    for volume in kept.volumes:
        if not (volume.locations or volume.mounts or volume.path) and is_after_deletion:
            continue  # only its deletion is pending, which the error reports
        nodes = ", ".join(one.node_name + (" (lost)" if one.lost_at_ms else "") for one in volume.locations)
        what = f"host path {volume.path}" if volume.path else f"volume {volume.id}"
        if is_after_deletion and volume.docker_name:
            what += f" (Docker volume {volume.docker_name})"
        standby = f", with a file standby on {volume.standby.target}" if volume.standby else ""
        console.line(clean(f"kept {what}{f' on {nodes}' if nodes else ''}{standby}"))
    for secret in kept.secrets:
        console.line(f"kept secret {secret}")
    for setting in kept.settings:
        console.line(clean(f"kept {setting}"))
    _show_history(outcome, console)
    if is_after_deletion and (kept.volumes or kept.secrets):
        return
    if kept.volumes or kept.secrets:
        console.out.flush()
        console.note(
            f"the next deploy uses them again; to delete them: orca volume rm {project}/NAME, "
            f"orca secrets rm NAME --project {project}",
            "dim",
        )
    elif not kept.unknown:
        console.line(f"project {project} has no volumes or secrets")


def _show_history(outcome: DownOutcome, console: Console) -> None:
    from orca.commands.project_volumes import is_deletable
    from orca.messages.times import exact_time, format_time

    kept, project = outcome.kept, outcome.project
    if kept.deleted_at_ms is None or kept.history_until_ms is None:
        return
    console.line(
        f"kept the history of {project} until {format_time(kept.history_until_ms)}, unless its space is needed"
    )
    console.line(f"  to bring the project back: orca restore {project} --at {exact_time(kept.deleted_at_ms)}")
    if not any(is_deletable(volume, project) for volume in kept.volumes):  # the command would delete those too
        console.line(f"  to erase the history now: orca down {project} --volumes --erase-history")


async def _confirm(
    session: Session, services: Sequence[ServiceView], volumes: Sequence[VolumeView] = (), *, also: str = ""
) -> None:
    """Prompt for confirmation. Raises InvalidRequestError unless the user agrees."""
    import sys

    import trio

    from orca.cli.output.text_layout import clean
    from orca.cli.output.volumes import removal_line
    from orca.errors import InvalidRequestError
    from orca.model.ids import display_name

    if not sys.stdin.isatty() or session.console.as_json:
        raise InvalidRequestError("cannot prompt for confirmation; pass --yes to remove")
    for volume in volumes:
        session.console.problem(clean(removal_line(volume, (), is_set_aside=False)), "yellow")
    names = [f"{display_name(service.id)} ({service.ready} ready)" for service in services]
    names += (f"volume {volume.id}" for volume in volumes)
    shown = clean(", ".join(filter(None, (*names, also))))
    answer = await trio.to_thread.run_sync(input, f"Remove {shown}? [y/N] ", abandon_on_cancel=True)
    if answer.strip().lower() not in ("y", "yes"):
        raise InvalidRequestError("aborted; nothing was removed")
