"""Request IDs and rejection reasons."""

import enum
from typing import NamedTuple, NewType

from orca.model.ids import NodeId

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


class Rejection(NamedTuple):
    """A rejection: its reason code, a readable detail, and where to retry."""

    reason: RejectReason
    detail: str = ""
    leader: NodeId | None = None


def too_large(payload_bytes: int, bytes_max: int) -> Rejection:
    """Return the rejection of a payload that exceeds the limit per entry."""
    return Rejection(RejectReason.TOO_LARGE, f"{payload_bytes} bytes exceeds the limit of {bytes_max} per entry")
