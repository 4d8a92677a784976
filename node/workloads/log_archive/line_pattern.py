"""Match log lines against a user's regular expression, in bounded steps. No I/O.

RE2 takes time in proportion to the text times the size of the pattern, and releases the GIL meanwhile.
"""

from collections.abc import Iterator
from typing import Final

from orca.errors import InvalidRequestError

INSTRUCTIONS_MAX: Final = 5_000
_STEP_WORK: Final = 10_000_000
_QUICK_WORK: Final = 50_000
_HINT: Final = r"the syntax is RE2, without backreferences or lookaround; for plain text, start the pattern with \Q"


class LinePattern:
    """A compiled `grep` parameter. Raises InvalidRequestError."""

    def __init__(self, pattern: str, *, ignore_case: bool = False) -> None:
        import re2  # lazily: most nodes are never searched

        options = re2.Options()
        options.log_errors, options.case_sensitive, options.max_mem = False, not ignore_case, 2 * 2**20
        options.never_capture = options.never_nl = True
        try:
            re2.compile(pattern.encode(errors="replace"), options)  # for a message that quotes only the user's text
            self._compiled = re2.compile(b"(?m)" + pattern.encode(errors="replace"), options)
        except re2.error as error:
            reason = error.args[0].decode(errors="replace")
            raise InvalidRequestError(f"invalid grep pattern {pattern[:80]!r}: {reason[:120]}", hint=_HINT) from error
        finally:
            re2.purge()  # its cache would keep the last 128 expressions in memory
        self._size: int = max(1, self._compiled.programsize)
        if self._size > INSTRUCTIONS_MAX:
            raise InvalidRequestError(f"grep pattern {pattern[:80]!r} is too complex", hint="use fewer repetitions")
        needs_single_lines = any(one in pattern for one in (r"\A", r"\z", r"\C", "(?-"))
        self._step_bytes = 0 if needs_single_lines else _STEP_WORK // self._size

    def is_quick(self, line: str) -> bool:
        """Return whether `matches` is certain to be quick enough for the event loop."""
        return len(line) * self._size <= _QUICK_WORK

    def matches(self, line: str) -> bool:
        """Return whether one line matches."""
        return self._compiled.search(line.encode()) is not None

    def scan(self, text: bytes) -> Iterator[list[int]]:
        """Yield the indexes of the matching lines of `text`, a step at a time."""
        start = counted = index = 0
        while start <= len(text):
            end = text.find(b"\n", start + self._step_bytes)
            part = text[start:] if end < 0 else text[start:end]
            found, position = [], 0
            while position <= len(part) and (match := self._compiled.search(part, position)) is not None:
                index += text.count(b"\n", counted, start + match.start())
                counted = start + match.start()
                found.append(index)
                position = part.find(b"\n", match.start()) + 1 or len(part) + 1
            yield found
            start += len(part) + 1
