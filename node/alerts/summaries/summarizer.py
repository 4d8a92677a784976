"""Add the log line and the change that the local model chose to an alert's template summary."""

from collections.abc import Hashable, Sequence
from dataclasses import dataclass, field
from typing import Final

from msgspec.structs import replace

from node.alerts.local_model.background import BackgroundCompletions
from node.alerts.local_model.messages import Completion
from node.alerts.summaries.brief import without_marks
from node.alerts.summaries.decisive_change import candidate_changes, change_requests, decisive_change
from node.alerts.summaries.decisive_line import (
    REFERENCE_LINE,
    candidate_lines,
    decisive_line,
    rating_request,
    with_line,
)
from orca.model.alert import AlertSummary, AlertView, SummaryAuthor
from orca.model.ids import display_name

ALERTS_MAX: Final = 256
REQUESTS_MAX: Final = 32
"""For one occurrence of an alert, so that a log whose words keep changing cannot keep the model running."""


@dataclass
class _Progress:
    """The model's work on one alert."""

    asked: set[Completion] = field(default_factory=set)
    ratings: dict[Completion, float] = field(default_factory=dict)
    model: str = ""
    has_shown_line: bool = False


class Summarizer:
    """Never waits for the model: a summary is pending until a later call finds the model's results."""

    def __init__(self, completions: BackgroundCompletions) -> None:
        self._completions = completions
        self._progress: dict[Hashable, _Progress] = {}

    def with_summary(self, alert: AlertView) -> AlertView:
        """Add the summary and its advice. The causes and changes, from which remedies follow, stay as they are."""
        summary = self.summary(alert)
        steps = (_next_step(alert, change) for change in candidate_changes(alert))
        return replace(alert, summary=summary, next_step=next(filter(summary.text.endswith, steps), alert.next_step))

    def summary(self, alert: AlertView) -> AlertSummary:
        """Return the summary of a diagnosed `alert`, which has its template in `summary` and its log lines in `output`.

        Only ratings are cached, so the text reveals nothing but `alert` itself.
        """
        assert alert.summary is not None, "a diagnosed alert has a template"
        template = alert.summary.text
        lines = candidate_lines(alert, template)
        changes = candidate_changes(alert)
        requests = change_requests(alert.failure, changes)
        if lines:
            requests += map(rating_request, (REFERENCE_LINE, *lines))
        if not requests:
            return alert.summary

        progress = self._progress_of(alert)
        is_pending, problem = self._rate(requests, progress)
        text = with_line(template, alert.subject, decisive_line(lines, progress.ratings))
        change = decisive_change(alert.failure, changes, progress.ratings)
        if change and change not in template:
            text = text.replace(f" {alert.next_step}", "")
            text += f" The change that fits best is “{without_marks(change)}”. {_next_step(alert, change)}"

        # The first choice waits for every rating. It is not withdrawn while later lines are rated.
        if text != template and (progress.has_shown_line or not (is_pending or problem)):
            progress.has_shown_line = True
            return AlertSummary(text=text, by=SummaryAuthor.MODEL, model=progress.model)
        note = "" if is_pending else problem or "the model found nothing to add"
        return AlertSummary(text=template, by=SummaryAuthor.TEMPLATE, note=note, is_pending=is_pending)

    def _progress_of(self, alert: AlertView) -> _Progress:
        key = (alert.id, alert.since_ms)
        progress = self._progress[key] = self._progress.pop(key, _Progress())
        if len(self._progress) > ALERTS_MAX:
            del self._progress[next(iter(self._progress))]
        return progress

    def _rate(self, requests: Sequence[Completion], progress: _Progress) -> tuple[bool, str]:
        """Collect or request the missing ratings. Return whether one is pending, and the model's problem."""
        is_pending = False
        for request in requests:
            if request in progress.ratings or (request not in progress.asked and len(progress.asked) >= REQUESTS_MAX):
                continue
            result = self._completions.result(request, request)
            if result.problem:
                return is_pending, result.problem
            progress.asked.add(request)
            if result.is_pending:
                is_pending = True
            else:
                progress.ratings[request], progress.model = result.log_odds, result.model
        return is_pending, ""


def _next_step(alert: AlertView, chosen: str) -> str:
    """Return advice that leads to the `chosen` change. That of the rules follows, because the model may be wrong."""
    change = next(change for change in alert.changes if change.text == chosen)
    if change.is_blamed and alert.causes[0].command.startswith("orca rollback "):
        return alert.next_step
    check = f"Check {without_marks(change.key)} first; see `orca history {display_name(change.service)}`."
    return f"{check} If that is not the cause, {alert.next_step[:1].lower()}{alert.next_step[1:]}"
