"""Point to a dependency that has repeated a new message ever since its user became slow. No I/O.

A server that makes its clients wait seldom calls that an error. Whatever its words, the timing is a clue.
"""

from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from node.alerts.diagnosis.evidence import log_evidence
from node.alerts.diagnosis.log_analysis import ERROR_WEIGHT, SUSPECT_WEIGHT, Line
from node.alerts.diagnosis.observations import SLOW_RULES, Observation
from node.alerts.diagnosis.result import Diagnosis
from orca.model.alert import PossibleCause

LINES_MAX: Final = 2
REPEATS_MIN: Final = 5
REPEATS_ENOUGH: Final = 30
INTERVAL_MS_MAX: Final = 30_000
"""A message that recurs less often is routine, such as that of a checkpoint."""


def with_new_messages(found: Diagnosis, seen: Observation, dependencies: Sequence[Observation]) -> Diagnosis:
    """Make such a dependency the first guess for a slow service whose diagnosis rests on no log line."""
    is_explained = found.line or (found.causes and found.is_clear) or found.root != seen.view.id
    if seen.rule not in SLOW_RULES or is_explained:
        return found

    for used in dependencies:
        lines = _new_messages(used, seen.now_ms - seen.since_ms)
        if not lines:
            continue
        cause = PossibleCause(
            cause=f"it waits for {used.name}, which keeps logging a new message",
            because="the message began with the delays",
            command=f"orca logs {used.name} --tail 50",
        )
        quotes = [log_evidence(used.name, line.text) for line in lines]
        return replace(
            found,
            causes=(cause, *found.causes),
            evidence=(*quotes, *found.evidence),
            line=lines[0].text,
            advice=f"Find what holds up {used.name}",
            is_clear=False,
        )
    return found


def _new_messages(used: Observation, lasted_ms: int) -> list[Line]:
    """Return the most frequent ones. Errors are left out, because other rules know whose they are."""
    repeats_min = min(REPEATS_ENOUGH, REPEATS_MIN + lasted_ms // INTERVAL_MS_MAX)
    remarks = [line for line in used.lines if SUSPECT_WEIGHT <= line.weight < ERROR_WEIGHT]
    new = [line for line in remarks if line.repeats >= repeats_min and not line.is_background]
    return sorted(new, key=lambda line: (-line.repeats, line.index))[:LINES_MAX]
