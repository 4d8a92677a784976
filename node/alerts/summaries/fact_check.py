"""Keep only those sentences of a model that say what the facts say. No I/O.

A list of forbidden words would always miss the next way to claim a cause. So the rule is the reverse: apart from words
that carry no meaning, a passage must have exactly the words of some facts, one fact after the other. The model may
reorder a fact, join two and split one. A fact that it changes or leaves out stands in Orca's own words.
"""

import re
from collections.abc import Sequence
from typing import Final

PASSAGE_SENTENCES_MAX: Final = 5
_REASONING: Final = re.compile(r"<think>.*?(?:</think>|$)", re.DOTALL)
_MARKUP: Final = re.compile(r"^\s*(?:[-*•#]+|\d[.)]) |\*\*|`|^\W*status note\W+", re.MULTILINE | re.IGNORECASE)
_SENTENCE_END: Final = re.compile(r"(?<=[.!?])(?<!e\.g\.)(?<!i\.e\.)\s+|\n")
_WORD: Final = re.compile(r"\w(?:[\w/:.-]*\w)?")
_UNIT: Final = re.compile(r"(?<=\d) ([smhd])(?:econd|inute|our|ay)s?\b")
_ENDING: Final = re.compile(r"(?<=[a-z]{3})(?:ing|ed|es|e|s)$")
_LINKS_TEXT: Final = """
    a an the and but while also too it its that which is are was were has have had been being began to of at for on
    in by with since after then currently remains experiencing experienced service additionally meanwhile
    furthermore lastly finally
"""
_LINKS: Final = frozenset(_LINKS_TEXT.split())


def sentences_of(response: str) -> list[str]:
    """Return the printable sentences of a model's response, as plain text."""
    text = _MARKUP.sub("", _REASONING.sub("", response))
    sentences = [" ".join(sentence.split()) for sentence in _SENTENCE_END.split(text)]
    return [sentence for sentence in sentences if sentence and sentence.isprintable()]


def checked_summary(response: str, facts: Sequence[str]) -> str:
    """Return all `facts` in their order, in the model's words where those pass; empty if none of them does."""
    sentences = sentences_of(response)
    unsaid = {number: set(_meaning_of(fact)) for number, fact in enumerate(facts)}
    passages: dict[int, str] = {}

    start = 0
    while start < len(sentences):
        for end in range(start + 1, min(start + PASSAGE_SENTENCES_MAX, len(sentences)) + 1):
            passage = " ".join(sentences[start:end])
            if said := _facts_in(_meaning_of(passage), unsaid):
                passages[min(said)] = passage
                unsaid = {number: words for number, words in unsaid.items() if number not in said}
                start = end
                break
        else:
            start += 1

    if not passages:
        return ""
    passages |= {number: facts[number] for number in unsaid}
    return " ".join(passages[number] for number in sorted(passages))


def _facts_in(words: Sequence[str], facts: dict[int, set[str]]) -> list[int]:
    """Return the numbers of the facts that make up `words`; none if a word is left over or missing."""
    for number, fact in facts.items():
        length = next((length for length in range(len(fact), len(words) + 1) if set(words[:length]) == fact), 0)
        if not length:
            continue
        if set(words[length:]) <= fact:
            return [number]
        others = {other: its_words for other, its_words in facts.items() if other != number}
        if following := _facts_in(words[length:], others):
            return [number, *following]
    return []


def _meaning_of(text: str) -> list[str]:
    """Return the words that carry meaning, in a form that is the same for "restarts" and "restarting"."""
    plain = _UNIT.sub(r"\1", text.casefold()).replace(" due to ", " because ")
    words = [word for word in _WORD.findall(plain) if word not in _LINKS]
    return [_ENDING.sub("", word) if word.isalpha() else word for word in words]
