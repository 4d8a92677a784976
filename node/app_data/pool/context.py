"""The dependencies that the members of a node share."""

from collections.abc import Callable
from dataclasses import dataclass, field

from node.app_data.backups.restore_locks import RestoreLocks
from node.app_data.pool.member_store import MemberStore
from node.app_data.volumes.transfer.context import TransferContext
from node.app_data.volumes.transfer.ownership_check import OwnershipCheck
from node.core.tasks.wakeup import Wakeup


@dataclass(frozen=True, kw_only=True)
class PoolContext:
    """The node's services, and the stores that are open in its pool."""

    transfers: TransferContext
    restores: RestoreLocks
    ownership: OwnershipCheck
    changed: Wakeup
    """Notified when the state, or the version that a member has stored, has changed."""
    stores: dict[str, MemberStore] = field(default_factory=dict)
    """The stores by the ID of their group."""
    is_removed: Callable[[], bool]
    quorum_silence_s: Callable[[], float]
