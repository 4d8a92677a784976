"""Resolve an alert by its ID or subject. No I/O."""

from typing import TYPE_CHECKING

from orca import compat
from orca.errors import NotFoundError
from orca.model.alert import AlertsReply, AlertView


def resolve_alerts(reply: AlertsReply, name: str) -> tuple[AlertView, ...]:
    """Return the alerts that match `name`. Raises NotFoundError listing the known alerts."""
    found = tuple(one for one in reply.alerts if name in (one.id, one.subject, one.service))
    if not found:
        known = ", ".join(one.id for one in reply.alerts[:20]) or "none"
        raise NotFoundError(f"no such alert {name[:80]!r}; known alerts: {known}")
    return found


if not TYPE_CHECKING:
    __getattr__ = compat.renamed(__name__)
