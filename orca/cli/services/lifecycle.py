"""Commands that change a service and wait: scale, stop, start, restart, promote, pause, resume, rollback."""

from collections.abc import Awaitable, Callable, Sequence
from typing import TYPE_CHECKING

import asyncclick as click

from orca.cli.arguments.name_completion import complete_revision, complete_service
from orca.cli.arguments.time_option import Duration
from orca.cli.parser_and_dispatch import Session, argument, option, subcommand

if TYPE_CHECKING:
    from orca.client import NodeClient
    from orca.commands.change_outcome import ChangeOutcome
    from orca.commands.progress import Report


def wait_options() -> tuple[click.Option, click.Option]:
    """Return the options shared by commands that wait."""
    return (
        option("--detach", "-d", "is_detached", is_flag=True, help="Return without waiting."),
        option("--timeout", "timeout_s", type=Duration(), help="Stop waiting after this time; the change continues."),
    )


def undone_release_option() -> click.Option:
    """Return the option of the commands that can bring back a release that a restore has undone."""
    return option("--yes", "-y", "is_sure", is_flag=True, help="Do not ask before running code that a restore undid.")


def names_argument() -> click.Argument:
    """Return the argument for one or more services."""
    return argument("names", nargs=-1, required=True, metavar="SERVICE...", shell_complete=complete_service)


async def run_change(
    session: Session,
    change: Callable[[NodeClient, Report], Awaitable[ChangeOutcome]],
    *,
    is_deploy: bool = False,
) -> int:
    """Run a change, show its progress and result, and return the exit code."""
    import time

    from msgspec.structs import replace

    from orca.cli.output import progress
    from orca.commands.progress import Accepted, Progress
    from orca.model.ids import display_name

    console = session.console
    view = progress.ProgressView(console)

    def report(news: Progress) -> None:
        if isinstance(news, Accepted) and news.changes:
            name = display_name(news.changes[0].service)
            console.interrupt_note = (
                f"The change was accepted and continues in the background. Check it with: orca ps {name}"
            )
        view(news)

    started_at = time.monotonic()
    try:
        async with session.client() as client:
            outcome = await change(client, report)
    except Exception:
        view.finish()
        raise
    console.interrupt_note = ""
    view.finish()
    if console.as_json:
        console.data(replace(outcome, warnings=tuple(view.warnings)))
    else:
        progress.summary(outcome, console, time.monotonic() - started_at)
    error = outcome.wait.error() if outcome.wait is not None else None
    if error is None or outcome.wait is None:
        return 0
    console.out.flush()
    if console.as_json:
        raise error
    progress.failures(outcome.wait, console, outcome.changes if is_deploy else ())
    return error.exit_code


@subcommand(
    "scale",
    argument("wishes", nargs=-1, required=True, metavar="SERVICE=REPLICAS...", shell_complete=complete_service),
    *wait_options(),
    examples=["orca scale web=3 api=2"],
)
async def scale_command(session: Session, wishes: Sequence[str], is_detached: bool, timeout_s: float | None) -> int:
    """Set replica counts."""
    from orca.commands.scale import scale_services

    return await run_change(
        session,
        lambda client, report: scale_services(client, wishes, report, is_detached=is_detached, timeout_s=timeout_s),
    )


@subcommand("stop", names_argument(), *wait_options(), examples=["orca stop web"])
async def stop_command(session: Session, names: Sequence[str], is_detached: bool, timeout_s: float | None) -> int:
    """Stop services."""
    from orca.commands.stop import stop_services

    return await run_change(
        session,
        lambda client, report: stop_services(client, names, report, is_detached=is_detached, timeout_s=timeout_s),
    )


@subcommand(
    "start",
    names_argument(),
    option(
        "--accept-empty", is_flag=True, help="Stop waiting for lost data and start with what is there; deletes nothing."
    ),
    *wait_options(),
    examples=["orca start web"],
)
async def start_command(
    session: Session, names: Sequence[str], is_detached: bool, timeout_s: float | None, accept_empty: bool = False
) -> int:
    """Start stopped services."""
    from orca.commands.start import start_services

    return await run_change(
        session,
        lambda client, report: start_services(
            client, names, report, accept_empty=accept_empty, is_detached=is_detached, timeout_s=timeout_s
        ),
    )


@subcommand(
    "restart",
    names_argument(),
    option(
        "--fresh",
        "is_fresh",
        is_flag=True,
        help="Use new containers, without the files that the old ones wrote outside volumes.",
    ),
    *wait_options(),
    examples=["orca restart web"],
)
async def restart_command(
    session: Session, names: Sequence[str], is_detached: bool, timeout_s: float | None, is_fresh: bool = False
) -> int:
    """Restart all replicas."""
    from orca.commands.restart import restart_services

    return await run_change(
        session,
        lambda client, report: restart_services(
            client, names, report, is_fresh=is_fresh, is_detached=is_detached, timeout_s=timeout_s
        ),
    )


_ONE_SERVICE = argument("name", metavar="SERVICE", shell_complete=complete_service)


@subcommand(
    "promote",
    _ONE_SERVICE,
    *wait_options(),
    more='Applies to services deployed with strategy = "canary" or "blue-green".',
    examples=["orca promote web"],
)
async def promote_command(session: Session, name: str, is_detached: bool, timeout_s: float | None) -> int:
    """Promote a canary or blue-green rollout."""
    from orca.commands.promote_pause_resume import promote_service

    return await run_change(
        session,
        lambda client, report: promote_service(client, name, report, is_detached=is_detached, timeout_s=timeout_s),
    )


@subcommand(
    "pause",
    _ONE_SERVICE,
    more="Failed replicas are still replaced. Continue with: orca resume SERVICE",
    examples=["orca pause web"],
)
async def pause_command(session: Session, name: str) -> int:
    """Pause a rollout."""
    from orca.commands.promote_pause_resume import pause_service

    return await run_change(session, lambda client, report: pause_service(client, name, report))


@subcommand("resume", _ONE_SERVICE, *wait_options(), examples=["orca resume web"])
async def resume_command(session: Session, name: str, is_detached: bool, timeout_s: float | None) -> int:
    """Resume a rollout."""
    from orca.commands.promote_pause_resume import resume_service

    return await run_change(
        session,
        lambda client, report: resume_service(client, name, report, is_detached=is_detached, timeout_s=timeout_s),
    )


@subcommand(
    "rollback",
    argument("name", metavar="SERVICE|PROJECT", shell_complete=complete_service),
    option(
        "--to",
        "revision",
        type=click.IntRange(min=1),
        help="Revision to restore (default: the previous one).",
        shell_complete=complete_revision,
    ),
    option("--dry-run", "is_dry_run", is_flag=True, help="Only show the plan."),
    undone_release_option(),
    *wait_options(),
    more="The earlier spec is deployed as a new revision. List revisions with: orca history SERVICE\n\n"
    "For a project, every service that its last deploy changed goes back in one step, and those that it added are "
    "stopped. Data stays as it is; see `orca restore`. Write PROJECT/ if a service has the same name.",
    examples=["orca rollback web --to 4", "orca rollback shop/"],
)
async def rollback_command(
    session: Session,
    name: str,
    revision: int | None,
    is_detached: bool,
    timeout_s: float | None,
    *,
    is_sure: bool = False,
    is_dry_run: bool = False,
) -> int:
    """Roll back a service or project."""
    from orca.cli.confirmation import can_ask, confirm_despite
    from orca.cli.output.plan_text import show_dry_run
    from orca.commands.rollback import plan_rollback, rollback_service
    from orca.commands.undone_release import rollback_risks
    from orca.model.ids import SpecRevision

    if is_dry_run:
        async with session.client() as client:
            plan = await plan_rollback(client, name, None if revision is None else SpecRevision(revision))
        show_dry_run(plan, session.console)
        return 0

    if not is_sure and can_ask(session.console):
        async with session.client() as client:
            risks = await rollback_risks(client, name, revision)
        if risks:
            await confirm_despite(session.console, risks)
    return await run_change(
        session,
        lambda client, report: rollback_service(
            client,
            name,
            report,
            revision=None if revision is None else SpecRevision(revision),
            is_detached=is_detached,
            timeout_s=timeout_s,
        ),
    )
