"""Normalize paths for routing as the most lenient server would. No I/O.

Replicas receive the path unchanged, because signatures and `%2F` depend on that. But many servers decode, merge slashes
and resolve dots, so `/open/../admin`, `//admin` and `/%61dmin` all mean `/admin`, and routing on raw bytes would bypass
that route's authentication. The route is therefore found from the lenient reading, and the request is served only if
the raw path matches the same route.
"""

import re
from typing import Final
from urllib.parse import unquote

_has_other_readings: Final = re.compile(r"[%;]|/[./]").search


def segments_of(path: str) -> list[str]:
    """Return the decoded segments of `path`, without `;parameters` and without `.` or empty inner segments."""
    if not _has_other_readings(path):
        return path.split("/")[1:]
    decoded = unquote(path, encoding="latin-1").replace("\\", "/")
    names = (segment.partition(";")[0] for segment in decoded.split("/"))
    return [name for name in names if name not in ("", ".")]


def stays_below(path: str, prefix: str) -> bool:
    """Return whether every server reads `path` as being under `prefix`, which `segments_of` matched in some case."""
    if not _has_other_readings(path):
        return path.startswith(prefix) or path.lower().startswith(prefix.lower())
    prefix = prefix.lower()
    return f"{path.lower()}/".startswith((f"{prefix}/", f"{prefix};")) and ".." not in segments_of(path)
