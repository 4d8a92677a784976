"""Ask the local model which catalog cause explains a log line that matches no known message. No I/O."""

from typing import Final

from node.alerts.diagnosis.cause_catalog import CATALOG
from node.alerts.diagnosis.log_analysis import message_of
from node.alerts.local_model.grammar import one_of
from node.alerts.local_model.messages import Completion
from orca.model.alert import CauseKind

LINE_CHARACTERS_MAX: Final = 160
_UNKNOWN: Final = "unclear"
_LABELS: Final = (*(one.label for one in CATALOG), _UNKNOWN)
_EXAMPLES: Final = (
    ("the broker does not answer on 10.0.0.7, giving up", "service unreachable"),
    ("please provide MAIL_FROM", "missing setting"),
    ("the server turned down our key", "authentication failed"),
    ("goodbye", _UNKNOWN),
    ("could not make sense of line 12 in app.ini", "invalid configuration"),
    ("something else holds :9000", "port already in use"),
    ("we are not allowed to write to /srv/out", "permission denied"),
)
_PREFIX: Final = f"Choose the cause of each error. Causes: {', '.join(_LABELS)}.\n\n" + "".join(
    f"Error: {line}\nCause: {label}\n\n" for line, label in _EXAMPLES
)


def classification_request(line: str) -> Completion:
    """Return the request that classifies `line`."""
    prompt = f"Error: {message_of(line)[:LINE_CHARACTERS_MAX]}\nCause:"
    grammar = f"root ::= {one_of(f' {label}' for label in _LABELS)}"
    return Completion(prefix=_PREFIX, prompt=prompt, grammar=grammar, tokens_max=12)


def chosen_kind(response: str) -> CauseKind | None:
    """Return the cause that the model chose, or None if it found the line unclear."""
    return next((one.kind for one in CATALOG if one.label == response.strip()), None)
