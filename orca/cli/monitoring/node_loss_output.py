"""Print what would happen if a node were lost."""

from typing import Final

from orca.cli.output.console import Console
from orca.cli.output.text_layout import clean
from orca.model.events import Severity
from orca.model.nodes.loss import NodeLossReply

_STYLES: Final = {Severity.ERROR: "red", Severity.WARNING: "yellow", Severity.INFO: "dim"}


def show_losses(reply: NodeLossReply, console: Console) -> None:
    """Print each node's summary, then the consequences with their fixes."""
    for loss in reply.nodes:
        event = "is lost" if loss.is_alive else "does not return"
        console.line(clean(f"If {loss.name} {event}: {loss.summary}"), "bold")
        for one in loss.impacts:
            console.line(clean(f"  {one.severity.value}: {one.subject} {one.message}"), _STYLES[one.severity])
            if one.fix:
                console.line(clean(f"    fix: {one.fix}"))
        console.line("")
    for project, protection in reply.protection.items():
        console.line(clean(f"{project} is {protection.label}"), "yellow" if protection.gaps else "green")
        for gap in protection.gaps:
            console.line(clean(f"  {gap.text}"))
        console.line("")
    console.line("Times are estimates, without image downloads and the timeouts of clients.", "dim")
