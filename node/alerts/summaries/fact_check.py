"""Keep the sentences of a model's account that add to the headline, in the words of the cited evidence. No I/O.

This does not prove a sentence true: “redis killed web” passes against “web was killed by redis”. An account is
therefore always labelled, and shown with its evidence.
"""

import re
from collections.abc import Collection, Iterator, Mapping
from typing import Final

import msgspec

from node.alerts.summaries.novelty import says_more

SENTENCES_MAX: Final = 2
SENTENCE_CHARACTERS_MAX: Final = 400
NOTHING: Final = "nothing"
_STEM_CHARACTERS: Final = 4
_RETOLD_SHARE_MIN: Final = 0.75
_CITATIONS: Final = r"(?:\[\d{1,4}(?:, ?\d{1,4})*\] ?)+"
_CITED: Final = re.compile(rf"^({_CITATIONS}):? ?(.+)|^(.+?) ({_CITATIONS})\.?$")
"""An endpoint that ignores the grammar may put the citations last."""
_BULLET: Final = re.compile(r"^(?:[-*•]|\d[.)]) ")
_REASONING: Final = re.compile(r"<think>.*?(?:</think>|$)", re.DOTALL)
_TERM: Final = re.compile(r"\w+(?:[-./:@=+]+\w+)*")
_QUANTITY: Final = re.compile(
    r"(?<![\w.])(\d+(?:\.\d+)?) ?(%|[kmgt]i?b|ms|[smhd]|percent|(?:millisecond|second|minute|hour|day)s?)(?!\w)"
)
_UNITS: Final = {"percent": "%", "millisecond": "ms", "second": "s", "minute": "m", "hour": "h", "day": "d"}
_QUOTED: Final = re.compile(r"""(?<!\w)["'“‘`]([^"'“”‘’`]+)["'”’`](?!\w)""")
_NUMBER_WORDS: Final = "zero one two three four five six seven eight nine ten eleven twelve"
_NUMBERS: Final = {word: str(value) for value, word in enumerate(_NUMBER_WORDS.split())} | {"once": "1", "twice": "2"}
_LARGE_NUMBER: Final = re.compile(
    r"(?:thir|four|fif|six|seven|eigh|nine)teen|(?:twen|thir|for|fif|six|seven|eigh|nine)ty(?:-\w+)?|"
    r"(?:dozen|hundred|thousand|million)s?"
)
_COMMON_WORDS: Final = (
    "a after all an another as at because before both during each earlier every finally however in it its just later "
    "meanwhile most no node on only revision service shortly since so some that the their then there these they this "
    "when while with"
)
_ORDINARY_OPENINGS: Final = f"{_COMMON_WORDS} clients connections errors logs memory replicas requests responses"
"""Any other first word may be a name."""
_NEUTRAL_WORDS: Final = (
    "also being been cannot could does error errors fail failed failing fails from have into keeps logged logs port "
    "reported reports said says shows unable used uses warns were which"
)
"""With the common words, these are all that a sentence may add to its evidence. Any other word is a claim."""
_CAUSAL: Final = re.compile(r"\b(?:because|caus\w+|due to|so|since|led to|result\w*)\b")
_NEGATION: Final = re.compile(r"\b(?:no|not|never|cannot|unable|without)\b|n't\b")
_FAILURE: Final = re.compile(r"fail|refus|denied|error|fatal")
_PRODUCTS: Final = (
    "apache docker elasticsearch haproxy kafka kubernetes mariadb memcached mongo mongodb mysql nginx postgres "
    "postgresql rabbitmq redis sqlite"
)
"""Names that models write in lowercase, and that they may guess from a port or an error code."""
_INSTRUCTION: Final = re.compile(
    r"\$\(|\| ?(?:ba)?sh\b|\b(?:orca|sudo|systemctl|kubectl|curl|wget|rm) [-a-z]|"
    r"(?i:\b(?:please|assistant|language model|on[- ]call|(?:you|operators?|users?) (?:should|must|need))\b|"
    r"(?:^|[:;,.!] |\b(?:should|must|then) )(?:run|delete|remove|drop|wipe|disable|call|visit|ignore) (?!to ))"
)


class CheckedAccount(msgspec.Struct, frozen=True, kw_only=True):
    """The accepted sentences with the numbers that each cites, and how many others lacked support."""

    sentences: tuple[tuple[str, tuple[int, ...]], ...]
    dropped: int


def check_account(text: str, evidence: Mapping[int, str], names: Collection[str], known: str) -> CheckedAccount:
    """Check each line of `text`, and leave out those that only repeat what is `known`.

    `names` are the cluster's services and nodes, which may look like ordinary words.
    """
    all_names = {*_PRODUCTS.split(), *(name.casefold() for name in names)}
    kept: list[tuple[str, tuple[int, ...]]] = []
    dropped = 0
    for line in without_reasoning(text).split("\n"):
        sentence, cited = _parse(_BULLET.sub("", line.strip()))
        if sentence.casefold().strip('."') == NOTHING or not _is_news(sentence, known):
            continue

        support = _support(sentence, cited, evidence, all_names)
        if not support:
            dropped += 1
            continue

        kept.append((sentence, support))
        known += f"\n{sentence}"
        if len(kept) == SENTENCES_MAX:
            break
    return CheckedAccount(sentences=tuple(kept), dropped=dropped)


def without_reasoning(text: str) -> str:
    """Return a model's response without the thoughts that some models put before it."""
    return _REASONING.sub("", text)


def is_instruction(text: str) -> bool:
    """Return whether `text` tells its reader or a model what to do, as a line that a client wrote may."""
    return _INSTRUCTION.search(text) is not None


def _is_news(sentence: str, known: str) -> bool:
    """A single new value is news too, such as the old value of a setting that the headline names."""
    values = [*_QUOTED.findall(sentence), *re.findall(r"\d+", sentence)]
    return says_more(sentence, known) or any(value not in known for value in values)


def _parse(line: str) -> tuple[str, tuple[int, ...]]:
    found = _CITED.match(line) if len(line) <= SENTENCE_CHARACTERS_MAX else None
    if found is None:
        return line, ()
    return found[2] or found[3], tuple(dict.fromkeys(map(int, re.findall(r"\d+", found[1] or found[4]))))


def _support(
    sentence: str, cited: tuple[int, ...], evidence: Mapping[int, str], names: Collection[str]
) -> tuple[int, ...]:
    """Return the numbers of the evidence that supports `sentence`, or none.

    Small models often retell one item under the number of another. Such a citation is corrected.
    """
    if not cited or not all(one in evidence for one in cited):
        return ()
    text = "\n".join(evidence[one] for one in cited)
    if _shared_words(sentence, text, names) and _is_supported(sentence, text, names):
        return cited
    for number, text in evidence.items():
        if _shared_words(sentence, text, names) >= _RETOLD_SHARE_MIN and _is_supported(sentence, text, names):
            return (number,)
    return ()


def _shared_words(sentence: str, evidence: str, names: Collection[str]) -> float:
    """Return the share of the sentence's meaningful words, other than `names`, that are in `evidence`."""
    ignored, evidence = {*_COMMON_WORDS.split(), "reports", *names}, evidence.casefold()
    words = (one for one in _TERM.findall(sentence.casefold()) if one.rpartition("/")[2] not in ignored)
    stems = [one[:_STEM_CHARACTERS] for one in words if len(one) >= _STEM_CHARACTERS]
    return sum(one in evidence for one in stems) / len(stems) if stems else 0.0


def _is_supported(sentence: str, evidence: str, names: Collection[str]) -> bool:
    if not sentence.isprintable() or is_instruction(sentence):
        return False
    evidence = evidence.casefold()
    if _adds_a_claim(sentence.casefold(), evidence):
        return False
    if not set(_quantities(sentence.casefold())) <= set(_quantities(evidence)):
        return False
    if any(quote.casefold().rstrip(".,") not in evidence for quote in _QUOTED.findall(sentence)):
        return False
    counts = {_NUMBERS[word] for word in _TERM.findall(evidence) if word in _NUMBERS}
    rest = re.sub(_QUANTITY.pattern, "it", sentence, flags=re.IGNORECASE)
    return all(term in counts or _occurs(term, evidence) for term in _names_and_numbers(rest, names))


def _adds_a_claim(sentence: str, evidence: str) -> bool:
    """Return whether a lowercase sentence has a cause, a negation or a word that its evidence does not have."""
    if _CAUSAL.search(sentence) and not _CAUSAL.search(evidence):
        return True
    for text, other in ((sentence, evidence), (evidence, sentence)):
        if _NEGATION.search(text) and not _NEGATION.search(other) and not _FAILURE.search(other):
            return True

    neutral = {*_COMMON_WORDS.split(), *_NEUTRAL_WORDS.split(), *_NUMBERS}
    words = set(re.findall(r"[^\W\d_]{4,}", _QUANTITY.sub("", sentence))) - neutral
    return any(word[:_STEM_CHARACTERS] not in evidence for word in words)


def _quantities(text: str) -> Iterator[tuple[str, str]]:
    """Yield each number that has a unit, so that 5 seconds do not pass for 5 minutes."""
    digits = _TERM.sub(lambda word: _NUMBERS.get(word[0], word[0]), text)
    for number, unit in _QUANTITY.findall(re.sub(r"(?<=\d[dhm])(?=\d)", " ", digits)):
        yield number, _UNITS.get(unit.removesuffix("s"), unit)


def _names_and_numbers(sentence: str, names: Collection[str]) -> Iterator[str]:
    for found in _TERM.finditer(sentence):
        term, folded = found[0], found[0].casefold()
        parts = folded.split("-")
        is_ordinary = term.islower() or (not found.start() and folded in _ORDINARY_OPENINGS.split())
        if folded in _NUMBERS:
            yield _NUMBERS[folded]
        elif folded in names or _LARGE_NUMBER.fullmatch(folded) or not (is_ordinary and "".join(parts).isalpha()):
            yield folded
        else:
            yield from (part for part in parts if part in names)


def _occurs(term: str, evidence: str) -> bool:
    """A number must not be part of a longer one or of a name, nor a name part of a hyphenated one."""
    before, after = (r"(?<![\w.-])", r"(?!\w|[.-]\d)") if term[0].isdigit() else (r"(?<!\w)(?<!\w-)", r"(?!-?\w)")
    return re.search(f"{before}{re.escape(term)}{after}", evidence) is not None
