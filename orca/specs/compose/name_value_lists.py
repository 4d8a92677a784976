"""Read Compose values that are written as a table or as a list of `name=value`."""

import re
from collections.abc import Mapping
from decimal import Decimal
from typing import Final

from orca.specs.typed_cursor import Item

_INTEGER: Final = re.compile(r"([-+]?)(0[xX][0-9a-fA-F]+|0[bB][01]+|0[oO]?[0-7]+|[1-9][0-9]*|0)")
_FLOAT: Final = re.compile(r"[-+]?(\.[0-9]+|[0-9]+(\.[0-9]*)?)([eE][-+]?[0-9]+)?")
_TIMESTAMP: Final = re.compile(r"\d{4}-\d\d?-\d\d?([Tt ]\d\d?:\d\d?:\d\d?(\.\d+)?(Z|[-+]\d\d:\d\d)?)?")
_WORDS: Final = {"True": "true", "TRUE": "true", "False": "false", "FALSE": "false"}


def read_pairs(item: Item, environment: Mapping[str, str]) -> dict[str, str]:
    """Read a table or a list of `NAME=value`. A bare name takes its value from the environment, if set."""
    given: dict[str, str | None] = {}
    if item.is_table:
        given = {name: None if entry.node.value is None else _value(entry) for name, entry in item.entries()}
    else:
        for entry in item.items():
            if text := entry.text():  # an unset variable leaves an empty entry
                name, mark, value = text.partition("=")
                given[name] = value if mark else None
    item.spend(characters=sum(len(environment.get(name, "")) for name, value in given.items() if value is None))
    filled = ((name, environment.get(name) if value is None else value) for name, value in given.items())
    return {name: value for name, value in filled if value is not None}


def read_labels(item: Item) -> dict[str, str]:
    """Read a table or a list of `name=value`. A bare name gets an empty value."""
    if item.is_table:
        return {name: "" if entry.node.value is None else _value(entry) or "" for name, entry in item.entries()}
    return {name: value for name, _, value in (text.partition("=") for text in item.strings() if text)}


def _value(item: Item) -> str | None:
    """Read a scalar as Compose passes it on. An unquoted number or boolean loses its spelling: `1.10` is `1.1`."""
    text = item.text()
    if text is None or not item.node.is_plain:
        return text
    if _TIMESTAMP.fullmatch(text):
        item.ignore("this unquoted date keeps its spelling, whereas Compose rewrites it; quote it")
    value = _WORDS.get(text) or _number(text) or text
    if value != text:
        item.ignore("as in Compose, this unquoted number or boolean is rewritten; quote it to keep its spelling")
    return value


def _number(text: str) -> str | None:
    digits = text if text.startswith(("_", ".")) else text.replace("_", "")
    if len(digits) > 400:
        return None
    if digits != "-0" and (found := _INTEGER.fullmatch(digits)):
        number = int(found[1] + found[2], 8 if re.fullmatch("0[0-7]+", found[2]) else 0)
        if -(2**63) <= number < 2**64:
            return str(number)
    if not _FLOAT.fullmatch(digits) or abs(float(digits)) == float("inf"):
        return None
    shortest = Decimal(repr(float(digits))).normalize()
    if -4 <= shortest.adjusted() < 6:
        return f"{shortest:f}"
    mantissa, _, exponent = f"{shortest:e}".partition("e")
    return f"{mantissa}e{int(exponent):+03d}"
