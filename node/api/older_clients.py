"""What `node.monitoring.endpoints.events` still imports. Every supported client accepts every kind of event."""

import enum

from orca.http import Request
from orca.release import Release


def older_release(_request: Request) -> Release | None:
    """Return None: no supported client needs another form of a response."""
    return None


def can_decode(_release: Release | None, _member: enum.Enum) -> bool:
    """Return True."""
    return True
