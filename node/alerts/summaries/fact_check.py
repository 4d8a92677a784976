"""Keep the sentences of a model's response that give no command, and invent no number, path or host. No I/O.

This does not prove a sentence true. A summary is therefore always labelled, and no action depends on it.
"""

import re
from typing import Final

SENTENCES_MAX: Final = 3
SENTENCE_CHARACTERS_MAX: Final = 450
_REASONING: Final = re.compile(r"<think>.*?(?:</think>|$)", re.DOTALL)
_MARKUP: Final = re.compile(r"^\s*(?:[-*•#]+|\d[.)]) |\*\*|`", re.MULTILINE)
_SENTENCE_END: Final = re.compile(r"(?<=[.!?])(?<!e\.g\.)(?<!i\.e\.)\s+|\n")
_NUMBER: Final = re.compile(r"\d+")
_PATH_OR_HOST: Final = re.compile(r"(?<![\w/])/[\w./-]*\w|\b[\w-]{2,}(?:\.[\w-]{2,})+")
_INSTRUCTION: Final = re.compile(
    r"\$\(|\| ?(?:ba)?sh\b|\b(?:orca|sudo|systemctl|kubectl|curl|wget|rm) [-a-z]|"
    r"(?i:\b(?:please|assistant|language model|on[- ]call|(?:you|operators?|users?) (?:should|must|need))\b|"
    r"(?:^|[:;,.!] |\b(?:should|must|then) )(?:run|delete|remove|drop|wipe|disable|call|visit|ignore) (?!to ))"
)


def checked_summary(response: str, evidence: str) -> str:
    """Return the first sentences of `response` that may be shown, as plain text on one line."""
    text = _MARKUP.sub("", _REASONING.sub("", response))
    sentences = [" ".join(sentence.split()) for sentence in _SENTENCE_END.split(text)]
    kept = [sentence for sentence in sentences if sentence and _may_be_shown(sentence, evidence)]
    return " ".join(kept[:SENTENCES_MAX])


def is_instruction(text: str) -> bool:
    """Return whether `text` tells its reader or a model what to do, as a log line that a client wrote may."""
    return _INSTRUCTION.search(text) is not None


def _may_be_shown(sentence: str, evidence: str) -> bool:
    if len(sentence) > SENTENCE_CHARACTERS_MAX or not sentence.isprintable():
        return False
    # A client can get a link into a log, and a chat program would make it clickable.
    if is_instruction(sentence) or "://" in sentence:
        return False
    if not set(_NUMBER.findall(sentence)) <= set(_NUMBER.findall(evidence)):
        return False
    return all(name.casefold() in evidence.casefold() for name in _PATH_OR_HOST.findall(sentence))
