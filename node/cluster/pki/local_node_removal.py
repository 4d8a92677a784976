"""Track this node's removal from the cluster: store it, report it and reject further commands.

Peers report the removal when they close its connections and whenever it reconnects. A node that reaches no peer knows
of no removal, and keeps its replicas. `node.workloads.decommission` acts on a removal that is final.
"""

from collections.abc import Callable
from typing import Final

import structlog

from consensus.state.cluster import ClusterState
from node.cluster.pki.local_key_store import KeyStore, RemovalRecord
from node.core.tasks.callback_hooks import Hook
from orca.errors import RemovedError
from orca.model.access.roles_and_ca_states import NodeRole
from orca.model.ids import NodeId

_log = structlog.get_logger("orca.trust")
REJOIN_HINT: Final = (
    "`orca status` on this host shows where its data is; to rejoin as a new node, stop this one, move its data "
    "directory away, and join with a token from `orca token create`"
)


class Removal:
    """`tell` is called with a description of the removal whenever that changes.

    `record` is set once the removal is final, which is when a member has reported it. A worker is not trusted to stop
    another node's replicas, so its report only makes this node reject commands until it restarts.
    """

    def __init__(self, store: KeyStore, state: Callable[[], ClusterState], tell: Callable[[str], None]) -> None:
        self.record = store.removal()
        self.reason = "" if self.record is None else self.record.reason
        self.eviction = self.reason
        """Why no replica may run here any more; empty while they may."""
        self.evicted = Hook[[]]()
        self._store = store
        self._state = state
        self._notify = tell
        self._told = ""

    def mark_removed(self, peer: NodeId, error: RemovedError) -> None:
        """Note the removal, as reported by an authenticated peer."""
        if not self.reason:
            self.reason = error.message
            _log.error("this node was removed from the cluster", reason=error.message, way_out=REJOIN_HINT)
            self._tell(error.message)
        reporter = self._state().nodes.get(peer)
        if self.record is None and (reporter is None or reporter.role is NodeRole.MEMBER):
            self.record = RemovalRecord(reason=error.message)
            self.evict(error.message)

    def evict(self, why: str) -> None:
        """Have every replica on this node stopped."""
        self.eviction = why
        self.evicted()

    async def save(self, record: RemovalRecord) -> None:
        """Report `record`, and store it so that it holds after a restart. Raises StoreFullError."""
        self.record = record
        self._tell("; ".join((record.reason, *record.notes)))
        await self._store.save_removal(record)

    def check(self) -> None:
        """Raise RemovedError if this node was removed."""
        if self.reason:
            raise RemovedError(f"this node no longer accepts commands: {self.reason}", hint=REJOIN_HINT)

    def _tell(self, description: str) -> None:
        if description != self._told:
            self._told = description
            self._notify(description)
