"""Print a model's account of an incident: first the log lines that it selected, then sentence by sentence."""

from orca.cli.output.console import Console
from orca.cli.output.text_layout import clean, wrap
from orca.client import NodeClient
from orca.errors import NotFoundError
from orca.model.alert import AlertProse


async def show_account(client: NodeClient, alert: str, console: Console) -> None:
    """Print each part of the account as soon as the node has checked it. Prints nothing without a model."""
    console.out.flush()
    shown: AlertProse | None = None
    try:
        async with client.alert_account(alert) as updates:
            async for update in updates:
                if update.account is not None:
                    _show_progress(update.account, shown, console)
                    shown = update.account
    except NotFoundError:  # an older node has no such route
        shown = (await client.alert_causes(alert, has_prose=True)).alert.prose
        if shown is not None:
            _show_progress(shown, None, console)
            if shown.text and not (shown.lines or shown.sentences or shown.is_cause_unknown):
                console.line(f"  {clean(shown.text)}")
    if shown is None:
        return

    if shown.is_cause_unknown:
        console.line("  The model could not tell the cause.")
    if shown.note:
        has_failed = not shown.text and not shown.has_nothing_to_add
        console.line(f"  {'no account: ' if has_failed else ''}{clean(shown.note)}", "dim")


def _show_progress(account: AlertProse, shown: AlertProse | None, console: Console) -> None:
    if shown is None:
        console.line(f"account written by the model {clean(account.model)}; check it against the evidence:", "dim")
        shown = AlertProse(model=account.model)

    for item in account.lines[len(shown.lines) :]:
        console.line(f"  [{item.number}] {clean(item.text)}")

    for sentence in account.sentences[len(shown.sentences) :]:
        citations = "".join(f"[{item.number}]" for item in sentence.evidence)
        for line in wrap(f"{clean(sentence.text)} {citations}", console.width - 2):
            console.line(f"  {line}")
        for item in sentence.evidence:
            if item in account.lines:
                continue
            for line in f"[{item.number}] {item.text}".split("\n"):
                console.line(f"    {clean(line)}", "dim")
    console.out.flush()
