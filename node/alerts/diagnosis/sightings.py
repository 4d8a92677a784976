"""Say what a failing service logs and how it fails, without a word about why. No I/O."""

from collections.abc import Iterator, Sequence
from typing import Final

from node.alerts.diagnosis.cause_ranking import log_causes
from node.alerts.diagnosis.log_analysis import NEW_WARNING_WEIGHT, SUSPECT_WEIGHT, WARNING_WEIGHT, Line
from node.alerts.diagnosis.observations import SLOW_RULES, Observation
from node.alerts.diagnosis.result import Diagnosis
from node.alerts.log_message import is_message, message_of, stable_text
from node.alerts.templates import listed, without_marks
from node.core.monitoring.event_identity import failure_reason
from node.core.secrets.redaction import quotable
from orca.model.alerts.views import AlertRule
from orca.model.events import EventKind

QUOTES_MAX: Final = 2
QUOTE_CHARACTERS_MAX: Final = 200
REPEATS_MIN: Final = 5
REPEATS_ENOUGH: Final = 30
INTERVAL_MS_MAX: Final = 30_000
"""A message that recurs less often is routine, such as that of a checkpoint."""


def quoted(line: str) -> str:
    """Return the message of a log line in quotation marks, short enough for a headline."""
    message = without_marks(message_of(line))
    if len(message) > QUOTE_CHARACTERS_MAX:
        half = QUOTE_CHARACTERS_MAX // 2  # the type of an error comes first, and its reason last
        message = f"{message[:half].rsplit(' ', 1)[0]} … {message[-half:].split(' ', 1)[-1]}"
    return f"“{message}”"


def quoted_lines(found: Diagnosis, involved: Sequence[Observation]) -> list[tuple[Observation, Line]]:
    """Return the lines for the headline, each with its service. `involved` begins with the failing one."""
    if found.start_error:
        return []  # the program never ran, so the logs are those of other replicas

    candidates = [(seen, line) for seen in involved for line in seen.lines if line.text == found.line]
    if found.fault is None:
        candidates += [(involved[0], line) for line in _own_errors(involved[0])]
    if not candidates and not found.is_observed:
        candidates = list(_repeated_messages(involved))

    # A client often repeats the error of its server.
    kept: dict[str, tuple[Observation, Line]] = {}
    for seen, line in candidates:
        message = stable_text(message_of(line.text))
        if not any(message in other or other in message for other in kept):
            kept[message] = (seen, line)
    return list(kept.values())[:QUOTES_MAX]


def sightings_of(
    found: Diagnosis, involved: Sequence[Observation], lines: Sequence[tuple[Observation, Line]]
) -> Iterator[str]:
    """Yield the sentences about `involved`, given their `quoted_lines`."""
    for seen, line in lines:
        yield f"{seen.name} logs {quoted(line.text)}."

    root = next((seen for seen in involved if seen.view.id == found.root), involved[0])
    if found.start_error:
        yield f"The start of {root.name} fails with {quoted(found.start_error)}."
    elif root.rule is AlertRule.SERVICE_BLOCKED and root.view.blocked and found.fault is None:
        yield f"The scheduler reports {quoted(quotable(root.view.blocked))}."
    if found.is_observed or found.start_error or found.is_recovering:
        return

    last = root.failures[-1] if root.failures else None
    if last is not None and last.kind is EventKind.ALLOCATION_UNHEALTHY:
        yield f"The health check of {root.name} reports {quoted(quotable(failure_reason(last)))}."
    elif not lines and (codes := [event.exit_code for event in root.failures if event.exit_code is not None]):
        yield f"{root.name} exits with code {codes[-1]}."

    busy_hosts = [host for seen in involved for host in seen.busy_hosts]
    if busy_hosts and involved[0].rule in SLOW_RULES:
        yield f"The CPU of node {busy_hosts[0]} is saturated."
    if unread := [seen.name for seen in involved if seen.log_problem]:
        yield f"The logs of {listed(unread)} could not be read."
    elif not lines:
        yield f"Orca found no error in the log of {involved[0].name}."


def _own_errors(seen: Observation) -> list[Line]:
    """Return the service's best line, and the complaints just before it. Those often give its reason."""
    logs = log_causes(seen.name, seen.lines, has_exited=seen.has_exited)
    best = [line for line in seen.lines if line.text == logs.line and logs.is_error and not line.is_background]
    if not best:
        return []

    lead_up = [line for line in seen.lines if line.is_lead_up and line.weight >= WARNING_WEIGHT]
    last_words = best[0].index - 1 if seen.has_exited else None
    return best + [line for line in lead_up if line.weight >= NEW_WARNING_WEIGHT or line.index == last_words]


def _repeated_messages(involved: Sequence[Observation]) -> Iterator[tuple[Observation, Line]]:
    """Yield what has been repeated ever since the failure began. A program need not call its trouble an error."""
    failing = involved[0]
    repeats_min = min(REPEATS_ENOUGH, REPEATS_MIN + (failing.now_ms - failing.since_ms) // INTERVAL_MS_MAX)
    for seen in involved:
        new = [line for line in seen.lines if line.repeats >= repeats_min and not line.is_background]
        weight_min = 0 if seen is failing else SUSPECT_WEIGHT
        messages = [line for line in new if is_message(line.text) and line.weight >= weight_min]
        if messages:
            yield seen, max(messages, key=lambda line: (line.weight, line.repeats, -line.index))
