"""Logs that match no known message, to measure the choice of the decisive line. Model-written and model-labelled."""

import random
from collections import Counter
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import msgspec

from node.alerts.diagnosis.summary_parts import alert_brief
from orca.model.alert import AlertSummary, AlertView, SummaryAuthor
from simulations.bench.incidents import Incident, diagnosed_alert, diagnosis_of
from simulations.bench.summaries.runner import Case

ROUTINE_LINES: Final = 4


class _Lines(msgspec.Struct, frozen=True):
    problems: tuple[str, ...]
    routine: tuple[str, ...]


def log_cases(name: str) -> list[Case]:
    """Hide each problem of a set among routine lines, and add half as many logs that have no problem."""
    lines = msgspec.toml.decode(Path(__file__).with_suffix(".toml").read_bytes(), type=dict[str, _Lines])[name]
    rng, cases = random.Random(1), []
    for number, problem in enumerate((*lines.problems, *[""] * (len(lines.problems) // 2))):
        output = [*rng.sample(lines.routine, ROUTINE_LINES), *filter(None, [problem])]
        rng.shuffle(output)
        cases.append(Case(name=str(number), truth=problem, alert=alert_with_log(output)))
    return cases


def alert_with_log(output: Sequence[str]) -> AlertView:
    """Return the diagnosed alert of a service that logs `output` and exits."""
    incident = Incident(name="", rule="crash-loop", cause="", exit_code=1, output=tuple(output))
    alert = diagnosed_alert(incident)
    summary = AlertSummary(text=alert_brief(alert, diagnosis_of(incident)).template, by=SummaryAuthor.TEMPLATE)
    return msgspec.structs.replace(alert, summary=summary)


def line_scores(cases: Sequence[Case], texts: Sequence[str]) -> Counter[str]:
    """Count the outcomes."""
    counts = Counter[str]()
    for case, text in zip(cases, texts, strict=True):
        added = text.removeprefix(case.template)
        counts["logs"] += 1
        counts["logs with a problem"] += bool(case.truth)
        counts["the template quotes the problem"] += bool(case.truth) and case.truth in case.template
        counts["the summary quotes the problem"] += bool(case.truth) and case.truth in text
        counts["the summary adds a routine line"] += bool(added) and not (case.truth and case.truth in added)
    return counts
