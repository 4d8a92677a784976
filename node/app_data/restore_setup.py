"""Assemble the components that find the earlier data of projects, and restore it from the repository."""

import math
from typing import Final

import trio

from node.api.routing import routes_of
from node.app_data.backup_setup import Backups
from node.app_data.earlier_files.backups import BackupFiles
from node.app_data.earlier_files.snapshots import SnapshotFiles
from node.app_data.endpoints.earlier_files import EarlierFileEndpoints
from node.app_data.failover.setup import Failover
from node.app_data.restores.events import RestoreEvents
from node.app_data.restores.repository_driver import RepositoryDriver
from node.app_data.restores.sources import SourceFinder
from node.cluster.setup import ClusterServices
from node.core.tasks.wakeup import Wakeup
from node.feature import Feature, NodeContext

_CHECK_S: Final = 5.0


class Restores:
    """The owner of a pool does its part of a restore by itself."""

    def __init__(self, node: NodeContext, cluster: ClusterServices, backups: Backups, failover: Failover) -> None:
        self._node, self._replica, self._changed = node, cluster.replica, Wakeup()
        cluster.changes.on_state.subscribe(self._changed.notify)
        backups.fence, backups.snapshots.pool = failover.fence, failover.driver.backup_snapshots
        self.sources = SourceFinder(
            state=lambda: cluster.replica.state, clock=node.clock, history=failover.history, repository=backups.sources
        )
        self._driver = RepositoryDriver(
            runner=backups.runner,
            sources=backups.sources,
            observed=node.observed,
            is_executor=lambda: backups.operations.executor() is None,
            confirm=failover.confirm,
            changed=self._changed,
        )
        self._earlier_files = EarlierFileEndpoints(
            node=node.identity.node,
            state=lambda: cluster.replica.state,
            snapshots=SnapshotFiles(failover.driver.query_history, failover.snapshot_path),
            backups=BackupFiles(backups.runner.shared_session),
            repository_reader=backups.sources.reader,
        )

    def feature(self) -> Feature:
        """Return the routes and the tasks."""
        return Feature(
            routes=routes_of(self._earlier_files),
            tasks={"project restores": self._driver.run, "restore events": self._record_events},
        )

    async def _record_events(self) -> None:
        events, replica = RestoreEvents(self._node.events.retained), self._replica
        while True:
            heard = self._changed.count
            for draft in events.step(replica.state, trio.current_time(), is_leader=replica.is_leader):
                self._node.record.add(draft)
            is_running = any(not restore.phase.has_ended for restore in replica.state.restores.values())
            await self._changed.wait(heard, _CHECK_S if is_running else math.inf)
