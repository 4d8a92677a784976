"""Keep only the sentences of a text that consist entirely of known statements. No I/O.

A sentence is parsed as a sequence of clauses (a claim, a quoted line, a possible cause, a command) separated by commas
or neutral conjunctions. One word outside these rejects the sentence.
"""

import re
from collections.abc import Iterator, Sequence
from typing import Final, TypeAlias

import msgspec

from node.alerts.summaries.allowed_statements import Statements
from orca.model.alert import PossibleCause

TEXT_CHARACTERS_MAX: Final = 4000
SENTENCES_MAX: Final = 8
WORDS_MAX: Final = 100
"""Per sentence."""
_Words: TypeAlias = tuple[str, ...]
_ARTICLES: Final = frozenset({"the", "a", "an"})
"""Ignored in comparisons."""
_CONJUNCTIONS: Final = tuple(tuple(one.split()) for one in ("and", "also", "and also", "but", "in addition"))
_HEDGES: Final = tuple(
    tuple(one.split())
    for one in (
        "possibly",
        "perhaps",
        "maybe",
        "possible cause",
        "possible cause is that",
        "another possible cause is that",
        "it may be that",
        "it might be that",
        "it could be that",
        "this may be because",
        "this might be because",
        "this could be because",
        "possibly because",
        "perhaps because",
    )
)
_REASONS: Final = ("as ", "because ", "since ")
_SAYS: Final = tuple(tuple(one.split()) for one in ("its output says", "output says", "it printed", "its log says"))
_TRIES: Final = tuple(
    tuple(one.split())
    for one in (
        "check with",
        "check it with",
        "check this with",
        "to check run",
        "run",
        "try",
        "see",
        "look at",
        "next",
    )
)
_MARKS: Final = (("“", "”"), ('"', '"'), ("«", "»"))
_BULLET: Final = re.compile(r"^\s*(?:[-*•]|\d{1,2}[.)])\s+")
_ENDS: Final = ".,;:"
_PAUSES: Final = (",", ";", ":", "–", "—")
_DASHES: Final = frozenset({"–", "—"})
_SIGN: Final = re.compile("“(.+?)”")


class CheckedText(msgspec.Struct, frozen=True, kw_only=True):
    """The accepted text and the number of rejected sentences."""

    text: str
    left_out: int


class _Position(msgspec.Struct, frozen=True):
    """A parser position. `topic` is the last cause; `is_open` means that it was the last clause, so “or” may follow."""

    at: int
    topic: int | None
    is_open: bool = False


def check_summary(text: str, statements: Statements) -> CheckedText:
    """Return the sentences of `text` that `statements` support, without duplicates."""
    if any(not (one.isprintable() or one == "\n") for one in text):
        return CheckedText(text="", left_out=1)
    reader = _SentenceParser(statements)
    kept: dict[str, None] = {}
    left_out, topic = 0, None
    for sentence in _sentences(reader.masked(text[:TEXT_CHARACTERS_MAX])):
        place = reader.read(sentence, topic) if len(kept) < SENTENCES_MAX else None
        if place is None:
            left_out += 1
            continue
        topic = place.topic
        kept[reader.unmasked(" ".join(sentence))] = None
    return CheckedText(text=" ".join(kept), left_out=left_out)


def _sentences(text: str) -> Iterator[list[str]]:
    for line in text.split("\n"):
        sentence: list[str] = []
        for one in _BULLET.sub("", line).split():
            sentence.append(one)
            if one.endswith((".", "!", "?")):
                yield sentence
                sentence = []
        if sentence:
            yield sentence


def _words(text: str) -> _Words:
    """Normalize `text` for comparison. Inner punctuation is kept: “1 (3 times), 2” is not “1, 3 times 2”."""
    found = [one for word in text.split() if (one := word.casefold()) not in _ARTICLES]
    return (*found[:-1], found[-1].rstrip(_ENDS)) if found else ()


class _SentenceParser:
    """Parses sentences. Each quoted line and command is masked as one word that starts with NUL, which no text has."""

    def __init__(self, statements: Statements) -> None:
        signs = [sign for one in statements.causes for sign in _SIGN.findall(one.because)]
        self._masks: dict[str, str] = {}
        quotes = [f"\0q{number}\0" for number in range(len({*statements.printed, *signs}))]
        for quote, line in zip(
            quotes, sorted({*statements.printed, *signs}, key=lambda one: (-len(one), one)), strict=True
        ):
            self._masks |= {f"{opening}{line}{closing}": quote for opening, closing in _MARKS}
        commands = list(dict.fromkeys(one.command for one in statements.causes))
        self._masks |= {f"`{one}`": f"\0c{number}\0" for number, one in enumerate(commands)}
        self._commands = [f"\0c{commands.index(one.command)}\0" for one in statements.causes]
        self._kind = "service" if statements.is_service else "node"
        self._subject = statements.subject.casefold()
        self._claims: list[tuple[_Words, ...]] = [(_words(one),) for one in statements.claims]
        self._claims += [(says, (quote,)) for says in _SAYS for quote in quotes]
        self._causes = [self._forms(one) for one in statements.causes]

    def _forms(self, cause: PossibleCause) -> list[tuple[_Words, ...]]:
        said, because = _words(cause.cause), self.masked(cause.because)
        reasons = [_words(f"({because})"), *(_words(f"{why}{because}") for why in _REASONS)]
        return [(said,), *((said, reason) for reason in reasons)]

    def masked(self, text: str) -> str:
        """Replace each known quote and command in `text` with its mask."""
        for said, mask in self._masks.items():
            text = text.replace(said, mask)
        return text

    def unmasked(self, text: str) -> str:
        """Restore the masked quotes and commands, with uniform quotation marks."""
        for said, mask in self._masks.items():
            text = text.replace(mask, said)
        return text

    def read(self, sentence: Sequence[str], topic: int | None) -> _Position | None:
        """Return the final position, or None if `sentence` does not parse. `topic` is the preceding cause."""
        words = self._without_kind([one for word in sentence if (one := word.casefold()) not in _ARTICLES])
        if not words or len(words) > WORDS_MAX or words[-1][-1] in "!?":
            return None
        waiting, seen = [_Position(0, topic)], set[_Position]()
        while waiting:
            place = waiting.pop()
            if place.at == len(words):
                return place
            if place not in seen:
                seen.add(place)
                waiting += self._next(words, place)
        return None

    def _without_kind(self, words: list[str]) -> list[str]:
        """Normalize “the service web” to “web”."""
        return [
            word
            for word, following in zip(words, [*words[1:], ""], strict=True)
            if not (word == self._kind and following.rstrip(_ENDS) == self._subject)
        ]

    def _next(self, words: list[str], place: _Position) -> Iterator[_Position]:
        """Yield every position reachable by parsing one more clause."""
        at = place.at
        if at == 0 or words[at - 1].endswith(_PAUSES):
            yield from self._clauses(words, at, place.topic)
        if at == 0:
            return
        for joint in _CONJUNCTIONS:
            if (after := _after(words, at, (joint,))) is not None:
                yield from self._clauses(words, after, place.topic)
        if place.is_open and words[at] == "or":
            yield from self._cause(words, at + 1)

    def _clauses(self, words: list[str], at: int, topic: int | None) -> Iterator[_Position]:
        if words[at : at + 1] and words[at] in _DASHES:
            yield from self._clauses(words, at + 1, topic)
        for claim in self._claims:
            if (after := _after(words, at, claim)) is not None:
                yield _Position(after, topic)
        for hedge in _HEDGES:
            if (after := _after(words, at, (hedge,))) is not None:
                yield from self._cause(words, after)
        if topic is None:
            return
        for tries in _TRIES:
            if (after := _after(words, at, (tries, (self._commands[topic],)))) is not None:
                yield _Position(after, topic)

    def _cause(self, words: list[str], at: int) -> Iterator[_Position]:
        for number, forms in enumerate(self._causes):
            for form in forms:
                if (after := _after(words, at, form)) is not None:
                    yield _Position(after, number, is_open=True)


def _after(words: list[str], at: int, pieces: Sequence[_Words]) -> int | None:
    """Return the position after `pieces`, each of which may end in a comma, or None if they do not match."""
    for piece in pieces:
        end = at + len(piece)
        if not piece or end > len(words) or tuple(words[at : end - 1]) != piece[:-1]:
            return None
        if words[end - 1].rstrip(_ENDS) != piece[-1]:
            return None
        at = end
    return at
