"""The questions that were asked in a shell."""

import json
import mmap
from collections.abc import Sequence
from typing import Final

QUESTIONS_MAX: Final = 8
_CHARACTERS_MAX: Final = 500
"""The longest question that a node accepts."""
_BYTES: Final = 131_072
"""Holds `QUESTIONS_MAX` questions and their subjects, even if all characters are escaped."""


class Conversation:
    """Lives in shared memory, because the shell runs each command in a child process."""

    def __init__(self) -> None:
        self._memory = mmap.mmap(-1, _BYTES)
        self.clear()

    @property
    def questions(self) -> tuple[str, ...]:
        """The last questions, oldest first."""
        return tuple(question for question, _ in json.loads(self._memory[:]))

    def add(self, question: str, about: Sequence[str] = ()) -> None:
        """Remember a question that a node has accepted, and the names that its answer was `about`."""
        entries = [*json.loads(self._memory[:]), (question, " ".join(about)[:_CHARACTERS_MAX])]
        if len(entries) > QUESTIONS_MAX:
            del entries[0]
            # The forgotten question may be the only one that named the subject.
            oldest, subject = entries[0]
            entries[0] = (subject or oldest, subject)
        self._store(entries)

    def clear(self) -> None:
        """Forget all questions."""
        self._store([])

    def _store(self, entries: list[tuple[str, str]]) -> None:
        self._memory[:] = json.dumps(entries).encode().ljust(_BYTES)
