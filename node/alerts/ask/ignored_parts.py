"""Find the parts of a question that its answer does not cover, although their words are known. No I/O."""

import re
from collections.abc import Collection
from typing import Final

from node.alerts.ask.topics import HISTORY, TROUBLE, Topic, topics_in

_CLAUSE_END: Final = re.compile(r"[,;?!]|\.\s|\b(?:and|but|also|then|plus)\b")
_PREDICTION: Final = re.compile(r"\b(?:is it (?:safe|ok|okay)|what (?:\w+ )?(?:happens? )?if)\b(?! *$)")
_PREDICTING: Final = frozenset({Topic.TOLERANCE, Topic.ROLLBACK_DATA})
_OVER_TIME: Final = TROUBLE | HISTORY | {Topic.LOGS, Topic.TRAFFIC, Topic.MEMORY, Topic.CPU, Topic.SILENCE}
"""The other topics report only the present."""
_GENERAL: Final = frozenset({Topic.HEALTH, Topic.NODES})
"""Their keywords, such as "ok" and "why", also occur in questions about anything else."""


def ignored_parts(text: str, topics: Collection[Topic], names: Collection[str], time_range: str) -> tuple[str, ...]:
    """Return the clauses of lower-case `text` that ask for other `topics`, and a time range that has no effect."""
    covered = {*topics, *(one for group in (TROUBLE, HISTORY) if not group.isdisjoint(topics) for one in group)}
    if Topic.TOLERANCE in topics:  # "can I restart n2, with n3 down?"
        covered |= TROUBLE | {Topic.LEADER}
    if Topic.SINCE in topics:  # "when did it go down?"
        covered |= TROUBLE | HISTORY
    found = []
    for clause in (one.strip() for one in _CLAUSE_END.split(text)):
        asked = set(topics_in(" ".join("…" if word in names else word for word in clause.split())))
        if covered.isdisjoint(asked) and asked - _GENERAL:
            found.append(clause)
        elif _PREDICTING.isdisjoint(topics) and (prediction := _PREDICTION.search(clause)):
            found.append(prediction[0])
    return (*found, *([time_range] if time_range and _OVER_TIME.isdisjoint(topics) else []))
