"""Handle this node's removal from the cluster: report it and reject further commands.

Peers report the removal when they close its connections and whenever it reconnects. Its replicas keep running, since
they may still be needed. The flag is not persisted: after a restart, the first peer reports it again.
"""

from collections.abc import Callable
from typing import Final

import structlog

from orca.errors import RemovedError

_log = structlog.get_logger("orca.trust")
REJOIN_HINT: Final = (
    "replicas on this node keep running until you stop them; to rejoin as a new node, stop this one, move its data "
    "directory away, and join with a token from `orca token create`"
)


class Removal:
    """Tracks whether this node was removed. `tell` is called once, with the reason."""

    def __init__(self, tell: Callable[[str], None]) -> None:
        self.reason = ""
        self._notify = tell

    def mark_removed(self, error: RemovedError) -> None:
        """Record the removal, as reported by an authenticated peer."""
        if not self.reason:
            self.reason = error.message
            _log.error("this node was removed from the cluster", reason=error.message, way_out=REJOIN_HINT)
            self._notify(error.message)

    def check(self) -> None:
        """Raise RemovedError if this node was removed."""
        if self.reason:
            raise RemovedError(f"this node no longer accepts commands: {self.reason}", hint=REJOIN_HINT)
