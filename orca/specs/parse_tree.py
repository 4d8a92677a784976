"""Common tree for parsed TOML and YAML, with a line number on every value."""

import datetime
from typing import Final

import msgspec

type Scalar = str | int | float | bool | datetime.date | datetime.time | None

DEPTH_MAX: Final = 32
"""Maximum nesting of tables and lists. Valid files need about 8 levels."""


class Node(msgspec.Struct, frozen=True):
    """One value in a file.

    `line` is the line of its key, or where a list element starts. A loose (YAML) node keeps scalars as text, and the
    reader decides whether `8080` is a number or a string. A strict (TOML) node is typed by the file.
    `is_plain` marks an unquoted YAML scalar without variables. `file` is empty in the first file of a project.
    An untyped node is in an `x-orca` block: text like a loose one, but with the units and syntax of service files.
    """

    value: Scalar | tuple[Node, ...] | dict[str, Node]
    line: int
    is_loose: bool = False
    is_plain: bool = False
    tag: str = ""
    file: str = ""
    is_untyped: bool = False
    has_anchor: bool = False


def as_table(node: Node) -> dict[str, Node]:
    """Return the entries of a table, or none for any other value."""
    return node.value if isinstance(node.value, dict) else {}


def as_list(node: Node) -> tuple[Node, ...]:
    """Return the elements of a list, or any other value as the only element."""
    return node.value if isinstance(node.value, tuple) else (node,)


def text_at(node: Node, key: str) -> str:
    """Return the string under `key` in a table, or an empty string."""
    entry = as_table(node).get(key)
    return entry.value if entry is not None and isinstance(entry.value, str) else ""


def size_of(node: Node) -> tuple[int, int]:
    """Return the number of values and of characters in `node`, counting shared ones each time."""
    pending, characters = [node], 0
    for one in pending:
        if isinstance(value := one.value, str):
            characters += len(value)
        elif isinstance(value, dict):
            characters += sum(map(len, value))
            pending += value.values()
        elif isinstance(value, tuple):
            pending += value
    return len(pending), characters


def kind_of(value: object) -> str:
    """Return the user-facing name of the type of `value`."""
    names: tuple[tuple[type | tuple[type, ...], str], ...] = (
        (type(None), "nothing"),
        (bool, "true or false"),
        (int, "a number"),
        (float, "a number"),
        (str, "a string"),
        (dict, "a table"),
        (tuple, "a list"),
        ((datetime.date, datetime.time), "a date or time"),
    )
    return next(name for kind, name in names if isinstance(value, kind))
