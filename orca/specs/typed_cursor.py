"""Cursors that read typed values from a parsed file and record problems.

On invalid input, each method records a problem and returns None or the default, so one pass finds every problem.
"""

import math
import re
from collections.abc import Callable, Iterable, Mapping
from typing import Final

from orca.model.units import Bytes, MilliCpu, parse_bytes, parse_cpu, parse_duration_s
from orca.specs.error_collector import PROBLEMS_MAX, Findings, shown
from orca.specs.extension_names import is_misspelt_extension, is_own_extension, placement_advice
from orca.specs.parse_tree import Node, kind_of

_INTEGER: Final = re.compile(r"[+-]?[0-9]{1,18}")
_DECIMAL: Final = re.compile(r"[0-9]{1,18}(\.[0-9]{1,18})?")
_TRUE: Final = frozenset({"true", "yes", "y", "on"})
_FALSE: Final = frozenset({"false", "no", "n", "off"})
_STEP_CHARACTERS: Final = 64
_SUGGESTION_STEPS: Final = 500
_PLAIN_KEY: Final = re.compile(r"[\w\-/]{1,64}")
INTEGER_MAX: Final = 2**53
KEY_ALIASES: Final = {
    "ask": "forward_auth",
    "calm": "resolve_after",
    "canary_copies": "canary_replicas",
    "copies_per_node_max": "replicas_per_node_max",
    "copy_max": "replica_requests_max",
}
"""Older spellings of keys. Each is accepted in the tables that accept its standard spelling."""


class Item:
    """A value in the file and its dotted key."""

    __slots__ = ("findings", "key", "node")

    def __init__(self, node: Node, key: str, findings: Findings) -> None:
        self.node = node
        self.key = key
        self.findings = findings

    @property
    def line(self) -> int:
        """Line number, starting at 1."""
        return self.node.line

    @property
    def file(self) -> str:
        """Name of the file that the value is in."""
        return self.node.file or self.findings.file

    @property
    def is_table(self) -> bool:
        """Whether the value is a table."""
        return isinstance(self.node.value, dict)

    @property
    def is_list(self) -> bool:
        """Whether the value is a list."""
        return isinstance(self.node.value, tuple)

    @property
    def is_false(self) -> bool:
        """Whether the value is `false`, which disables a default."""
        return self.node.value is False or self._untyped_word() in _FALSE

    @property
    def is_true(self) -> bool:
        """Whether the value is `true`, in a place that also takes other types."""
        return self.node.value is True or self._untyped_word() in _TRUE

    @property
    def literal_boolean(self) -> bool | None:
        """An unquoted `true` or `false`, in a place where the same word in quotes is text."""
        if isinstance(self.node.value, bool):
            return self.node.value
        return {"true": True, "false": False}.get(self._untyped_word()) if self.node.is_plain else None

    def _untyped_word(self) -> str:
        value = self.node.value
        return value[:16].strip().lower() if self.node.is_untyped and isinstance(value, str) else ""

    def refuse(self, message: str, allowed: str = "") -> None:
        """Record that this value is invalid."""
        self.findings.refuse(self.line, self.key, message, allowed, file=self.node.file)

    def ignore(self, message: str) -> None:
        """Record that this value has no effect."""
        self.findings.ignore(self.line, self.key, message, file=self.node.file)

    def spend(self, *, values: int = 0, characters: int = 0, steps: int = 0, read_bytes: int = 0) -> None:
        """Charge the load for what this value expands to. Raises InvalidSpecError."""
        if not self.findings.budget.spend(values, characters, steps, read_bytes):
            raise self.findings.over_budget(self.line, self.node.file)

    def _mistyped(self, wanted: str) -> None:
        value = self.node.value
        what = kind_of(value) if isinstance(value, (dict, tuple)) or value is None else shown(value)
        self.refuse(f"{what} is not {wanted}", wanted)

    def suggestion(self, word: str, known: Iterable[str]) -> str:
        """Return `suggestion`, which is slow, unless the problem would not be shown."""
        if len(self.findings.problems) >= PROBLEMS_MAX:
            return ""
        self.spend(steps=_SUGGESTION_STEPS)
        return suggestion(word, known)

    def text(self) -> str | None:
        """Read a string. In a loose file, any scalar is read as written."""
        value = self.node.value
        if not isinstance(value, str):
            self._mistyped("a string")
            return None
        if len(value) >= _STEP_CHARACTERS:  # a definition is read again for each use
            self.spend(steps=len(value) // _STEP_CHARACTERS)
        if "\0" in value:
            self.refuse("strings cannot contain NUL characters", "text without NUL")
            return None
        return value

    def filled_text(self) -> str | None:
        """Read a non-empty string."""
        value = self.text()
        if value == "":
            self.refuse("the string is empty", "a non-empty string")
            return None
        return value

    def integer(self) -> int | None:
        """Read an integer of at most 2**53."""
        value = self.node.value
        if (
            (self.node.is_loose or self.node.is_untyped)
            and isinstance(value, str)
            and _INTEGER.fullmatch(value.strip())
        ):
            value = int(value)
        if isinstance(value, bool) or not isinstance(value, int):
            self._mistyped("an integer")
            return None
        if abs(value) > INTEGER_MAX:
            self.refuse("the number is too large", "a number up to 2**53")
            return None
        return value

    def boolean(self) -> bool | None:
        """Read a boolean. Loose files also accept yes, no, y, n, on and off."""
        value = self.node.value
        if (self.node.is_loose or self.node.is_untyped) and isinstance(value, str):
            word = value.strip().lower()
            value = True if word in _TRUE else False if word in _FALSE else value
        if not isinstance(value, bool):
            self._mistyped("true or false")
            return None
        return value

    def _amount[T](self, parse: Callable[[str | float], T], wanted: str) -> T | None:
        value = self.node.value
        if self.node.is_untyped and isinstance(value, str) and _DECIMAL.fullmatch(value):
            value = float(value)
        is_number = isinstance(value, (int, float)) and not isinstance(value, bool) and math.isfinite(value)
        if not is_number and not isinstance(value, str):
            self._mistyped(wanted)
            return None
        assert isinstance(value, (str, int, float))
        try:
            return parse(value)
        except (ValueError, OverflowError) as problem:
            self.refuse(str(problem), wanted)
            return None

    def duration(self) -> float | None:
        """Read a duration in seconds from `1m30s` or a bare number."""

        def parse(value: str | float) -> float:
            number = float(value) if isinstance(value, str) and _INTEGER.fullmatch(value.strip()) else value
            return parse_duration_s(number)

        return self._amount(parse, "a duration such as 500ms, 10s, 1m30s")

    def size(self) -> Bytes | None:
        """Read a size in bytes from `512Mi` or a bare number. Loose files use Docker's units: `512m` is 512 MiB."""

        def parse(value: str | float) -> Bytes:
            if isinstance(value, str):
                return parse_bytes(_binary(value) if self.node.is_loose else value)
            if value != int(value):
                raise ValueError(f"{value!r} is not a whole number of bytes")
            return parse_bytes(int(value))

        return self._amount(parse, "an amount such as 512Mi, 1.5Gi, 64M")

    def cpu(self) -> MilliCpu | None:
        """Read millicores from `250m`, `0.5` or `2`."""
        return self._amount(parse_cpu, "an amount such as 0.5, 2, 250m")

    def choice[T](self, values: Mapping[str, T]) -> T | None:
        """Read one of the keys of `values` and return its value."""
        allowed = ", ".join(values)
        value = self.node.value
        if not isinstance(value, str):
            self._mistyped(f"one of {allowed}")
            return None
        if value not in values:
            self.refuse(f"unknown value {shown(value)}{self.suggestion(value, values)}", allowed)
            return None
        return values[value]

    def items(self) -> list[Item]:
        """Return the elements of a list."""
        value = self.node.value
        if not isinstance(value, tuple):
            self._mistyped("a list")
            return []
        self.spend(steps=1 + len(value))
        return [Item(node, f"{self.key}[{n}]", self.findings) for n, node in enumerate(value)]

    def items_or_one(self) -> list[Item]:
        """Return the elements of a list, or a single value as a one-element list."""
        return self.items() if self.is_list else [self]

    def entries(self) -> list[tuple[str, Item]]:
        """Return the keys and values of a table in file order."""
        value = self.node.value
        if not isinstance(value, dict):
            self._mistyped("a table")
            return []
        self.spend(steps=1 + len(value))
        return [(key, Item(node, _joined(self.key, key), self.findings)) for key, node in value.items()]

    def strings(self) -> tuple[str, ...]:
        """Read a list of strings. Other elements are reported and skipped."""
        found = (item.text() for item in self.items())
        return tuple(text for text in found if text is not None)

    def strings_or_one(self) -> tuple[str, ...]:
        """Read a list of strings or a single string."""
        found = (item.text() for item in self.items_or_one())
        return tuple(text for text in found if text is not None)

    def string_map(self) -> dict[str, str]:
        """Read a table of strings. Strict files reject numbers and booleans."""
        found = {key: item.text() for key, item in self.entries()}
        return {key: text for key, text in found.items() if text is not None}


class Section:
    """A table with a fixed set of keys. Unknown keys are reported on construction.

    `refused` maps unsupported keys to an alternative, and `ignored` maps harmless keys to an explanation. `elsewhere`
    says where misplaced keys belong. A YAML null counts as absent.
    """

    def __init__(
        self,
        item: Item,
        known: Iterable[str],
        *,
        refused: Mapping[str, str] | None = None,
        ignored: Mapping[str, str] | None = None,
        elsewhere: Mapping[str, str] | None = None,
        allows_extensions: bool = False,
    ) -> None:
        self.item = item
        self.known = tuple(known)
        self._entries: dict[str, Item] = {}
        for key, entry in item.entries():
            if (name := KEY_ALIASES.get(key, key)) in self.known:
                if name in self._entries:
                    older = next(alias for alias, standard in KEY_ALIASES.items() if standard == name)
                    entry.refuse(f"{name} and {older} are the same setting; remove {older}", name)
                elif entry.node.value is not None:
                    self._entries[name] = entry
            elif allows_extensions and key.startswith("x-"):
                _check_extension(key, entry, is_top_level=not item.key)
            elif elsewhere is not None and key in elsewhere:
                entry.refuse(f"{shown(key)} does not belong here; {elsewhere[key]}")
            elif refused is not None and key in refused:
                hint = refused[key]
                entry.refuse(f"{shown(key)} is not supported" + (f"; {hint}" if hint else ""), ", ".join(self.known))
            elif ignored is not None and key in ignored:
                entry.ignore(ignored[key])
            else:
                entry.refuse(f"unknown key {shown(key)}{entry.suggestion(key, self.known)}", ", ".join(self.known))

    def get(self, key: str) -> Item | None:
        """Return the item under `key`, or None."""
        assert key in self.known, f"{key} is read but not declared"
        return self._entries.get(key)

    def has(self, *keys: str) -> bool:
        """Return whether any of `keys` is present."""
        return any(self.get(key) is not None for key in keys)

    def read[D, T](self, key: str, parse: Callable[[Item], T | None], default: D) -> T | D:
        """Parse the value under `key`, or return `default` if it is absent or invalid."""
        entry = self.get(key)
        found = None if entry is None else parse(entry)
        return default if found is None else found

    def exclusive(self, *keys: str) -> Item | None:
        """Return the item of whichever of `keys` is present. Record a problem if several are."""
        given = [entry for key in keys if (entry := self.get(key)) is not None]
        if len(given) > 1:
            given[1].refuse(f"only one of {', '.join(keys)} may be set", f"one of {', '.join(keys)}")
        return given[0] if given else None


def _check_extension(key: str, entry: Item, *, is_top_level: bool) -> None:
    if is_top_level:
        return  # checked in each file, before they are merged
    if is_own_extension(key):
        entry.refuse(f"{shown(key)} has no effect here; {placement_advice(key)}")
    elif is_misspelt_extension(key):
        entry.ignore(f"ignored; {placement_advice(key)}")


def suggestion(word: str, known: Iterable[str]) -> str:
    """Return `; did you mean 'x'?` if a known word is similar, else an empty string."""
    import difflib

    near = difflib.get_close_matches(word[:64].lower(), list(known), n=1, cutoff=0.6)
    return f"; did you mean {near[0]!r}?" if near else ""


def _joined(parent: str, key: str) -> str:
    name = key if _PLAIN_KEY.fullmatch(key) else shown(key)
    return f"{parent}.{name}" if parent else name


def _binary(text: str) -> str:
    """Convert a size with Docker's suffixes (powers of 1024) to whole bytes, rounding down as Docker does."""
    match = re.fullmatch(r"\s*([0-9]{1,20}(?:\.[0-9]*)?|\.[0-9]+) ?([kmgt])(?:i?b)?\s*", text, re.IGNORECASE | re.ASCII)
    return text if match is None else str(int(float(match[1]) * 1024 ** " kmgt".index(match[2].lower())))
