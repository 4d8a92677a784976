"""Find the log lines that a service wrote during an incident, but not while it worked. No I/O."""

from collections.abc import Sequence
from typing import Final

from node.alerts.diagnosis.log_analysis import informative_lines, is_aftermath, is_stack_frame
from node.alerts.diagnosis.log_window import SLOW_MS, STARTUP_MS, STREAK_MS
from node.alerts.diagnosis.structured_logs import plain_line
from node.alerts.log_message import is_message, message_of, stable_text
from node.core.secrets.redaction import quotable
from orca.model.deploys.requests import RevisionView
from orca.model.services.views import ServiceView

BEFORE_MS: Final = 600_000
"""A report covers this much time before the alert."""


def routine_until_ms(since_ms: int, view: ServiceView, revisions: Sequence[RevisionView]) -> int:
    """Return the time up to which a service's output is routine, for an alert that began at `since_ms`."""
    if view.is_stopped:
        return since_ms  # The messages of a requested shutdown look alarming, but explain nothing.

    deployed_ms = [
        revision.created_at_ms
        for revision in revisions
        if revision.fields and since_ms - BEFORE_MS <= revision.created_at_ms <= since_ms
    ]
    if deployed_ms:
        # What a new revision says at its start may be the only sign of a bad setting.
        return min(deployed_ms)

    # Servers warn of many things at their start, and then work well.
    ready_ms = [
        allocation.since_ms + STARTUP_MS
        for allocation in view.allocations
        if allocation.is_ready and allocation.since_ms < since_ms - STREAK_MS
    ]
    return max(since_ms - SLOW_MS, min(ready_ms, default=0))


def message_key(line: str) -> str:
    """Return what all repetitions of a log line have in common."""
    return stable_text(message_of(quotable(plain_line(line))))


def notable_lines(logged: Sequence[str], routine: Sequence[str]) -> list[str]:
    """Return the distinct messages among the `logged` lines that are not `routine`, best first."""
    routine_keys = set(map(message_key, routine))
    messages = []
    for line in map(plain_line, logged):
        if is_stack_frame(line) or is_aftermath(line) or not is_message(message_of(line)):
            continue
        if message_key(line) not in routine_keys:
            messages.append(line)

    lines = informative_lines(messages)
    lead_up_first = sorted(lines[1:], key=lambda line: not line.is_lead_up)
    return [line.text for line in (*lines[:1], *lead_up_first)]
