"""Print a model's account of an incident, sentence by sentence."""

from orca.cli.output.console import Console
from orca.cli.output.text_layout import clean, wrap
from orca.client import NodeClient
from orca.errors import NotFoundError
from orca.model.alert import AlertProse


async def show_account(client: NodeClient, alert: str, console: Console) -> None:
    """Print each sentence with its evidence as soon as the node has checked it. Prints nothing without a model."""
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
            if shown.text and not (shown.sentences or shown.is_cause_unknown):
                console.line(f"  {clean(shown.text)}")
    if shown is not None and shown.is_cause_unknown:
        console.line("  The model could not tell the cause.")
    if shown is not None and shown.note:
        console.line(f"  {'' if shown.text else 'no account: '}{clean(shown.note)}", "dim")


def _show_progress(account: AlertProse, shown: AlertProse | None, console: Console) -> None:
    if shown is None:
        console.line(f"account written by the model {clean(account.model)}; check it against the evidence:", "dim")
    for sentence in account.sentences[0 if shown is None else len(shown.sentences) :]:
        for line in wrap(clean(sentence.text), console.width - 2):
            console.line(f"  {line}")
        for item in sentence.evidence:
            for line in f"[{item.number}] {item.text}".split("\n"):
                console.line(f"    {clean(line)}", "dim")
    console.out.flush()
