"""Write an incident report as Markdown in which no quoted text can act as markup. Never blocks."""

import re
from datetime import UTC, datetime
from itertools import groupby

from orca.model.alerts.incident_evidence import ReportItem
from orca.model.alerts.incident_report import IncidentReport
from orca.model.alerts.views import PossibleCause


def markdown_of(report: IncidentReport) -> str:
    """Return the document. Everything that a user or a program may have written is in code spans or blocks."""
    state = "still firing" if report.resolved_at_ms is None else f"resolved {_time(report.resolved_at_ms)}"
    blocks = [
        f"# Incident report: {_code(report.alert)}",
        f"Started {_time(report.since_ms)}, {state}. Reported {_time(report.at_ms)}.",
        "## Finding",
        _block(report.finding),
    ]
    if report.causes:
        blocks += ["## Causes", "\n".join(map(_cause, report.causes))]
    for section, items in groupby(report.evidence, key=lambda one: one.section):
        blocks += [f"## {section.value.replace('-', ' ').capitalize()}", "\n".join(map(_item, items))]
    if report.gaps:
        blocks += ["## Missing evidence", "\n".join(f"- {_code(one)}" for one in report.gaps)]
    return "\n\n".join(blocks) + "\n"


def _cause(cause: PossibleCause) -> str:
    mark = "Observed" if cause.is_observed else "Guess"
    return f"- {mark}: {_code(f'{cause.cause} ({cause.because})')}: {_code(cause.command)}"


def _item(item: ReportItem) -> str:
    first, _, rest = item.text.partition("\n")
    time = "" if item.at_ms is None else f"{_time(item.at_ms)} "
    line = f"- **[{item.number}]** {time}{_code(first)}"
    return "\n  ".join((line, *_block(rest).split("\n"))) if rest else line


def _code(text: str) -> str:
    marks, line = _fence(text, 1), " ".join(text.split())
    return f"{marks} {line} {marks}" if "`" in line or not line else f"{marks}{line}{marks}"


def _block(text: str) -> str:
    marks = _fence(text, 3)
    return f"{marks}text\n{text}\n{marks}"


def _fence(text: str, length_min: int) -> str:
    """Return a run of backticks that is longer than any in `text`."""
    return "`" * max([length_min, *(len(run) + 1 for run in re.findall("`+", text))])


def _time(at_ms: int) -> str:
    return f"{datetime.fromtimestamp(at_ms / 1000, UTC):%Y-%m-%d %H:%M:%S} UTC"
