"""Refuse the nodes whose release is too old to be in one cluster with this one."""

from typing import Final

from orca.errors import ConflictError
from orca.release import OLDEST_SUPPORTED
from orca.version import VERSION

SUPPORTED_PROTOCOL_VERSION: Final = 2
"""The mesh protocol of `OLDEST_SUPPORTED`. An older peer still gets through the HELLO, so that it can be told why."""


def too_old_error(who: str) -> ConflictError:
    """Return the refusal of a node whose release is too old. The step is in the message, as a peer gets no hint."""
    return ConflictError(
        f"{who} runs a release before {OLDEST_SUPPORTED}, which cannot be in one cluster with {VERSION}; upgrade every "
        f"node to {OLDEST_SUPPORTED} first, or stop all daemons and then start {VERSION} on each"
    )
