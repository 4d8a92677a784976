"""`orca alerts fix`: propose a remedy, confirm, apply it, and check whether the alert resolved."""

from typing import TYPE_CHECKING

from orca.cli.parser_and_dispatch import Session

if TYPE_CHECKING:
    from collections.abc import Sequence

    from orca.cli.output.console import Console
    from orca.client import NodeClient
    from orca.commands.change_outcome import ChangeOutcome
    from orca.commands.progress import Report
    from orca.model.alerts.remedies import RemediesReply, Remedy
    from orca.model.alerts.views import AlertView


async def fix(session: Session, name: str, action: str | None, *, is_confirmed: bool) -> int:
    """Remedy an alert with `action`, or else the best one. Return 1 if the symptom remains."""
    from orca.cli.services.lifecycle import run_change
    from orca.commands.alert_fix import apply_remedy, wait_until_fixed

    console = session.console
    async with session.client() as client:
        alert = await _alert(client, name)
        reply = await client.remedies(alert.id)
        unrelated = {other.id for other in (await client.alerts()).alerts} - {alert.id}
    # A guess is applied only by name, so that `--yes` never acts on one.
    remedies = (*reply.remedies, *reply.to_try)
    if not (remedies if action else reply.remedies):
        return _report_no_remedy(reply, console)
    chosen = _select_remedy(remedies, action)
    console.note(f"{alert.id}: {alert.facts[0]}")
    console.note(f"proposed action: {chosen.text}", "bold")
    console.note(f"reason: {chosen.because}", "dim")
    for other in remedies:
        if other is not chosen:
            kind = "to try" if other.is_guess else "alternative"
            console.note(f"{kind}: {other.text} (orca alerts fix {alert.id} {other.action.value})", "dim")
    if not is_confirmed:
        await _confirm(console)

    async def change(client: NodeClient, report: Report) -> ChangeOutcome:
        return await apply_remedy(client, alert.id, chosen, report)

    code = await run_change(session, change)
    if code:
        return code
    console.note("waiting for the alert to resolve…", "dim")
    async with session.client() as client:
        symptom = await wait_until_fixed(client, alert, unrelated)
    if not symptom:
        console.note(f"{alert.id} resolved", "green")
        return 0
    console.problem(f"the action did not help: {symptom}; see `orca alerts`", "red")
    return 1


async def _alert(client: NodeClient, name: str) -> AlertView:
    """Return the single firing alert that matches `name`."""
    from orca.commands.alert_names import resolve_alerts
    from orca.errors import AmbiguousNameError

    found = resolve_alerts(await client.alerts(), name)
    if len(found) > 1:
        raise AmbiguousNameError(
            f"{name!r} is ambiguous: matches {', '.join(one.id for one in found)}", hint="use the full alert ID"
        )
    return found[0]


def _select_remedy(remedies: Sequence[Remedy], wanted: str | None) -> Remedy:
    from orca.errors import InvalidRequestError

    if wanted is None:
        return remedies[0]
    found = next((remedy for remedy in remedies if remedy.action.value == wanted), None)
    if found is None:
        able = ", ".join(one.action.value for one in remedies)
        raise InvalidRequestError(f"action {wanted[:40]!r} does not apply to this alert; available: {able}")
    return found


def _report_no_remedy(reply: RemediesReply, console: Console) -> int:
    """Say why Orca advises no action, and what there is to try."""
    console.problem(f"Orca advises no action for {reply.alert}", "yellow")
    console.problem(reply.reason)
    for guess in reply.to_try:
        console.problem(f"to try: {guess.text}; {guess.because}")
        console.problem(f"  orca alerts fix {reply.alert} {guess.action.value}", "bold")
    return 1


async def _confirm(console: Console) -> None:
    """Prompt for confirmation. Raises InvalidRequestError unless the user agrees."""
    import sys

    import trio

    from orca.errors import InvalidRequestError

    if not sys.stdin.isatty() or console.as_json:
        raise InvalidRequestError("cannot prompt for confirmation; pass --yes to proceed")
    answer = await trio.to_thread.run_sync(input, "Apply this action? [y/N] ", abandon_on_cancel=True)
    if answer.strip().lower() not in {"y", "yes"}:
        raise InvalidRequestError("aborted; nothing was changed")
