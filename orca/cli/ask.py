"""`orca ask`: rule-based answers to plain-English questions about the cluster."""

from typing import TYPE_CHECKING, Final

from orca.cli.name_completion import complete_target
from orca.cli.parser_and_dispatch import Session, argument, subcommand

if TYPE_CHECKING:
    from orca.cli.console import Console
    from orca.model.ask_view import AnswerReply, Citation

EXIT_UNKNOWN: Final = 3


@subcommand(
    "ask",
    argument("words", nargs=-1, metavar="QUESTION", shell_complete=complete_target),
    more=(
        'Example: orca ask "why is web slow?"\n\nEach statement cites its source (an event, metric, alert or '
        "cluster state) and a command that shows more. Answers come from rules; no language model or internet "
        "access is used. If there is no answer, the command lists example questions and exits with code 3."
    ),
    is_plain=True,
)
async def ask_command(session: Session, words: tuple[str, ...]) -> int:
    """Answer a question."""
    return await ask(session, " ".join(words))


async def ask(session: Session, question: str) -> int:
    """Print the answer to `question` and return the exit code."""
    reply = await session.reads().ask(question)
    if session.console.as_json:
        session.console.data(reply)
    else:
        show_answer(reply, session.console)
    return 0 if reply.statements else EXIT_UNKNOWN


def show_answer(reply: "AnswerReply", console: "Console") -> None:
    """Print each statement with its citation and follow-up command."""
    from orca.cli.response_tables import unreachable_text
    from orca.cli.text_layout import clean, wrap

    if not reply.statements:
        for line in wrap(f"no answer: {clean(reply.reason)}", console.width):
            console.line(line, "yellow")
    for one in reply.statements:
        for line in wrap(clean(one.text), console.width):
            console.line(line)
        console.line(f"  {clean(_source(one.citation))}", "dim")
        console.line(f"  {clean(one.command)}", "bold")
    if reply.left_out and reply.statements:
        console.line(f"ignored: {clean(', '.join(reply.left_out))}", "yellow")
    if reply.examples:
        console.line("example questions:", "dim")
    for question in reply.examples:
        console.line(f"  orca ask {clean(repr(question))}", "dim")
    for gone in reply.silent:
        console.line(unreachable_text(gone), "yellow")


def _source(citation: "Citation") -> str:
    from orca.cli.response_tables import clock_text

    when = "" if citation.at_ms is None else f", {clock_text(citation.at_ms)}"
    where = f" on {citation.node}" if citation.node else ""
    return f"[{citation.kind.value}{where}{when}] {citation.text}"
