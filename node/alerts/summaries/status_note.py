"""Ask a model to word some facts. No I/O."""

from itertools import accumulate
from typing import Final

import msgspec

from node.alerts.summaries.fact_check import checked_summary

FACT_CHARACTERS_MAX: Final = 1000
"""With the instructions and the response, this fits the local model's context. Further facts keep Orca's words."""
_INSTRUCTIONS: Final = """\
Join the facts into a fluent status note. Keep every fact with its own words, and copy names exactly. Add only linking \
words, and no cause.

Example facts:
- x/app fails its health check. It is down.
- token:ops stopped y/queue.
- y/mail began to return errors at 09:10, and that ended within 5m.
Example note: x/app fails its health check and is currently down. Meanwhile, token:ops stopped y/queue. y/mail began \
returning errors at 09:10, which ended within 5 minutes.

Facts:
"""
"""Without the example, a small model garbles names such as `shop/db`."""


class StatusNote(msgspec.Struct, frozen=True):
    """Implements `summarizer.Task`."""

    facts: tuple[str, ...]

    @property
    def prompt(self) -> str:
        """The message to the model."""
        ends = accumulate(map(len, self.facts))
        given = [fact for fact, end in zip(self.facts, ends, strict=True) if end <= FACT_CHARACTERS_MAX]
        return _INSTRUCTIONS + "".join(f"\n- {fact}" for fact in given)

    def checked(self, response: str) -> str:
        """Return what may be shown of the model's response."""
        return checked_summary(response, self.facts)
