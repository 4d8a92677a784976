"""Add the local model's account of an incident to its template summary."""

from collections.abc import Sequence

from node.alerts.local_model.background import BackgroundCompletions
from node.alerts.summaries.chronology import chronology, chronology_request, steps_of
from orca.model.alert import AlertSummary, AlertView, SummaryAuthor


class Summarizer:
    """Never waits for the model: a summary is pending until a later call finds the model's results."""

    def __init__(self, completions: BackgroundCompletions) -> None:
        self._completions = completions

    def summary(self, alert: AlertView, others: Sequence[AlertView]) -> AlertSummary:
        """Return the summary of a diagnosed `alert`, which has its template in `summary` and its log lines in `output`.

        `alert` and the `others` that fire must contain only what the reader may see.
        """
        assert alert.summary is not None, "a diagnosed alert has a template"
        template, steps = alert.summary.text, steps_of(alert, others)
        if len(steps) < 2:
            return AlertSummary(text=template, by=SummaryAuthor.TEMPLATE, note="the model has nothing to add")
        request = chronology_request(template, steps)
        result = self._completions.result(request, request)
        if text := chronology(steps, result.text):
            return AlertSummary(text=f"{template} {text}", by=SummaryAuthor.MODEL, model=result.model)
        note = "" if result.is_pending else result.problem or "the model has nothing to add"
        return AlertSummary(text=template, by=SummaryAuthor.TEMPLATE, note=note, is_pending=result.is_pending)
