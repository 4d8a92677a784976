"""Backup operations of the API: list backups, set the recovery key, create a backup."""

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AbstractAsyncContextManager
from functools import partial

import msgspec

from consensus.state.cluster import ClusterState
from consensus.state.commands import ChangeSettings
from node.app_data.backups.archive_contents import PreparedBackup, write
from node.app_data.backups.repository.schedule import complete_due_ms
from node.app_data.backups.repository.views import repository_view
from node.app_data.backups.scheduled_volumes import MarkedVolume, marked_volumes
from node.app_data.backups.thread_streams import stream_from_thread
from node.core.proposer import Proposer
from node.core.state_freshness import StateReader
from orca.errors import ConflictError
from orca.model.backup import BackupsReply, BackupView, RecoveryKeyRequest, SavedVolumeView
from orca.model.ids import NodeId
from orca.model.roles_and_ca_states import Author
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
        """Return the recovery key's recipient and the status of scheduled backups."""
        state = self._proposer.state
        reply = BackupsReply(observation=self._reader.observation(), recipient=state.settings.backup_recipient)
        known = state.known_backups
        return msgspec.structs.replace(
            reply,
            every_s=None if known.every_ms is None else known.every_ms // 1000,
            overdue_s=0 if known.due_at_ms is None else self._late_s(known.due_at_ms),
            volumes=self._volume_views(state),
            failure=known.failure,
            repository=repository_view(state),
            backups=tuple(
                BackupView(
                    made_at_ms=one.at_ms,
                    node=_name_of(state, one.node),
                    place=one.place,
                    size_bytes=Bytes(one.size_bytes),
                )
                for one in reversed(known.made)
            ),
        )

    def overdue_s(self) -> float | None:
        """Return how long the most overdue cluster or volume backup has been due; None without a schedule."""
        state = self._proposer.state
        known = state.known_backups
        dues = [known.due_at_ms, *(one.due_at_ms for one in marked_volumes(state))]
        dues += [] if known.repository is None else [complete_due_ms(known.repository)]
        return max((self._late_s(one) for one in dues if one is not None), default=None)

    def metrics(self) -> dict[str, float]:
        """Return the figures that the alert about backups watches."""
        found = {} if (overdue_s := self.overdue_s()) is None else {"backup_overdue_s": overdue_s}
        if (repository := self._proposer.state.known_backups.repository) is not None:
            found["backup_verify_failures"] = sum(bool(one.failure) for one in repository.status.verifications)
        return found

    def _late_s(self, due_at_ms: int) -> int:
        return max(0, self._proposer.clock.wall() - due_at_ms) // 1000

    def _volume_views(self, state: ClusterState) -> tuple[SavedVolumeView, ...]:
        """Return the marked volumes, and the last backup of each one whose service is stopped or removed."""
        views = [self._view(state, one) for one in marked_volumes(state)]
        current = {one.volume for one in views if one.place}
        former: dict[str, SavedVolumeView] = {}
        for key, saved in state.known_backups.volumes.items():
            volume, _, node = key.rpartition("@")
            if (made := saved.made) is None or volume in current:
                continue
            if volume not in former or made.at_ms > (former[volume].made_at_ms or 0):
                former[volume] = SavedVolumeView(
                    volume=volume,
                    node=_name_of(state, NodeId(node)),
                    made_at_ms=made.at_ms,
                    place=made.place,
                    size_bytes=Bytes(made.size_bytes),
                )
        return tuple(sorted((*views, *former.values()), key=lambda one: one.volume))

    def _view(self, state: ClusterState, volume: MarkedVolume) -> SavedVolumeView:
        saved = state.known_backups.volumes.get(volume.key)
        view = SavedVolumeView(
            volume=f"{volume.project}/{volume.name}",
            node=_name_of(state, volume.node),
            overdue_s=self._late_s(volume.due_at_ms),
            failure="" if saved is None else saved.failure,
        )
        if saved is None or saved.made is None:
            return view
        return msgspec.structs.replace(
            view, made_at_ms=saved.made.at_ms, place=saved.made.place, size_bytes=Bytes(saved.made.size_bytes)
        )

    async def use_key(self, request: RecoveryKeyRequest, *, by: Author) -> BackupsReply:
        """Encrypt future backups to a new recovery key. Raises InvalidRequestError for an invalid recipient."""
        from orca.backup import check_recipient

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


def _name_of(state: ClusterState, node: NodeId) -> str:
    known = state.nodes.get(node) or state.revoked.get(node)
    return str(node) if known is None else known.name
