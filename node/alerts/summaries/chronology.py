"""Let the model choose the steps that explain an incident. No I/O.

The grammar admits only recorded steps, word for word and oldest first, so the result cannot be false. The text is built
from the current alert and the positions that the model chose; no generated character is copied into it.
"""

import re
from collections.abc import Sequence
from itertools import pairwise
from typing import Final

from node.alerts.local_model.grammar import literal
from node.alerts.local_model.messages import Completion
from orca.model.alert import AlertView, TimelineEntry
from orca.model.units import format_duration

STEPS_MAX: Final = 8
_COUNT: Final = re.compile(r"(?<![\w/-])\d[\w.:%]*")
_PREFIX: Final = """\
Tell how each incident unfolded. Leave out events that are unrelated or repeat another.

Alert: mail keeps restarting
Events:
- bob scaled wiki
- eve changed the secret smtp_key
- mail began to restart
Account: eve changed the secret smtp_key > mail began to restart

"""


def steps_of(alert: AlertView, others: Sequence[AlertView]) -> tuple[TimelineEntry, ...]:
    """Return the steps that the model may choose from, oldest first."""
    earlier = [one for other in others if alert.service and other.service == alert.service for one in other.timeline]
    found: dict[str, TimelineEntry] = {}
    for one in sorted((*alert.timeline, *earlier), key=lambda one: one.at_ms):
        found.setdefault(_stable(one.text), one)
    return tuple(found.values())[:STEPS_MAX]


def chronology_request(template: str, steps: Sequence[TimelineEntry]) -> Completion:
    """Return the request, which has no counts or times."""
    texts = [_stable(one.text) for one in steps]
    rules = ['root ::= from0 "\\n"']
    for number, text in enumerate(texts, 1):
        rest = f' (" >" from{number})? | from{number}' if number < len(texts) else ""
        rules.append(f"from{number - 1} ::= {literal(f' {text}')}{rest}")
    events = "".join(f"- {one}\n" for one in texts)
    prompt = f"Alert: {_stable(template.partition(',')[0])}\nEvents:\n{events}Account:"
    return Completion(prefix=_PREFIX, prompt=prompt, grammar="\n".join(rules), tokens_max=160)


def chronology(steps: Sequence[TimelineEntry], response: str) -> str:
    """Return the chosen steps as a sentence, or an empty string if there are fewer than two."""
    chosen = [one for one in steps if _stable(one.text) in response.strip().split(" > ")]
    later = [f"{format_duration((b.at_ms - a.at_ms) / 1000)} later {b.text}" for a, b in pairwise(chosen)]
    return f"First {chosen[0].text}; {'; '.join(later)}." if later else ""


def _stable(text: str) -> str:
    return _COUNT.sub("N", text)
