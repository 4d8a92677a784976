"""Parse TOML into a document with line numbers."""

import math
import re
import tomllib
from typing import Any, Final

from orca.specs.error_collector import Findings, shown
from orca.specs.parse_tree import DEPTH_MAX, Node
from orca.specs.toml_lines import NestedTooDeepError, Path, TomlPlaces, find_places

_PLACE: Final = re.compile(r"\s*\(at (?:line (\d+), column (\d+)|end of document)\)\s*$")
_INTEGER_BITS_MAX: Final = 1_000
"""Python can neither print nor convert a much larger number, which no setting accepts."""
_DUPLICATE_WORDS: Final = ("overwrite", "twice", "duplicate")


def parse_toml(text: str, findings: Findings) -> Node | None:
    """Parse `text`, or record the syntax error and return None."""
    findings.spend(1, steps=len(text) // 16)
    try:
        places = find_places(text, lambda line: findings.spend(line, values=1, steps=2))
    except NestedTooDeepError as problem:
        findings.refuse(problem.line, "", str(problem), f"at most {DEPTH_MAX} levels")
        return None
    try:
        values = tomllib.loads(text)
    except RecursionError:
        findings.refuse(1, "", "tables or lists are nested too deeply", f"at most {DEPTH_MAX} levels")
        return None
    except ValueError as problem:
        _report_syntax_error(text, str(problem), places, findings)
        return None
    return _to_node(values, (), 1, places.lines)


def _report_syntax_error(text: str, message: str, places: TomlPlaces, findings: Findings) -> None:
    if places.duplicates and any(word in message.lower() for word in _DUPLICATE_WORDS):
        for twice in places.duplicates:
            name = shown(str(twice.path[-1]))
            findings.refuse(
                twice.line,
                dotted(twice.path),
                f"duplicate key {name}, first defined on line {twice.first_line}",
                "each key once per table",
            )
        return
    place = _PLACE.search(message)
    end = text.count("\n") + (0 if text.endswith("\n") else 1)
    line = int(place[1]) if place is not None and place[1] else max(1, end)
    column = f" (column {place[2]})" if place is not None and place[2] else ""
    what = _PLACE.sub("", message) or "syntax error"
    findings.refuse(line, "", f"invalid TOML: {what}{column}", "TOML 1.0")


def _to_node(value: Any, path: Path, line: int, lines: dict[Path, int]) -> Node:
    line = lines.get(path, line)
    if isinstance(value, dict):
        return Node({str(key): _to_node(child, (*path, key), line, lines) for key, child in value.items()}, line)
    if isinstance(value, list):
        return Node(tuple(_to_node(child, (*path, n), line, lines) for n, child in enumerate(value)), line)
    if isinstance(value, int) and value.bit_length() > _INTEGER_BITS_MAX:
        value = math.inf
    return Node(value, line)


def dotted(path: Path) -> str:
    """Format `path` as `service[0].resources.memory`."""
    text = ""
    for part in path:
        text += f"[{part}]" if isinstance(part, int) else f".{part}" if text else part
    return text
