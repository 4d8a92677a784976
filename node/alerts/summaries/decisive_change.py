"""Let the model judge by meaning which change explains a failure, if any does. No I/O."""

import re
from collections.abc import Mapping, Sequence
from typing import Final

from node.alerts.local_model.messages import Completion
from node.alerts.summaries.decisive_line import LOG_ODDS_MIN
from orca.model.alert import AlertView
from orca.model.incident_evidence import ChangeSupport

CHANGES_MAX: Final = 5
CHARACTERS_MAX: Final = 160
MARGIN: Final = 1.5
REFERENCE_CHANGE: Final = 'changed env.FOOTER from "a" to "b"'
"""A harmless change that the chosen one must outscore by `MARGIN`, because some failures make any change suspect."""
_REVISION: Final = re.compile(r"^revision \d+ of \S+ ")
_YES, _NO = " yes", " no"
_EXAMPLES: Final = (
    ("SMTP 530 must issue STARTTLS first", 'changed env.MAIL_SECURE from "1" to "0"', _YES),
    ("SMTP 530 must issue STARTTLS first", 'changed env.LOG_LEVEL from "info" to "debug"', _NO),
    ("IndexError: list index out of range", 'set env.RELEASE to "b7"', _NO),
    ("cannot decode byte 0xe9", 'set env.LANG to "C"', _YES),
    ("ping: socket: not permitted", 'set source.cap_drop to ["ALL"]', _YES),
    ("printer is jammed", 'changed env.PAGE_TTL from "60" to "90"', _NO),
)


def _question(failure: str, change: str) -> str:
    change = _REVISION.sub("", change)  # each token costs time
    return f"Error: {failure[:CHARACTERS_MAX]}\nDeploy: {change[:CHARACTERS_MAX]}\nRelated:"


_PREFIX: Final = "Is the setting that was deployed related to the error?\n\n" + "".join(
    f"{_question(failure, change)}{label}\n\n" for failure, change, label in _EXAMPLES
)


def candidate_changes(alert: AlertView) -> list[str]:
    """Return the changes between which the rules cannot decide."""
    blamed = alert.blamed_change
    support = ChangeSupport.POSSIBLE if blamed is None else blamed.support
    texts = [change.text for change in alert.changes if change.support is support]
    return [] if blamed is not None and len(texts) == 1 else texts


def change_requests(failure: str, changes: Sequence[str]) -> list[Completion]:
    """Return the requests that rate the reference and then the first `changes`, each alone."""
    rated = (REFERENCE_CHANGE, *changes[:CHANGES_MAX]) if changes else ()
    return [Completion(prefix=_PREFIX, prompt=_question(failure, change), labels=(_YES, _NO)) for change in rated]


def decisive_change(failure: str, changes: Sequence[str], ratings: Mapping[Completion, float]) -> str:
    """Return the change that fits `failure` best; an empty string if none clearly does, or a rating is missing."""
    requests = change_requests(failure, changes)
    if not requests or any(request not in ratings for request in requests):
        return ""
    reference, *rated = (ratings[request] for request in requests)
    best = max(rated)
    return changes[rated.index(best)] if best > max(LOG_ODDS_MIN, reference + MARGIN) else ""
