"""The contents of a cluster backup, taken from one state snapshot, and their serialization."""

from pathlib import Path
from typing import TYPE_CHECKING

import msgspec

from consensus.state.cluster import FrozenState, ServiceRecord
from consensus.state.commands.spec_credentials import KEY_PREFIX
from consensus.state.queries.secrets.own_secrets import public_id
from consensus.state.snapshot import encode_snapshot
from orca.model.backups.views import BACKUP_FORMAT, BackupContents, BackupNode, BackupService
from orca.model.ids import BlobDigest, ClusterId, LogIndex
from orca.model.spec.service import ContainerImage
from orca.model.units import WallMs
from orca.model.volumes.storage import pinned_volumes
from orca.version import VERSION

if TYPE_CHECKING:
    from orca.backups.encryption import Sink


class SnapshotInfo(msgspec.Struct, frozen=True, kw_only=True):
    """Time and origin of a snapshot. `is_confirmed`: the Raft group confirmed that it was up to date."""

    cluster: ClusterId
    node: str
    at_ms: WallMs
    index: LogIndex
    epoch: int
    is_confirmed: bool
    identifies_local_users: bool = False


class PreparedBackup(msgspec.Struct, frozen=True, kw_only=True):
    """The inputs of one backup. `contents` are blobs on this node; `missing` are on no reachable node."""

    state: FrozenState
    data_keys: dict[int, bytes]
    moment: SnapshotInfo
    contents: tuple[tuple[BlobDigest, Path], ...] = ()
    missing: tuple[BlobDigest, ...] = ()

    def __repr__(self) -> str:
        return f"Prepared(index={self.moment.index})"


def write(prepared: PreparedBackup, sink: Sink) -> None:
    """Write the encrypted archive to `sink`. Blocks about 1 s per 100 MB. Raises OSError and errors of `sink`."""
    from orca.backups.archive import Backup, write_backup

    backup = Backup(about=describe(prepared), data_keys=prepared.data_keys, state=encode_snapshot(prepared.state))
    write_backup(sink, prepared.state.settings.backup_recipient, backup, prepared.contents)


def describe(prepared: PreparedBackup) -> BackupContents:
    """Return the backup's manifest."""
    state, moment = prepared.state, prepared.moment
    return BackupContents(
        format=BACKUP_FORMAT,
        release=VERSION,
        schema=state.schema,
        cluster=moment.cluster,
        cluster_name=state.settings.name,
        node=moment.node,
        made_at_ms=moment.at_ms,
        index=moment.index,
        epoch=moment.epoch,
        is_confirmed=moment.is_confirmed,
        services=tuple(_service(one) for _, one in sorted(state.services.items())),
        secrets=tuple(sorted(public_id(secret) for secret in state.secrets if not secret.startswith(KEY_PREFIX))),
        nodes=tuple(
            BackupNode(name=one.name, labels=one.labels)
            for one in sorted(state.nodes.values(), key=lambda one: one.name)
        ),
        contents=len(prepared.contents),
        missing=prepared.missing,
        identifies_local_users=moment.identifies_local_users,
    )


def _service(record: ServiceRecord) -> BackupService:
    spec = record.spec
    source = spec.source
    return BackupService(
        id=record.id,
        revision=record.current.revision,
        source=source.image if isinstance(source, ContainerImage) else source.name or source.module,
        replicas=record.replicas,
        volumes=() if spec.is_global else tuple(dict.fromkeys(one.id for one in pinned_volumes(spec))),
    )
