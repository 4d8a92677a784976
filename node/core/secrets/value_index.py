"""Narrow many values down to those that a text may have, in a time that does not grow with their number. No I/O.

No program escapes letters and digits. So a text that has a value, in whatever form, has its longest run of them.
"""

import re
from collections import defaultdict
from collections.abc import Collection, Iterable
from typing import Final

_RUN_CHARACTERS_MAX: Final = 12
"""This much tells values apart, and keeps the automaton small."""
_MEMORY_BYTES_MIN: Final = 2**20
_MEMORY_BYTES_PER_RUN: Final = 2**13


class ValueIndex:
    """An index of `values`, which any thread may use.

    Each is given as all the forms to search for. A value that looks escaped itself has other runs once it is decoded.
    """

    def __init__(self, values: Iterable[Collection[str]]) -> None:
        by_run = defaultdict[str, set[str]](set)
        for forms in values:
            for form in forms:
                longest_run = max(re.findall("[A-Za-z0-9]*", form), key=len)
                by_run[longest_run[:_RUN_CHARACTERS_MAX]].update(forms)
        self._groups = list(by_run.values())
        if not self._groups:
            return

        import re2  # lazily: many nodes have nothing to mask

        options = re2.Options()
        options.max_mem = _MEMORY_BYTES_MIN + _MEMORY_BYTES_PER_RUN * len(by_run)
        self._runs = re2.Set.SearchSet(options)
        for run in by_run:
            self._runs.Add(run)
        self._runs.Compile()

    def candidates(self, text: str) -> list[str]:
        """Return the forms of the values that `text` may have, as they are or escaped."""
        if not self._groups:
            return []
        matched = self._runs.Match(text.encode(errors="replace")) or ()
        return [form for index in matched for form in self._groups[index]]
