"""Print the result of `orca alerts summary`."""

from orca.cli.output.console import Console
from orca.cli.output.text_layout import clean, wrap
from orca.model.ask_view import AlertDigest


def show_digest(digest: AlertDigest, console: Console) -> None:
    """Print what is broken, what changed and what to do first."""
    for line in wrap(clean(digest.headline), console.width):
        console.line(line, "bold")

    first_step = () if digest.first_step is None else (digest.first_step,)
    for title, statements in (("broken", digest.broken), ("changed", digest.changed), ("do first", first_step)):
        if statements:
            console.line(f"{title}:", "dim")
        for statement in statements:
            for number, line in enumerate(wrap(clean(statement.text), console.width - 4)):
                console.line(f"    {line}" if number else f"  - {line}")

    for gap in digest.gaps:
        console.line(clean(gap), "yellow")
