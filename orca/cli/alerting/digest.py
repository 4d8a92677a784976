"""Print summaries across alerts: at the top of `orca alerts` and of the shell, and for `orca alerts summary`."""

import time
from collections.abc import Iterable
from typing import Final

from orca.cli.output.console import Console
from orca.cli.output.text_layout import clean, wrap
from orca.cli.parser_and_dispatch import Session
from orca.model.alerts.ask import AlertDigest
from orca.model.alerts.views import AlertProse, Overview

MODEL_TIMEOUT_S: Final = 330.0
"""The node waits less long for its model."""


def show_overview(overview: Overview, console: Console) -> None:
    """Print the model's words, or else the facts as a list."""
    for line in wrap(clean(overview.headline), console.width):
        console.line(line, "bold")
    if overview.prose is not None and overview.prose.text:
        show_prose(overview.prose.label, overview.prose, console)
    else:
        _show_list(overview.facts, console)


def show_prose(label: str, prose: AlertProse, console: Console) -> None:
    """Print what a model has written under `label`, or else why there is nothing."""
    if not prose.text:
        console.line(clean(f"  The model {prose.model} wrote nothing to show: {prose.note}"), "dim")
        return
    console.line(f"  {clean(label)}:", "dim")
    for line in wrap(clean(prose.text), console.width - 2):
        console.line(f"  {line}")


async def show_digest(session: Session, digest: AlertDigest) -> None:
    """Print what is broken, what changed and what to do first. Only a model's words are waited for."""
    console = session.console
    for line in wrap(clean(digest.headline), console.width):
        console.line(line, "bold")
    _show_model_words(digest, console)

    first_step = () if digest.first_step is None else (digest.first_step,)
    for title, statements in (("broken", digest.broken), ("changed", digest.changed), ("do first", first_step)):
        if statements:
            console.line(f"{title}:", "dim")
            _show_list((statement.text for statement in statements), console)
    for gap in digest.gaps:
        console.line(clean(gap), "yellow")

    if digest.overview is not None and digest.overview.is_pending:
        console.out.flush()
        console.note("a model is writing a summary…", "dim")
        _show_model_words(await read_digest(session, digest.since_ms, digest.until_ms, has_prose=True), console)


async def read_digest(
    session: Session, since_ms: int | None, until_ms: int | None, *, has_prose: bool = False
) -> AlertDigest:
    """Return the summary of a period on this machine's clock, or without one that of the firing alerts."""
    offset_s = 0 if since_ms is None and until_ms is None else time.localtime().tm_gmtoff
    reads = session.reads(timeout_s=MODEL_TIMEOUT_S)
    return await reads.alert_digest(since_ms=since_ms, until_ms=until_ms, utc_offset_s=offset_s, has_prose=has_prose)


def _show_model_words(digest: AlertDigest, console: Console) -> None:
    if digest.overview is not None and (prose := digest.overview.prose) is not None:
        show_prose(prose.label, prose, console)


def _show_list(texts: Iterable[str], console: Console) -> None:
    for text in texts:
        for number, line in enumerate(wrap(clean(text), console.width - 4)):
            console.line(f"    {line}" if number else f"  - {line}")
