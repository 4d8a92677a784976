"""`orca ask`: answers to plain-English questions about the cluster."""

import time
from contextvars import ContextVar
from typing import TYPE_CHECKING, Final

from orca.cli.arguments.name_completion import complete_target
from orca.cli.parser_and_dispatch import Session, argument, subcommand

if TYPE_CHECKING:
    from orca.cli.conversation import Conversation
    from orca.cli.output.console import Console
    from orca.model.alerts.ask import AnswerReply, Citation

EXIT_UNKNOWN: Final = 3
_TIMEOUT_S: Final = 180.0
"""Longer than a node waits for its model."""
CONVERSATION: Final[ContextVar[Conversation | None]] = ContextVar("conversation", default=None)
"""The questions asked so far, while a shell is running."""


@subcommand(
    "ask",
    argument("words", nargs=-1, metavar="QUESTION", shell_complete=complete_target),
    more=(
        "Each statement cites its source (an event, metric, alert or "
        "cluster state) and a command that shows more. Keywords or the node's language model choose what to "
        "look up; no internet access is used. In `orca shell`, a question may refer to the previous ones. "
        "If Orca has no answer, it says so, shows the state of the named service or of the cluster as a fallback, "
        "and exits with code 3."
    ),
    is_plain=True,
    examples=["orca ask 'why is web slow?'"],
)
async def ask_command(session: Session, words: tuple[str, ...]) -> int:
    """Answer a question."""
    return await ask(session, " ".join(words))


async def ask(session: Session, question: str) -> int:
    """Print the answer to `question` and return the exit code."""
    from orca.cli.alerting.digest import show_digest

    conversation = CONVERSATION.get()
    earlier = () if conversation is None else conversation.questions
    reads = session.reads(timeout_s=_TIMEOUT_S)
    reply = await reads.ask(question, earlier, utc_offset_s=time.localtime().tm_gmtoff)
    if conversation is not None:
        conversation.add(question, reply.about)
    if session.console.as_json:
        session.console.data(reply)
    elif reply.digest is not None and not (reply.left_out or reply.model):
        await show_digest(session, reply.digest)
    else:
        show_answer(reply, session.console)
    return EXIT_UNKNOWN if reply.reason or not reply.statements else 0


def show_answer(reply: AnswerReply, console: Console) -> None:
    """Print each statement with its citation and follow-up command."""
    from orca.cli.output.response_tables import unreachable_text
    from orca.cli.output.text_layout import clean, wrap

    if not reply.statements:
        for line in wrap(f"no answer: {clean(reply.reason)}", console.width):
            console.line(line, "yellow")
    if reply.topic and reply.statements:
        chooser = f" (with {reply.model})" if reply.model else ""
        console.line(clean(f"topic: {reply.topic}{chooser}; subject: {', '.join(reply.about) or 'the cluster'}"), "dim")
    for one in reply.statements:
        for line in wrap(clean(one.text), console.width):
            console.line(line)
        console.line(f"  {clean(_source(one.citation))}", "dim")
        console.line(f"  {clean(one.command)}", "bold")
    if reply.left_out and reply.statements and not reply.reason:
        console.line(f"ignored: {clean(', '.join(reply.left_out))}", "yellow")
    if reply.examples:
        console.line("example questions:", "dim")
    for question in reply.examples:
        console.line(f"  orca ask {clean(repr(question))}", "dim")
    for gone in reply.silent:
        console.line(unreachable_text(gone), "yellow")


def _source(citation: Citation) -> str:
    from orca.cli.output.response_tables import clock_text

    when = "" if citation.at_ms is None else f", {clock_text(citation.at_ms)}"
    where = f" on {citation.node}" if citation.node else ""
    return f"[{citation.kind.value}{where}{when}] {citation.text}"
