"""Backup operations of the API: list backups, set the recovery key, create a backup."""

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AbstractAsyncContextManager
from functools import partial

from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from consensus.state.commands import ChangeSettings
from node.app_data.backups.archive_contents import PreparedBackup, write
from node.app_data.backups.job_catalog import all_jobs, file_jobs, left_out
from node.app_data.backups.repository.views import repository_view
from node.app_data.backups.schedule import overdue_s
from node.app_data.backups.thread_streams import stream_from_thread
from node.core.state.freshness import StateReader
from node.core.state.proposer import Proposer
from orca.errors import ConflictError
from orca.model.access.roles_and_ca_states import Author
from orca.model.backups.views import BackupsReply, BackupView, RecoveryKeyRequest, SavedVolumeView
from orca.model.ids import NodeId
from orca.model.units import Bytes


class BackupManager:
    """Cluster backup service. `prepare` collects the inputs of a backup (`Collector.prepare`)."""

    def __init__(
        self, proposer: Proposer, reader: StateReader, prepare: Callable[[], Awaitable[PreparedBackup]]
    ) -> None:
        self._proposer = proposer
        self._reader = reader
        self._prepare = prepare

    def list(self) -> BackupsReply:
        """Return the recovery key's recipient and the status of every destination."""
        state, now_ms = self._proposer.state, self._proposer.clock.wall()
        known = state.known_backups
        return BackupsReply(
            observation=self._reader.observation(),
            recipient=state.settings.backup_recipient,
            every_s=None if known.every_ms is None else known.every_ms // 1000,
            overdue_s=max((overdue_s(job, now_ms) for job in all_jobs(state) if job.item is None), default=0),
            volumes=_volume_views(state, now_ms),
            failure=known.failure,
            repository=repository_view(state),
            left_out=left_out(state),
            backups=tuple(
                BackupView(
                    made_at_ms=made.at_ms,
                    node=_name_of(state, made.node),
                    place=made.place,
                    size_bytes=Bytes(made.size_bytes),
                )
                for made in reversed(known.made)
            ),
        )

    def metrics(self) -> dict[str, float]:
        """Return the metrics that the alert about backups watches. Nothing is overdue without a schedule."""
        state, now_ms, found = self._proposer.state, self._proposer.clock.wall(), dict[str, float]()
        if delays_s := [overdue_s(job, now_ms) for job in all_jobs(state) if job.every_ms]:
            found["backup_overdue_s"] = max(delays_s)
        if (repository := state.known_backups.repository) is not None:
            found["backup_verify_failures"] = sum(bool(result.failure) for result in repository.status.verifications)
        return found

    async def use_key(self, request: RecoveryKeyRequest, *, by: Author) -> BackupsReply:
        """Encrypt future backups to a new recovery key. Raises InvalidRequestError for an invalid recipient."""
        from orca.backups.recovery_key import check_recipient

        check_recipient(request.recipient)
        state = self._proposer.state
        if state.known_backups.repository is not None and request.recipient != state.settings.backup_recipient:
            raise ConflictError(
                "the new key would not open the backup repository",
                hint="use `orca backup key` of the cluster's release",
            )
        command = ChangeSettings(
            **self._proposer.stamp(by, request.request_id or None),
            backup_recipient=request.recipient,
        )
        await self._proposer.commit(command)
        return self.list()

    async def create(self) -> AbstractAsyncContextManager[AsyncIterator[bytes]]:
        """Create a backup as a stream of chunks. Raises the errors of `Collector.prepare`."""
        return stream_from_thread(partial(write, await self._prepare()))


def _volume_views(state: ClusterState, now_ms: int) -> tuple[SavedVolumeView, ...]:
    """Return the volumes that get files, and the last file of each one whose service is stopped or removed."""
    views = [
        replace(_last_file(state, job.item.key), overdue_s=overdue_s(job, now_ms), failure=job.failure)
        for job in file_jobs(state)
        if job.item is not None
    ]
    current = {view.volume for view in views if view.place}
    files = [_last_file(state, key) for key in state.known_backups.volumes]
    files.sort(key=lambda view: view.made_at_ms or 0)
    former = {view.volume: view for view in files if view.place and view.volume not in current}
    return tuple(sorted((*views, *former.values()), key=lambda view: view.volume))


def _last_file(state: ClusterState, key: str) -> SavedVolumeView:
    volume, _, node = key.rpartition("@")
    view = SavedVolumeView(volume=volume, node=_name_of(state, NodeId(node)))
    saved = state.known_backups.volumes.get(key)
    if saved is None or saved.made is None:
        return view
    return replace(view, made_at_ms=saved.made.at_ms, place=saved.made.place, size_bytes=Bytes(saved.made.size_bytes))


def _name_of(state: ClusterState, node: NodeId) -> str:
    known = state.nodes.get(node) or state.revoked.get(node)
    return str(node) if known is None else known.name
