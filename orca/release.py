"""Declare and compare releases."""

import re
from typing import Final, TypeAlias

from orca.version import VERSION

Release: TypeAlias = tuple[int, int]
USER_AGENT: Final = ("user-agent", f"orca/{VERSION}")
"""The header with which a client declares its version."""


def release_of(version: str) -> Release | None:
    """Return the major and minor number of a version such as `0.2.0`, or None for other text."""
    found = re.match(r"(\d{1,6})\.(\d{1,6})\.\d", version)
    return None if found is None else (int(found[1]), int(found[2]))
