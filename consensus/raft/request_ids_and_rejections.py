"""Request IDs and rejection reasons."""

import enum
from typing import NewType

ProposalId = NewType("ProposalId", int)
"""Matches a response to its proposal. Chosen by the proposer and unique within its process."""

ReadId = NewType("ReadId", int)
"""Matches a response to its read."""


class RejectReason(enum.Enum):
    """The reason a proposal or read was rejected."""

    NOT_LEADER = "not_leader"
    SAVE_FAILED = "save_failed"
    TOO_LARGE = "too_large"
    BUSY = "busy"
    """Too many requests are pending; a retry may succeed."""
    REFUSED = "refused"
    """The membership change is invalid for the current group; see the detail."""
