"""What a path means to the most lenient server: pure.

A copy gets its path byte for byte, because signatures and `%2F` depend on that. But servers decode, merge slashes and
resolve dots, so to many of them `/open/../admin`, `//admin` and `/%61dmin` are all `/admin`. Routing by the bytes would
take such requests past the password of `/admin`. So the route is found by the lenient reading, and a request is served
only when its bytes name the same route.
"""

import re
from typing import Final
from urllib.parse import unquote

_has_other_readings: Final = re.compile(r"[%;]|/[./]").search


def segments_of(path: str) -> list[str]:
    """The segments of `path`: decoded, without `;parameters`, and without `.` or empty ones in between."""
    if not _has_other_readings(path):
        return path.split("/")[1:]
    decoded = unquote(path, encoding="latin-1").replace("\\", "/")
    names = (segment.partition(";")[0] for segment in decoded.split("/"))
    return [name for name in names if name not in ("", ".")]


def stays_below(path: str, prefix: str) -> bool:
    """Whether every server reads `path` as below `prefix`, to which its `segments_of` have led."""
    if not _has_other_readings(path):
        return path.startswith(prefix)
    return f"{path}/".startswith((f"{prefix}/", f"{prefix};")) and ".." not in segments_of(path)
