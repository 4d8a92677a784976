"""Let the caller choose among the projects that have a service or volume of the same short name."""

from collections.abc import Callable, Sequence
from contextvars import ContextVar
from typing import Final

CHOOSER: Final[ContextVar[Callable[[Sequence[str]], str | None] | None]] = ContextVar("chooser", default=None)
"""Returns the one of several `PROJECT/NAME` that is meant, or None. The CLI decides by its working directory."""


def narrow[MatchT, Match](matches: Sequence[MatchT], id_of: Callable[[MatchT], str] = str) -> list[MatchT]:
    """Return only the chosen one of several `matches`, or all of them if none is chosen."""
    chooser = CHOOSER.get()
    chosen = chooser([id_of(match) for match in matches]) if chooser is not None and len(matches) > 1 else None
    return [match for match in matches if chosen in {None, id_of(match)}]
