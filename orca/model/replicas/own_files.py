"""The limits and texts of the files that a container writes outside its volumes."""

from collections.abc import Sequence
from typing import Final

MOVED_BYTES_MAX: Final = 2**30
"""The successor waits while they are sent, so more than this stays on its node."""
SET_ASIDE_DIRECTORY: Final = "set-aside-files"
"""In a node's data directory."""
SET_ASIDE_DAYS: Final = 30
"""For the files of a stateless replica. All others stay until the user deletes them."""
NAMED_FILES_MAX: Final = 5
IMMOVABLE: Final = (
    "cannot move to another node: they exceed 1 GiB or 200,000 files, or its Docker does not keep them in an overlay"
)


def describe_stray_files(name: str, paths: Sequence[str]) -> str:
    """Say that the service `name` has these files outside its volumes."""
    more = " and more" if len(paths) > NAMED_FILES_MAX else ""
    return f"{name} has files outside its volumes ({', '.join(sorted(paths[:NAMED_FILES_MAX]))}{more})"
