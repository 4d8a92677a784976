"""The limits and texts of the files that a container writes outside its volumes."""

from typing import Final

MOVED_BYTES_MAX: Final = 2**30
"""The successor waits while they are sent, so more than this stays on its node."""
SET_ASIDE_DIRECTORY: Final = "set-aside-files"
"""In a node's data directory."""
IMMOVABLE: Final = (
    "cannot move to another node: they exceed 1 GiB or 200,000 files, or its Docker does not keep them in an overlay"
)
