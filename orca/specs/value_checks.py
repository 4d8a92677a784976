"""Validators for the values of options. Each takes the field's path and its value, and yields faults."""

import ipaddress
import re
from collections.abc import Callable, Iterator, Mapping
from typing import Any, Final

from orca.specs.error_collector import Fault, invalid, too_long, too_many

ENTRIES_MAX: Final = 1_000
TEXT_CHARACTERS_MAX: Final = 128 * 1024
"""Linux limits each argument and environment entry to 128 KiB (MAX_ARG_STRLEN)."""
HOST_NAME: Final = r"[A-Za-z0-9][A-Za-z0-9_.-]{0,252}"
WORD: Final = r"[A-Za-z0-9][A-Za-z0-9_.-]{0,127}"
WORD_CHARACTERS_MAX: Final = 128
SERVICE_MODE: Final = r"service:[a-z0-9](?:[a-z0-9-]{0,61}[a-z0-9])?"

type Check = Callable[[str, Any], Iterator[Fault]]


def texts(path: str, value: str | tuple[str, ...] | Mapping[str, str]) -> Iterator[Fault]:
    """Check that a string, or the strings of a list or table, can be passed to a process."""
    every = (value,) if isinstance(value, str) else (*value, *(value.values() if isinstance(value, Mapping) else ()))
    if any("\0" in text for text in every):
        yield Fault(path, "strings cannot contain NUL characters", "text without NUL")
    if len(longest := max(every, key=len, default="")) > TEXT_CHARACTERS_MAX:
        yield too_long(path, "value", longest, TEXT_CHARACTERS_MAX)
    if not isinstance(value, str) and len(value) > ENTRIES_MAX:
        yield too_many(path, "values", len(value), ENTRIES_MAX)


def between(low: float, high: float, unit: str = "") -> Check:
    """Return a check that a number is in a range."""

    def check(path: str, value: float) -> Iterator[Fault]:
        if not low <= value <= high:  # NaN fails too
            yield Fault(path, f"{value:g} is out of range", f"{low:g} to {high:g}{unit}")

    return check


def matching(
    pattern: str | Callable[[str], object], what: str, allowed: str, characters_max: int = TEXT_CHARACTERS_MAX
) -> Check:
    """Return a check of a string, each string of a list or each key of a table, by a regex or a predicate.

    `characters_max` is the length beyond which `pattern` matches nothing.
    """

    def check(path: str, value: str | tuple[str, ...] | Mapping[str, str]) -> Iterator[Fault]:
        if too_much := list(texts(path, value)):
            yield from too_much
            return
        for index, text in enumerate((value,) if isinstance(value, str) else value):
            if not (re.fullmatch(pattern, text) if isinstance(pattern, str) else pattern(text)):
                place = f"{path}[{index}]" if isinstance(value, tuple) else path
                yield invalid(place, what, text, allowed, characters_max)

    return check


def is_address(text: str) -> bool:
    """Return whether `text` is an IP address, optionally in brackets."""
    try:
        ipaddress.ip_address(text.removeprefix("[").removesuffix("]"))
    except ValueError:
        return False
    return True


addresses: Final = matching(is_address, "address", "an IP address")
mac_address: Final = matching(r"[0-9A-Fa-f]{2}([:-][0-9A-Fa-f]{2}){5}", "MAC address", "such as 02:42:ac:11:00:02")
words: Final = matching(WORD, "name", "letters, digits, '_', '.', '-'", WORD_CHARACTERS_MAX)
