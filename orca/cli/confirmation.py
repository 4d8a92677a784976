"""Ask the user before something is destroyed."""

import sys
from collections.abc import Sequence

from orca.cli.output.console import Console
from orca.cli.output.text_layout import clean
from orca.errors import InvalidRequestError


def can_ask(console: Console) -> bool:
    """Return whether a user is there to see a question and to respond."""
    return sys.stdin is not None and sys.stdin.isatty() and console.err.isatty() and not console.as_json


def agrees(console: Console, question: str) -> bool:
    """Ask a yes-or-no question. Blocks."""
    console.err.write(f"{clean(question)} [y/N] ")
    console.err.flush()
    return sys.stdin.readline().strip().lower() in {"y", "yes"}


def confirm(console: Console, question: str) -> None:
    """Ask if a user is there, and raise InvalidRequestError unless they agree. Blocks."""
    if can_ask(console) and not agrees(console, question):
        raise InvalidRequestError("aborted; nothing was changed")


async def confirm_in_thread(console: Console, question: str) -> None:
    """Like `confirm`, for a command that runs in trio."""
    import trio

    await trio.to_thread.run_sync(confirm, console, question, abandon_on_cancel=True)


async def confirm_despite(console: Console, warnings: Sequence[str]) -> None:
    """Show `warnings`, and raise InvalidRequestError unless the user wants to go on."""
    for warning in warnings:
        console.warning(clean(warning))
    await confirm_in_thread(console, "Go on?")
