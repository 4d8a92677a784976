"""Describe the projects whose volumes fail over."""

from collections.abc import Iterable
from typing import TYPE_CHECKING, Final

from orca.cli.output.text_layout import clean, wrap
from orca.messages.failover import lag_text
from orca.messages.times import format_time
from orca.model.failover.protection import ProtectionLevel
from orca.model.failover.settings import DEFAULT_SNAPSHOT_EVERY_S
from orca.model.failover.views import WAIT_MINUTES, FailoverState, FailoverView, OutputWaitView
from orca.model.ids import display_name
from orca.model.services.conditions import failover_remarks
from orca.model.units import format_bytes, format_duration
from orca.model.wording import Tone

if TYPE_CHECKING:
    from orca.cli.output.console import Console

TAKEOVER_SHOWN_MS: Final = 7 * 86_400_000
_NEEDS_NOTHING: Final = frozenset({FailoverState.PROTECTED, FailoverState.UNNEEDED, FailoverState.HISTORY})


def standbys_text(view: FailoverView, now_ms: int) -> str:
    """Format the standbys as `n2 (current), n3 (12s behind)`."""
    return clean(", ".join(f"{one.node_name} ({lag_text(one, now_ms)})" for one in view.standbys))


def summary_line(view: FailoverView, now_ms: int) -> str:
    """Format a project as `shop: failover protected; owner n1; standbys n2 (current)`."""
    if view.restore and not view.services:  # a removed project has no service that could say so
        return clean(view.restore)
    if view.history_until_ms is not None and not (view.volumes or view.services):
        return clean(
            f"{view.project}: no volumes in its pool; their history is kept until {format_time(view.history_until_ms)}"
        )
    if view.is_history_only:
        return "; ".join((_history_line(view), *_snapshot_notes(view)))
    if view.state is FailoverState.UNNEEDED:
        return clean(f"{view.project}: failover has no volumes to protect")
    standbys = standbys_text(view, now_ms)
    parts = (
        f"failover {view.protection.label if view.protection and view.state.is_settled else view.state.value}",
        view.owner_name and f"owner {view.owner_name}",
        standbys and f"standby{'s' * (len(view.standbys) > 1)} {standbys}",
        *(f"{name} is a witness" for name in view.witness_names),
        view.change,
        *_snapshot_notes(view),
    )
    return clean(f"{view.project}: {'; '.join(filter(None, parts))}")


def _snapshot_notes(view: FailoverView) -> list[str]:
    """Describe an unusual time between snapshots, and what they write to the busiest member's disk."""
    notes = []
    if view.snapshot_every_s != DEFAULT_SNAPSHOT_EVERY_S:
        # A standby that is called current still lacks the writes since the last snapshot.
        notes.append(f"unconfirmed writes are sent every {format_duration(view.snapshot_every_s)}")

    daily_write_bytes = max([view.daily_write_bytes, *(standby.daily_write_bytes for standby in view.standbys)])
    if daily_write_bytes:
        notes.append(f"snapshots write up to {format_bytes(daily_write_bytes)} a day per node")
    return notes


def _history_line(view: FailoverView) -> str:
    if not view.volumes:
        return clean(
            f"{view.project}: no history" + (f" yet; {view.change}" if view.change else ", and no volumes in a pool")
        )
    copying = view.standbys and f"copying it to {', '.join(one.node_name for one in view.standbys)}"
    parts = (f"history on {view.owner_name}, without failover", view.change or copying or "")
    return clean(f"{view.project}: {'; '.join(filter(None, parts))}")


def show_protection(views: Iterable[FailoverView], console: Console) -> None:
    """Say at the end of a deploy whether each project is protected."""
    for view in views:
        has_gaps = view.protection is not None and view.protection.gaps
        needs_nothing = view.state in _NEEDS_NOTHING and not has_gaps
        console.line(_protection_line(view), "green" if needs_nothing else "yellow")


def _protection_line(view: FailoverView) -> str:
    if view.is_history_only:
        return _history_line(view)
    if view.state is FailoverState.UNNEEDED:
        return clean(f"{view.project} has no volumes that need failover")
    protection = view.protection
    if protection is None or protection.level is ProtectionLevel.UNPROTECTED:
        yet = " yet" if view.state is FailoverState.PREPARING else ""
        return clean(f"{view.project} is not protected{yet}" + (f": {view.change}" if view.change else ""))
    standbys = " or ".join(one.node_name for one in view.standbys if one.is_synchronous)
    partly = "" if protection.level is ProtectionLevel.PROTECTED else "only partly "
    return clean(f"{view.project} is {partly}protected: if {view.owner_name} fails, {standbys} takes over")


def show_failover(views: Iterable[FailoverView], now_ms: int, console: Console) -> None:
    """Print each project's copies, waits, problems and last takeover."""
    for view in views:
        _print(summary_line(view, now_ms), "dim", console)
        for waits in view.waits:
            _print(_waits_line(waits), "yellow" if waits.failures else "dim", console)
        for remark in view.remarks or failover_remarks(view):
            _print(f"! {view.project}: {remark.text}", "red" if remark.tone is Tone.BAD else "yellow", console)
        if (last := view.takeover) is not None and not last.is_planned and now_ms - last.at_ms < TAKEOVER_SHOWN_MS:
            from orca.messages.takeover_window import describe_window  # `orca status` must start fast

            age = format_duration(max(1, (now_ms - last.at_ms) // 1000))
            text = f"{view.project}: {view.owner_name} took over from {last.source} {age} ago; {describe_window(last)}"
            _print(text, "dim", console)


def _waits_line(waits: OutputWaitView) -> str:
    """Format the waits as `shop/web: output waits 4ms, at most 31ms (212 times in 5 minutes)`."""
    median = format_duration(max(waits.median_s, 0.001))
    longest = format_duration(max(waits.longest_s, 0.001))
    times = "once" if waits.count == 1 else f"{waits.count:,} times"
    failures = f", {waits.failures:,} failed" if waits.failures else ""
    frequency = f"{times} in {WAIT_MINUTES} minutes{failures}"
    return f"{display_name(waits.service)}: output waits {median}, at most {longest} ({frequency})"


def _print(text: str, style: str, console: Console) -> None:
    """Text with a command is not wrapped, so that the command can be copied."""
    for line in [clean(text)] if "`orca " in text else wrap(clean(text), console.width):
        console.line(line, style)
