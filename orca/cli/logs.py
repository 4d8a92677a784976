"""The `orca logs` command."""

from typing import TYPE_CHECKING, Final

import asyncclick as click

from orca.cli.name_completion import complete_target
from orca.cli.parser_and_dispatch import Session, argument, option, subcommand
from orca.cli.service_lifecycle import Duration

if TYPE_CHECKING:
    from orca.model.core_api_view import LogRecord
    from orca.model.units import WallMs

PREFIX_STYLES: Final = ("cyan", "yellow", "green", "magenta", "blue")


def since_ms_of(seconds: float | None) -> "WallMs | None":
    """Return the wall-clock time `seconds` ago, or None for None."""
    import time

    from orca.model.units import WallMs

    return None if seconds is None else WallMs(int((time.time() - seconds) * 1000))


@subcommand(
    "logs",
    argument("name", metavar="PROJECT|SERVICE|REPLICA", shell_complete=complete_target),
    option("--follow", "-f", "is_followed", is_flag=True, help="Follow log output."),
    option("--tail", "-n", type=click.IntRange(min=0), metavar="N", help="Show only the last N lines of each replica."),
    option(
        "--since",
        "since_s",
        type=Duration(),
        metavar="DURATION",
        help="Show only lines newer than this, such as 5m or 2h.",
    ),
    option("--previous", "-p", "is_previous", is_flag=True, help="Show the last lines of replaced replicas."),
    option("--timestamps", "-t", "with_time", is_flag=True, help="Show timestamps."),
    option("--summarize", "is_summary", is_flag=True, help="Group similar lines and count them, most relevant first."),
    more=(
        "If a service has the name of a project, write the project as NAME/. "
        "REPLICA is a name such as web.2 or a prefix of a replica ID. --json prints one JSON object per line. "
        "--summarize groups lines that differ only in numbers, times, IDs and quoted text. --previous labels each line "
        "with the replica's revision and ID; the output of a replica that restarted in place is in its current log."
    ),
)
async def logs_command(  # noqa: PLR0913 - one parameter per option
    session: Session,
    name: str,
    *,
    is_followed: bool,
    is_previous: bool,
    tail: int | None,
    since_s: float | None,
    with_time: bool,
    is_summary: bool,
) -> None:
    """Print logs."""
    if is_summary:
        await _summarize(session, name, tail, since_s, is_followed=is_followed, is_previous=is_previous)
        return
    from orca.cli.text_layout import paint
    from orca.commands.logs import read_logs
    from orca.model.ids import display_name

    console = session.console
    widest = 0
    services: dict[str, int] = {}

    def show(record: "LogRecord") -> None:
        nonlocal widest
        if console.as_json:
            console.data(record, is_streamed=True)
            return
        if not record.allocation:
            console.problem(f"warning: {record.text}", "yellow")
            return
        label = f"{display_name(record.service)}.{record.slot + 1}"
        if record.revision is not None:
            label += f" (revision {record.revision}, {record.allocation})"
        widest = max(widest, len(label))
        style = PREFIX_STYLES[(services.setdefault(record.service, len(services)) + record.slot) % len(PREFIX_STYLES)]
        time_text = f"{_iso_timestamp(record.at_ms)} " if with_time else ""
        prefix = paint(f"{label:<{widest}} |", style, is_coloured=console.is_coloured)
        console.out.write(f"{prefix} {time_text}{record.text}\n")
        if is_followed:
            console.out.flush()

    async with session.client() as client:
        since_ms = since_ms_of(since_s)
        await read_logs(client, name, show, follow=is_followed, tail=tail, since_ms=since_ms, is_previous=is_previous)
    if is_previous and not widest:
        console.note(f"no output of replaced replicas; for current replicas and their restarts, run: orca logs {name}")


async def _summarize(
    session: Session, name: str, tail: int | None, since_s: float | None, *, is_followed: bool, is_previous: bool
) -> None:
    from orca.cli.log_summary import show_digest
    from orca.commands.log_digest import Summary
    from orca.commands.logs import read_logs
    from orca.errors import InvalidRequestError

    if is_followed:
        raise InvalidRequestError("--summarize and --follow are mutually exclusive")
    summary = Summary()
    async with session.client() as client:
        await read_logs(client, name, summary.take, tail=tail, since_ms=since_ms_of(since_s), is_previous=is_previous)
    show_digest(summary.digest(), session.console)


def _iso_timestamp(at_ms: int) -> str:
    """Format a time as ISO 8601 in UTC with milliseconds."""
    import time

    return time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(at_ms // 1000)) + f".{at_ms % 1000:03d}Z"
