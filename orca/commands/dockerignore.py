"""Match paths against `.dockerignore`, as BuildKit does. No I/O.

Each line is a `/`-separated pattern relative to the context. `*` and `?` match within a segment, `**` matches any
number of segments, and `[a-z]` matches a character class. `!` makes a pattern an *exception*, which includes a path
again. The last line that applies wins.

A line applies to a path if it matches the path and reverses the lines before it, or if it applied to the path's
directory. So after `**/*.key`, the line `!src` does not bring back `src/a.key`: it had nothing to reverse for `src`.

Docker turns patterns into RE2 expressions and lets classes and escapes through, so RE2 matches them here too.
"""

import posixpath
import re
from typing import Final

import re2

PATTERNS_MAX: Final = 5_000
CHARACTERS_MAX: Final = 128 * 1024
_MATCHER_BYTES_MAX: Final = 128 * 2**20
"""Enough to compile `CHARACTERS_MAX` wildcards."""
_PART: Final = re.compile(r"\*\*/?|\\.|.")
_WILDCARDS: Final = {"**/": "(.*/)?", "**": "(.*/)?", "*": "[^/]*", "?": "[^/]"}
_SPECIAL: Final = re.compile(r"[*?\[\]\\]")


class IgnoreRules:
    """The patterns of a `.dockerignore` file. Raises ValueError for an invalid pattern."""

    def __init__(self, text: str) -> None:
        options = re2.Options()
        options.log_errors = False
        options.dot_nl = True
        options.max_mem = _MATCHER_BYTES_MAX
        self._matcher = re2.Set.FullMatchSet(options)
        self._exceptions: dict[int, str] = {}
        self._applied_to_directory: dict[str, list[int]] = {"": []}
        lines = _pattern_lines(text)
        self._is_empty = not lines

        for index, (number, line) in enumerate(lines):
            pattern = line.removeprefix("!")
            try:
                self._matcher.Add(_expression(pattern))
            except re2.error as error:
                advice = "close each [ with ], write ranges as a-z, and separate directories with /"
                raise ValueError(f"line {number}: invalid pattern {line[:80]!r}: {advice}") from error
            if line.startswith("!"):
                self._exceptions[index] = pattern
        self._matcher.Compile()

    def may_include_below(self, directory: str) -> bool:
        """Return whether the excluded `directory` has to be searched for paths that an exception includes."""
        for pattern in self._exceptions.values():
            stem = pattern.removesuffix("/**").removesuffix("/*")
            if _SPECIAL.search(stem) or "^" in stem or f"{stem}/".startswith(f"{directory}/"):
                return True
        return False

    def excludes(self, path: str) -> bool:
        """Return whether the relative, `/`-separated `path` is excluded."""
        if self._is_empty:
            return False
        directory = path.rpartition("/")[0]
        unknown = []
        while directory not in self._applied_to_directory:
            unknown.append(directory)
            directory = directory.rpartition("/")[0]
        for directory in reversed(unknown):
            self._applied_to_directory[directory] = self._applied_to(directory)
        return self._ends_excluded(self._applied_to(path))

    def empties(self, path: str) -> bool:
        """Return whether a file that is not excluded is sent without its content.

        BuildKit reads a file only if the last line that matches it or a directory above it is an exception.
        """
        if not self._exceptions:
            return False
        matching: list[int] = []
        while path:
            matching += self._matching(path)
            path = path.rpartition("/")[0]
        return self._ends_excluded(sorted(matching))

    def _matching(self, path: str) -> list[int]:
        valid_path = path.encode(errors="replace")  # no wildcard would match a byte that is not UTF-8
        return self._matcher.Match(valid_path) or []

    def _applied_to(self, path: str) -> list[int]:
        """List the indexes of the patterns that apply to `path`, in order."""
        inherited = set(self._applied_to_directory[path.rpartition("/")[0]])
        applied: list[int] = []
        for index in sorted(inherited.union(self._matching(path))):
            is_exception = index in self._exceptions
            if index in inherited or is_exception == self._ends_excluded(applied):
                applied.append(index)
        return applied

    def _ends_excluded(self, indexes: list[int]) -> bool:
        return bool(indexes) and indexes[-1] not in self._exceptions


def _pattern_lines(text: str) -> list[tuple[int, str]]:
    """List the patterns with their line numbers, as normalized paths. Exceptions keep their `!`."""
    patterns: list[tuple[int, str]] = []
    characters = 0
    for number, raw_line in enumerate(text.split("\n"), 1):
        line = raw_line.strip()
        is_comment = raw_line.startswith("#")
        # Docker finds no patterns in such a file, and silently sends the files that it was meant to keep out.
        if "\0" in line or ("\ufffd" in line and not is_comment):
            raise ValueError(f"line {number}: save the file as UTF-8")
        if is_comment or not line:
            continue

        characters += len(line)
        if characters > CHARACTERS_MAX or len(patterns) >= PATTERNS_MAX:
            raise ValueError(
                f"line {number}: the limit is {PATTERNS_MAX} patterns of {CHARACTERS_MAX} characters in all"
            )
        mark = "!" if line.startswith("!") else ""
        path = line.removeprefix("!").strip() or "/"
        pattern = mark + posixpath.normpath(path).lstrip("/")
        if pattern == "!":
            raise ValueError(f"line {number}: put a path after the !, or remove the line")
        patterns.append((number, pattern))
    return patterns


def _expression(pattern: str) -> str:
    """Translate a pattern to an RE2 expression for a whole path."""
    start = pattern.removesuffix("**")
    if not _SPECIAL.search(start):
        return str(re2.escape(start)) + ("" if start == pattern else ".*")
    # Before plain text, `**` also matches the start of a name, as in `**.log`. Elsewhere it matches whole directories.
    end = pattern.removeprefix("**")
    if not _SPECIAL.search(end):
        return f"(.*/)?{re2.escape(end[1:])}" if end.startswith("/") else f".*{re2.escape(end)}"

    parts = _PART.findall(pattern)
    translated = [f"\\{part}" if part in ".+()|{}$" else _WILDCARDS.get(part, part) for part in parts]
    if parts[-1] == "**":
        translated[-1] = ".*"
    return "".join(translated)
