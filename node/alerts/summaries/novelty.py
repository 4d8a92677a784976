"""Tell whether a text says more than what its reader has already seen. No I/O."""

import re
from typing import Final

STEM_CHARACTERS: Final = 5
NEW_SHARE_MIN: Final = 0.3
"""A client and its server word the same error a little differently, so a few new words do not make a new fact."""
_WORD: Final = re.compile(r"[^\W\d_]{3,}")
_FILLER: Final = (
    "after all also and are because been but can cannot could did does error fail failed failing fails fatal for from "
    "had has have info its keeps log logged not now reports says since that the then this warning was were which "
    "while with"
)
_FILLER_WORDS: Final = frozenset(_FILLER.split())


def says_more(text: str, known: str) -> bool:
    """Return whether a good part of the meaningful words in `text` are not in `known`."""
    stems = _stems(text)
    new_stems = stems - _stems(known)
    return bool(new_stems) and len(new_stems) >= NEW_SHARE_MIN * len(stems)


def _stems(text: str) -> set[str]:
    words = set(_WORD.findall(text.casefold())) - _FILLER_WORDS
    return {word[:STEM_CHARACTERS] for word in words}
