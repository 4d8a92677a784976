"""The questions that were asked in a shell."""

import json
import mmap
from typing import Final

QUESTIONS_MAX: Final = 8
_BYTES: Final = 65_536
"""Holds `QUESTIONS_MAX` questions of 500 characters, the most that a node accepts, even if all are escaped."""


class Conversation:
    """Lives in shared memory, because the shell runs each command in a child process."""

    def __init__(self) -> None:
        self._memory = mmap.mmap(-1, _BYTES)
        self.clear()

    @property
    def questions(self) -> tuple[str, ...]:
        """The last questions, oldest first."""
        return tuple(json.loads(self._memory[:]))

    def add(self, question: str) -> None:
        """Remember a question that a node has accepted."""
        self._store([*self.questions, question][-QUESTIONS_MAX:])

    def clear(self) -> None:
        """Forget all questions."""
        self._store([])

    def _store(self, questions: list[str]) -> None:
        self._memory[:] = json.dumps(questions).encode().ljust(_BYTES)
