"""Collect the state, data keys and blobs of a backup on this node."""

from collections.abc import Awaitable, Callable, Iterable

import structlog

from consensus.driver import ReplicaDriver
from node.app_data.backups.archive_contents import PreparedBackup, SnapshotInfo
from node.cluster.pki.data_keys import DataKeys
from node.cluster.pki.setup import StartupTrust
from node.cluster.replication.blob_sharing import BlobSharing
from node.core.services.lookup import referenced_blobs
from node.store.blobs import BlobStore
from orca.errors import ConflictError, NotAvailableError
from orca.model.ids import BlobDigest
from orca.timing.clock_rng_ids import Clock

_log = structlog.get_logger("orca.backup")


class Collector:
    """Backup collector. `catch_up` returns once all committed entries are applied."""

    def __init__(
        self,
        started: StartupTrust,
        replica: ReplicaDriver,
        data_keys: DataKeys,
        clock: Clock,
        *,
        blobs: BlobStore,
        sharing: BlobSharing,
        catch_up: Callable[[], Awaitable[None]],
    ) -> None:
        self._started = started
        self._replica = replica
        self._data_keys = data_keys
        self._clock = clock
        self._blobs = blobs
        self._sharing = sharing
        self._catch_up = catch_up

    async def prepare(self) -> PreparedBackup:
        """Snapshot the state and collect its data keys and blobs.

        Raises ConflictError without a recovery key, NotAvailableError if this node cannot unwrap the data keys.
        """
        is_confirmed = await self._is_current()
        state = self._replica.state.freeze()
        if not state.settings.backup_recipient:
            raise ConflictError(
                "cannot create a backup: the cluster has no recovery key",
                hint="create one with `orca backup key --new` and store it outside the cluster",
            )
        moment = SnapshotInfo(
            cluster=self._data_keys.cluster,
            node=self._started.identity.name,
            at_ms=self._clock.wall(),
            index=self._replica.applied_index,
            epoch=self._replica.raft.epoch,
            is_confirmed=is_confirmed,
            identifies_local_users=self._started.own.identifies_local_users,
        )
        data_keys = {version: self._data_keys.key(version) for version in state.data_keys}
        wanted = sorted(referenced_blobs(state))
        missing = await self._fetch(wanted)
        contents = tuple((one, self._blobs.path(one)) for one in wanted if one not in missing)
        return PreparedBackup(state=state, data_keys=data_keys, moment=moment, contents=contents, missing=missing)

    async def _is_current(self) -> bool:
        try:
            await self._catch_up()
        except NotAvailableError as error:
            _log.warning("no quorum; backing up this node's local state", reason=error.message)
            return False
        return True

    async def _fetch(self, digests: Iterable[BlobDigest]) -> tuple[BlobDigest, ...]:
        """Fetch the blobs to this node and return those that no node has."""
        missing = []
        for digest in digests:
            try:
                await self._sharing.ensure((digest,))
            except NotAvailableError as error:
                _log.warning("blob is missing from the backup", digest=digest, reason=error.message)
                missing.append(digest)
        return tuple(missing)
