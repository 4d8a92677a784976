"""Describe the projects whose volumes fail over."""

from collections.abc import Iterable
from typing import TYPE_CHECKING, Final

from orca.cli.text_layout import clean
from orca.model.failover_view import FailoverStandbyView, FailoverState, FailoverView
from orca.model.units import format_duration

if TYPE_CHECKING:
    from orca.cli.console import Console

TAKEOVER_SHOWN_MS: Final = 7 * 86_400_000


def lag_text(standby: FailoverStandbyView, now_ms: int) -> str:
    """Say in a word or two how current a standby is."""
    if not standby.is_alive or standby.fault:
        return standby.fault or "unreachable"
    if not standby.has_data:
        return "no copy yet"
    if standby.behind_since_ms is not None:
        return f"{format_duration(max(1, round((now_ms - standby.behind_since_ms) / 1000)))} behind"
    return "current" if standby.is_following else "not following"


def standbys_text(view: FailoverView, now_ms: int) -> str:
    """Format the standbys as `n2 (current), n3 (12s behind)`."""
    return clean(", ".join(f"{one.node_name} ({lag_text(one, now_ms)})" for one in view.standbys))


def summary_line(view: FailoverView, now_ms: int) -> str:
    """Format a project as `shop: failover protected; owner n1; standbys n2 (current)`."""
    if view.state is FailoverState.UNNEEDED:
        return clean(f"{view.project}: failover has no volumes to protect")
    standbys = standbys_text(view, now_ms)
    parts = (
        f"failover {view.state.value}",
        view.owner_name and f"owner {view.owner_name}",
        standbys and f"standby{'s' * (len(view.standbys) > 1)} {standbys}",
        view.change,
    )
    return clean(f"{view.project}: {'; '.join(filter(None, parts))}")


def show_failover(views: Iterable[FailoverView], now_ms: int, console: "Console") -> None:
    """Print each project's copies, problems and last takeover. They are not wrapped, so commands can be copied."""
    for view in views:
        console.line(summary_line(view, now_ms), "dim")
        for text in view.concerns:
            console.line(clean(f"! {view.project}: {text}"), "red" if view.state is FailoverState.DOWN else "yellow")
        if (last := view.takeover) is not None and not last.is_planned and now_ms - last.at_ms < TAKEOVER_SHOWN_MS:
            from orca.takeover_window import describe_window

            age = format_duration(max(1, (now_ms - last.at_ms) // 1000))
            text = f"{view.project}: {view.owner_name} took over from {last.source} {age} ago; {describe_window(last)}"
            console.line(clean(text), "dim")
