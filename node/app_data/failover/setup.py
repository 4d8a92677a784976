"""Assemble the components that run this node's pool, with its history and its replication."""

from collections.abc import Awaitable, Callable
from pathlib import Path

from node.app_data.backups.restore_locks import RestoreLocks
from node.app_data.history.rpc import FindSnapshot, history_rpc
from node.app_data.pool.context import PoolContext
from node.app_data.pool.file_system import PoolLocation
from node.app_data.pool_members.driver import PoolDriver
from node.app_data.pool_members.start_guard import StartGuard
from node.app_data.replication.confirmation import Confirmations
from node.app_data.replication.permits.exact_check import ExactCheck
from node.app_data.replication.permits.grants import Grants
from node.app_data.replication.waits.collector import WaitCollector
from node.app_data.space_usage import largest_volumes, volume_sizes
from node.app_data.volumes.transfer.context import TransferContext
from node.app_data.volumes.transfer.ownership_check import OwnershipCheck
from node.cluster.setup import ClusterServices
from node.core.tasks.wakeup import Wakeup
from node.feature import Feature, NodeContext
from node.mesh.stream_purpose import Purpose
from orca.errors import NotAvailableError
from orca.model.events import VolumeSize
from orca.model.failover.reports import SnapshotId
from orca.model.failover.settings import WriteHold
from orca.model.ids import ProjectName


class Failover:
    """The pool's services for the rest of the node.

    `guard_changed` is called after a change to `guard`. The ingress calls `confirm` before it releases a response.
    """

    def __init__(
        self,
        node: NodeContext,
        cluster: ClusterServices,
        transfers: TransferContext,
        *,
        restores: RestoreLocks,
        ownership: OwnershipCheck,
        guard: StartGuard,
        guard_changed: Callable[[], None],
    ) -> None:
        settings = node.config.failover
        changed = Wakeup()
        cluster.changes.on_state.subscribe(changed.notify)
        cluster.removal.evicted.subscribe(changed.notify)

        shared = PoolContext(
            transfers=transfers,
            restores=restores,
            ownership=ownership,
            changed=changed,
            is_removed=lambda: cluster.removal.record is not None,
            # A link can pass the leader's heartbeats, and still drop the entry with the takeover.
            quorum_silence_s=lambda: max(cluster.feed.age_s(), cluster.links.cut_off_s()),
        )
        self.location = PoolLocation(
            node.data_path / "pool", settings.pool, settings.file_bytes_max, settings.free_bytes_min
        )
        self.driver = PoolDriver(
            shared,
            self.location,
            guard,
            guard_changed=guard_changed,
            report=lambda pool: cluster.local_node.update(pool=pool),
        )

        self.grants = Grants(lambda: transfers.state, self.driver, ExactCheck().has_changed)
        cluster.changes.before_announcing.subscribe(self.grants.revoke_all)
        self.driver.lease_changed.subscribe(self.grants.review)
        self._confirmations = Confirmations(
            cluster.mesh, lambda: transfers.state, self.driver.confirm, self.confirms_at_once
        )
        cluster.changes.on_state.subscribe(self._confirmations.on_state)
        self.waits = WaitCollector(cluster.mesh, self._confirmations.waits, cluster.other_nodes)

        self._shared = shared
        self._replica = cluster.replica
        self.history = history_rpc(cluster.mesh, self.driver.query_history)
        self.confirm: Callable[[WriteHold], Awaitable[None]] = self._confirmations.confirm

    def confirms_at_once(self, hold: WriteHold) -> bool:
        """Return whether this node owns the project, and can release output under `hold` without a round."""
        return self.driver.lets_pass(hold) or self.grants.confirms(hold)

    async def fence(self) -> None:
        """Bring the state up to date, and keep replicas from starting under an earlier one after a restart."""
        await self._replica.read_barrier()
        await self._shared.ownership.record_copy()

    async def present_snapshot(self, group: str) -> Path:
        """Return the directory of a snapshot with the present data of a group that this node owns."""
        reply = await self.driver.query_history(FindSnapshot(group=group))
        if reply.found is None:
            raise NotAvailableError("no snapshot could be taken; see `orca status`")
        return self.snapshot_path(group, reply.found.snapshot)

    def snapshot_path(self, group: str, snapshot: SnapshotId) -> Path:
        """Return the directory of a snapshot of a group that this node is a member of."""
        store = self._shared.stores.get(group)
        if store is None:
            raise NotAvailableError("this node no longer has the project's snapshots; see `orca status`")
        return store.path_of(snapshot)

    def live_data(self, project: ProjectName) -> Path:
        """Return the directory with the volumes of a project that this node owns."""
        group = self._replica.state.failover.get(project)
        store = None if group is None else self._shared.stores.get(group.id)
        if store is None:
            raise NotAvailableError(f"the data of {project} is not in the pool")
        return store.live

    async def largest_volumes(self, only_pooled: bool) -> tuple[str, VolumeSize | None]:
        """Describe the volumes that take the most space on this node, or only in its pool."""
        return await largest_volumes(self._shared, only_pooled=only_pooled)

    async def volume_sizes(self, within_s: float) -> dict[str, int | None]:
        """Return the sizes of this node's volumes and standby copies, as far as they can be measured in time."""
        return await volume_sizes(self._shared, within_s)

    def feature(self) -> Feature:
        """Return the mesh handlers and the tasks."""
        return Feature(
            mesh_handlers={
                Purpose.SNAPSHOT: self.driver.serve,
                Purpose.CONFIRMATION: self._confirmations.serve,
                Purpose.HISTORY: self.history.serve,
                Purpose.WAITS: self.waits.serve,
            },
            tasks={"failover pool": self.driver.run, "waits of output": self.waits.run},
        )
