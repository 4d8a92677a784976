"""Offer a model the log lines that the headline lacks, and keep the best of those that it selects. No I/O."""

import re
from collections.abc import Sequence
from itertools import zip_longest
from typing import Final

from node.alerts.log_message import is_message, message_of
from node.alerts.summaries.decisive_line import addresses_reader
from node.alerts.summaries.fact_check import NOTHING, is_instruction, without_reasoning
from node.alerts.summaries.novelty import says_more
from orca.errors import PeerProtocolError
from orca.model.incident_evidence import ReportItem, ReportSection
from orca.model.incident_report import IncidentReport

SELECTED_MAX: Final = 3
_CITATION: Final = re.compile(r"^\W*?((?:\[\d{1,4}(?:, ?\d{1,4})*\][ ,]*)+)", re.MULTILINE)
"""Only at the start of a line, because a model may go on to quote a log line that has a process ID in brackets."""


def message_in(item: ReportItem) -> str:
    """Return the message of a log item, without its service and timestamp."""
    return message_of(item.line)


def candidates_of(report: IncidentReport, count_max: int) -> list[ReportItem]:
    """Return the log items that a model may select."""
    by_service: dict[str, list[ReportItem]] = {}
    for item in report.evidence:
        if item.section is ReportSection.LOGS and _is_candidate(item, report.finding):
            by_service.setdefault(item.logged_by, []).append(item)

    # The services take turns, so that a noisy app cannot crowd out the one line of its database.
    candidates: list[ReportItem] = []
    for turn in zip_longest(*by_service.values()):
        candidates += filter(None, turn)
    return candidates[:count_max]


def cited_in(response: str, candidates: Sequence[ReportItem]) -> list[ReportItem]:
    """Return the candidates that a model's `response` lists, in its order. Raises PeerProtocolError."""
    response = without_reasoning(response)
    citations = " ".join(_CITATION.findall(response))
    numbers = map(int, re.findall(r"\d+", citations))

    by_number = {item.number: item for item in candidates}
    cited = [by_number[number] for number in numbers if number in by_number]
    if not cited and NOTHING not in response.casefold():
        raise PeerProtocolError("the model did not respond with the numbers of log lines")
    return cited


def distinct_lines(selected: Sequence[ReportItem], headline: str) -> tuple[ReportItem, ...]:
    """Return the first of the `selected` lines, without those that repeat an earlier one in other words."""
    known = headline
    kept = []
    for item in selected:
        message = message_in(item)
        if says_more(message, known):
            kept.append(item)
            known += f"\n{message}"
    return tuple(kept[:SELECTED_MAX])


def _is_candidate(item: ReportItem, headline: str) -> bool:
    message = message_in(item)
    if is_instruction(message) or addresses_reader(message):
        return False
    return is_message(message) and says_more(message, headline)
