"""The `orca logs` command."""

from typing import TYPE_CHECKING, Final

import asyncclick as click

from orca.cli.arguments.name_completion import complete_target
from orca.cli.arguments.time_option import PointInTime
from orca.cli.parser_and_dispatch import Session, argument, option, subcommand

if TYPE_CHECKING:
    from orca.cli.replicas.log_search import LogRequest
    from orca.model.monitoring.views import LogRecord
    from orca.model.units import WallMs

PREFIX_STYLES: Final = ("cyan", "yellow", "green", "magenta", "blue")


def since_ms_of(seconds: float | None) -> WallMs | None:
    """Return the wall-clock time `seconds` ago, or None for None."""
    import time

    from orca.model.units import WallMs

    return None if seconds is None else WallMs(int((time.time() - seconds) * 1000))


@subcommand(
    "logs",
    argument("name", metavar="PROJECT|SERVICE|REPLICA", shell_complete=complete_target),
    option("--follow", "-f", "is_followed", is_flag=True, help="Follow log output."),
    option("--tail", "-n", type=click.IntRange(min=0), metavar="N", help="Show only the last N lines of each replica."),
    option("--since", "since_ms", type=PointInTime(), metavar="TIME", help="Show only lines from this time on."),
    option("--until", "until_ms", type=PointInTime(), metavar="TIME", help="Show only lines up to this time."),
    option("--grep", "-g", metavar="PATTERN", help="Show only lines that match this regular expression (RE2)."),
    option("--ignore-case", "-i", is_flag=True, help="Ignore case in --grep."),
    option("--previous", "-p", "is_previous", is_flag=True, help="Show the last lines of replaced replicas."),
    option("--timestamps", "-t", "with_time", is_flag=True, help="Show timestamps."),
    option("--show-secrets", "shows_secrets", is_flag=True, help="Do not mask secrets. Needs the deployer role."),
    option("--summarize", "is_summary", is_flag=True, help="Group similar lines and count them, most relevant first."),
    more=(
        "--since, --until and --grep search the log archive of every node, including replaced replicas and removed "
        "services. TIME is an age such as 2h, or a time such as 14:30, yesterday, 2026-01-31 or 2026-01-31T14:30Z; "
        "without a zone it is local. "
        "If a service has the name of a project, write the project as NAME/. "
        "REPLICA is a name such as web.2 or a prefix of a replica ID. --json prints one JSON object per line. "
        "--summarize groups lines that differ only in numbers, times, IDs and quoted text. --previous labels each line "
        "with the replica's revision and ID; the output of a replica that restarted in place is in its current log."
    ),
    examples=["orca logs shop --follow", "orca logs web --since 2h --grep error"],
)
async def logs_command(  # noqa: PLR0913 - one parameter per option
    session: Session,
    name: str,
    *,
    is_followed: bool,
    is_previous: bool,
    tail: int | None,
    since_ms: int | None,
    until_ms: int | None,
    grep: str | None,
    ignore_case: bool,
    with_time: bool,
    is_summary: bool,
    shows_secrets: bool,
) -> None:
    """Print logs."""
    from orca.cli.replicas.log_search import LogRequest
    from orca.model.units import WallMs

    request = LogRequest(
        name=name,
        follow=is_followed,
        is_previous=is_previous,
        tail=tail,
        since_ms=None if since_ms is None else WallMs(max(0, since_ms - 1)),
        until_ms=until_ms,
        grep=grep,
        ignore_case=ignore_case,
        is_redacted=not shows_secrets,
    )
    await (_summarize(session, request) if is_summary else _print(session, request, with_time=with_time))


async def _print(session: Session, request: LogRequest, *, with_time: bool) -> None:
    from orca.cli.output.text_layout import paint
    from orca.model.ids import display_name

    console, name = session.console, request.name
    widest = 0
    services: dict[str, int] = {}
    prefixes: dict[tuple[str, int | None], str] = {}

    def prefix_of(record: LogRecord) -> str:
        nonlocal widest
        label = f"{display_name(record.service)}.{record.slot + 1}"
        if record.revision is not None:
            label += f" (revision {record.revision}, {record.allocation})"
        if len(label) > widest:
            widest = len(label)
            prefixes.clear()
        style = PREFIX_STYLES[(services.setdefault(record.service, len(services)) + record.slot) % len(PREFIX_STYLES)]
        return paint(f"{label:<{widest}} |", style, is_coloured=console.is_coloured)

    def show(record: LogRecord) -> None:
        if console.as_json:
            console.data(record, is_streamed=True)
            return
        if not record.allocation:
            console.out.flush()
            console.problem(f"warning: {record.text}", "yellow")
            return
        replica = (record.allocation, record.revision)
        if replica not in prefixes:
            prefixes[replica] = prefix_of(record)
        time_text = f"{_iso_timestamp(record.at_ms)} " if with_time else ""
        console.out.write(f"{prefixes[replica]} {time_text}{record.text}\n")
        if request.follow:
            console.out.flush()

    async with session.client() as client:
        await request.read(client, show)
    if request.is_search and not widest and not console.as_json:
        console.note("no lines match")
    elif request.is_previous and not widest:
        console.note(f"no output of replaced replicas; for current replicas and their restarts, run: orca logs {name}")


async def _summarize(session: Session, request: LogRequest) -> None:
    from orca.cli.replicas.log_summary import show_digest
    from orca.commands.log_digest import Summary
    from orca.errors import InvalidRequestError

    if request.follow:
        raise InvalidRequestError("--summarize and --follow are mutually exclusive")
    summary = Summary()

    def take(record: LogRecord) -> None:
        if record.allocation:
            summary.take(record)
        else:
            session.console.problem(f"warning: {record.text}", "yellow")

    async with session.client() as client:
        await request.read(client, take)
    show_digest(summary.digest(), session.console)


def _iso_timestamp(at_ms: int) -> str:
    """Format a time as ISO 8601 in UTC with milliseconds."""
    import time

    return time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(at_ms // 1000)) + f".{at_ms % 1000:03d}Z"
