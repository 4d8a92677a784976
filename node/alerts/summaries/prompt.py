"""Ask a model what the error of an incident means, and how it can arise here. No I/O.

The model gets the rules' finding with the evidence. From the evidence alone, a small model often names a wrong cause.
It gets no rates, times or addresses, because it would misquote them, and the reader has them beside the summary. It
gets no examples either, because it copies their facts.

If the rules recognize no error and suspect no change, they have no finding to build on. The model then gets only the
log lines, and is asked which one matters.
"""

import re
from itertools import zip_longest
from typing import Final

import msgspec

from node.alerts.local_model.grammar import one_of
from node.alerts.log_message import is_message, message_of, stable_text
from node.alerts.rule_engine import service_of
from node.alerts.summaries.fact_check import is_instruction
from orca.model.alert import CauseKind
from orca.model.ids import split_service_id
from orca.model.incident_evidence import ChangeSupport, ReportItem, ReportSection
from orca.model.incident_report import IncidentReport

LINE_CHARACTERS_MAX: Final = 300
EVIDENCE_CHARACTERS_MAX: Final = 1800
"""With the instructions and the response, this fits the local model's context even at two characters a token."""
CHANGES_MAX: Final = 5
LINES_PER_SERVICE_MAX: Final = 2
CHOICES_MAX: Final = 8
CHOICE_CHARACTERS_MAX: Final = 200

INSTRUCTIONS: Final = (
    "You are an experienced site reliability engineer. You explain alerts to developers accurately and briefly. You "
    "use only the given facts and general knowledge, and give no advice."
)
_TASK: Final = "In two short sentences: what does this error mean in plain words, and "
_ABOUT_NODES: Final = "Setup: Orca runs containers on a cluster of servers, called nodes. Each runs the Orca daemon."
"""A model has not heard of Orca, and would take it for another program."""
_SENTENCE_RULE: Final = 'sentence ::= ([^.\\n] | "." [^ \\n])+ "."\n'
_ADDRESS: Final = re.compile(r" \((?:\d+\.){3}[\d:]+\)")
_END_OF_CAUSE: Final = re.compile(r" \(“|\.(?: |$)")
_REVISION: Final = re.compile(r"^revision \d+ of ")
_VALUE_UNKNOWN: Final = re.compile(r"^\S+ \w+ (?:source\.image|files\.)")
"""The model cannot see what is new in an image or a file, and would invent it."""


class Prompt(msgspec.Struct, frozen=True, kw_only=True):
    """What a model is told about an incident, what it is asked, and the GBNF `grammar` of its response."""

    evidence: str
    task: str
    grammar: str

    @property
    def text(self) -> str:
        """The message to the model."""
        return f"{self.evidence}\n\n{self.task}"


def summary_prompt(report: IncidentReport) -> Prompt:
    """Return the prompt for the summary of an incident."""
    suspects = _suspect_changes(report)
    changes = [_REVISION.sub("", item.text) for item in suspects]
    if not changes and (prompt := _line_prompt(report)) is not None:
        return prompt

    settings = [change for change in changes if not _VALUE_UNKNOWN.match(change)]

    second_opening = ""
    if len(changes) > 1 and settings:
        question = "which one change explains it, and how?"
    elif settings and suspects[0].support is ChangeSupport.POSSIBLE:
        question = "is the change related to it, or not?"  # asked how, a model finds a way even for a harmless one
    elif settings:
        question = "how can the change have caused it?"
    else:
        question = "what typically causes it in a setup like this one?"
        second_opening = "This typically happens when "

    grammar = f'root ::= "This means that " sentence " {second_opening}" sentence\n{_SENTENCE_RULE}'
    return Prompt(evidence=_evidence(report, changes), task=_TASK + question, grammar=grammar)


def _line_prompt(report: IncidentReport) -> Prompt | None:
    """Ask which log line matters, if the rules recognize none of several. Their error is then only a guess."""
    messages = [message[:CHOICE_CHARACTERS_MAX] for _, message in _messages(report)][:CHOICES_MAX]
    if len(messages) < 2 or any(cause.kind is not CauseKind.OTHER for cause in report.causes[:1]):
        return None

    evidence = "\n".join(["A service fails, and has logged these lines:", *messages])
    task = "Which one line shows the problem that makes it fail? In one short sentence, what does that line mean?"
    quote = one_of(f'"{message}"' for message in messages)
    grammar = f'root ::= "The problem may be the line " {quote} ". This means that " sentence\n{_SENTENCE_RULE}'
    return Prompt(evidence=evidence, task=task, grammar=grammar)


def _evidence(report: IncidentReport, changes: list[str]) -> str:
    """Return the finding, as many changes and log lines as fit, and last the error that the task refers to."""
    # The model would repeat the advice that follows the cause.
    finding = _END_OF_CAUSE.split(report.finding)[0]
    lines = [_shortened(f"Finding: {finding}.")]
    has_error = bool(report.failure) and not is_instruction(report.failure)
    error = [_shortened(f"Error: {message_of(report.failure)}")] if has_error else []

    for line in map(_shortened, (*(f"Change: {change}" for change in changes), *_log_lines(report))):
        if sum(map(len, (*lines, line, *error))) <= EVIDENCE_CHARACTERS_MAX:
            lines.append(line)
    evidence = "\n".join([*lines, *error])

    service = service_of(report.alert)
    if service is None:
        return f"{_ABOUT_NODES}\n{evidence}"

    # A small model garbles `shop/db`, and within its project `db` says as much.
    project, _ = split_service_id(service)
    return re.sub(rf"(?<![\w/.-]){re.escape(project)}/(?=\w)", "", evidence)


def _suspect_changes(report: IncidentReport) -> list[ReportItem]:
    """Return only the most suspect changes, because a model tends to blame any change that it is given."""
    # A later change, such as a rollback, is a reaction.
    changes = [item for item in _section(report, ReportSection.CHANGES) if (item.at_ms or 0) <= report.since_ms]
    blamed = [item for item in changes if item.support in {ChangeSupport.CONFIRMED, ChangeSupport.LIKELY}]
    named = [item for item in changes if item.text in report.finding]
    possible = [item for item in changes if item.support is ChangeSupport.POSSIBLE]

    # If the finding leaves out the only change, the rules have found a reason to.
    suspects = blamed or named or (possible if len(possible) > 1 else [])
    return suspects[:CHANGES_MAX]


def _log_lines(report: IncidentReport) -> list[str]:
    """Return the best messages other than the error."""
    error = stable_text(report.failure)
    by_service: dict[str, list[str]] = {}
    for service, message in _messages(report):
        if stable_text(message) not in error:
            by_service.setdefault(service, []).append(f"Log of {service}: {message}")

    # The services take turns, so that a noisy app cannot crowd out the one line of its database.
    turns = list(zip_longest(*by_service.values()))[:LINES_PER_SERVICE_MAX]
    return [line for turn in turns for line in turn if line]


def _messages(report: IncidentReport) -> list[tuple[str, str]]:
    """Return the messages that a model may read, each after the service that logged it."""
    found = [(item.logged_by, message_of(item.line)) for item in _section(report, ReportSection.LOGS)]
    return [(service, message) for service, message in found if is_message(message) and not is_instruction(message)]


def _section(report: IncidentReport, section: ReportSection) -> list[ReportItem]:
    return [item for item in report.evidence if item.section is section]


def _shortened(line: str) -> str:
    return _ADDRESS.sub("", line)[:LINE_CHARACTERS_MAX]
