"""Deploy tickets, which order overlapping deploys by their start."""

from typing import Final

import msgspec

TICKET_HEADER: Final = "orca-deploy-ticket"
"""Names the deploy that a build belongs to."""
TICKET_VARIABLE: Final = "ORCA_DEPLOY_TICKET"
"""Passes the ticket of a push or webhook to the git hook."""


class TicketReply(msgspec.Struct, frozen=True, kw_only=True):
    """A position in the cluster's log."""

    ticket: int
