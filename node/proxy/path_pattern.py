"""Reduce a request's target to a path that is safe to keep and to show in an alert. No I/O."""

import re
from typing import Final

SEGMENTS_MAX: Final = 4
SEGMENT_CHARACTERS_MAX: Final = 20
_WORDS: Final = re.compile(r"[._]?[A-Za-z][a-z]*(?:[._-][a-z]+|[A-Z][a-z]{2,})*[0-9]?")
_NUMBER: Final = re.compile("[0-9][0-9]+")


def path_pattern(target: str) -> str:
    """Return the path of `target`, with `*` for each segment that is not plain words, as in `/orders/*/pay`.

    That merges the paths of one endpoint. It also keeps IDs, tokens, addresses and markup out of notifications.
    """
    path = target.partition("?")[0]
    segments = path.removeprefix("/").split("/", SEGMENTS_MAX)
    shown = [segment if _is_plain(segment) else "*" for segment in segments[:SEGMENTS_MAX]]
    if len(segments) > SEGMENTS_MAX:
        shown.append("*")
    return "/" + "/".join(shown)


def representative_path(target: str) -> str:
    """Return a path with the pattern of `target`, and the same one for targets that differ in their query or numbers.

    This takes a fraction of the time of `path_pattern`, so it suits as the key of a cache.
    """
    # Plain words never have two digits in a row, so such a segment stays hidden.
    return _NUMBER.sub("00", target.partition("?")[0])


def _is_plain(segment: str) -> bool:
    if len(segment) > SEGMENT_CHARACTERS_MAX:
        return False
    return not segment or _WORDS.fullmatch(segment) is not None
