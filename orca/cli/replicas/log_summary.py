"""Output of `orca logs --summarize`."""

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from orca.cli.output.console import Console
    from orca.commands.log_digest import LogDigest, LogPattern

SHOWN: Final = 20
REPLICAS_SHOWN: Final = 4
_STYLES: Final = {"error": "red", "warning": "yellow", "info": ""}


def show_digest(digest: LogDigest, console: Console) -> None:
    """Print each pattern's count, time range and replicas, followed by its latest line."""
    from orca.cli.output.response_tables import clock_text
    from orca.cli.output.text_layout import clean, wrap

    if console.as_json:
        console.data(digest)
        return
    if digest.first_ms is None or digest.last_ms is None:
        console.line("no log lines", "dim")
        return
    span = f"{clock_text(digest.first_ms)} to {clock_text(digest.last_ms)}"
    replicas = "1 replica" if digest.copies == 1 else f"{digest.copies} replicas"
    console.line(f"{digest.lines} lines from {replicas}, {span}", "dim")
    for kind in digest.kinds[:SHOWN]:
        console.line(_head(kind), _STYLES[kind.severity.value])
        for text in wrap(clean(kind.line), console.width, "  "):
            console.line(text)
    hidden = digest.kinds[SHOWN:]
    if hidden or digest.other_kinds:
        lines = sum(one.count for one in hidden) + digest.other_lines
        console.line(f"{len(hidden) + digest.other_kinds} more patterns ({lines} lines); use --json to see more", "dim")


def _head(kind: LogPattern) -> str:
    from orca.cli.output.response_tables import clock_text

    times = "once" if kind.count == 1 else f"{kind.count} times"
    first, last = clock_text(kind.first_ms), clock_text(kind.last_ms)
    when = first if first == last else f"{first} to {last}"
    more = f" and {len(kind.copies) - REPLICAS_SHOWN} more" if len(kind.copies) > REPLICAS_SHOWN else ""
    return f"{kind.severity.value}, {times}, {when}, {', '.join(kind.copies[:REPLICAS_SHOWN])}{more}"
