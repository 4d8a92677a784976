"""Match and validate `event:KIND` triggers. No I/O."""

from collections.abc import Iterable, Iterator
from fnmatch import fnmatchcase
from functools import lru_cache
from typing import Final

from orca.model.events import EventKind
from orca.specs.error_collector import Fault, shown
from orca.specs.typed_cursor import suggestion

EVENT: Final = "event"
"""Prefix of event triggers."""
PATTERNS_MAX: Final = 32
_ALLOWED: Final = 'an event kind from `orca events`, such as "event:member.failed" or "event:service.*"'


@lru_cache(maxsize=256)
def kinds_of(patterns: tuple[str, ...]) -> frozenset[EventKind]:
    """Return the event kinds that match any of the glob `patterns`."""
    return frozenset(kind for kind in EventKind for one in patterns if fnmatchcase(kind.value, one))


def find_event_faults(patterns: Iterable[str]) -> Iterator[Fault]:
    """Report patterns that match no event kind, and too many patterns."""
    given = tuple(patterns)
    if len(given) > PATTERNS_MAX:
        yield Fault("schedule", f"too many event patterns: {len(given)}", f"at most {PATTERNS_MAX}")
    for one in given[:PATTERNS_MAX]:
        if not kinds_of((one,)):
            known = tuple(kind.value for kind in EventKind)
            yield Fault("schedule", f"no event kind matches {shown(one)}{suggestion(one, known)}", _ALLOWED)
