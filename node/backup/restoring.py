"""`orca up --restore`: a new data directory becomes that of the first node of a restored cluster."""

import hashlib
import random
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Final

import structlog
import trio

from consensus.state.snapshot import encode_snapshot
from consensus.storage import HardState, LogWrite, Membership, Snapshot, SnapshotMeta
from node.backup.renewal import NewLife, renew
from node.membership.kept import KeptGossip
from node.store.blobs import BlobStore
from node.store.directory import DataDirectory
from node.store.environment import Environment
from node.store.identity import adopt_identity, begin_restore, end_restore, read_identity, restored_from
from node.store.log_store import FileLogStore
from node.store.views import WriteView
from node.trust.kept import KeptTrust, NodeKeys
from node.trust.parts import new_gossip_keys
from orca.backup import Backup, read_backup
from orca.config import NodeConfig
from orca.errors import ConflictError
from orca.model.backup import RestoreOptions
from orca.model.ids import BlobDigest, Term
from orca.model.image_pin import image_of, pin_of
from orca.sources import Clock, IdSource

_log = structlog.get_logger("orca.backup")
_TERM: Final = Term(1)
_BEGIN_BYTES: Final = 200


async def restore_cluster(
    config: NodeConfig,
    options: RestoreOptions,
    directory: DataDirectory,
    environment: Environment,
    clock: Clock,
    ids: IdSource,
    name: str,
) -> None:  # fmt: skip
    """Make the node of `environment` the first of the cluster in the backup; it is then started like any other.

    Cut off, it may be done again; once done it is not, so that the same command starts the node ever after. Raises
    ConflictError where another node is already, and what `read_backup` and `renew` raise, with nothing restored.
    """
    present, path = read_identity(environment), Path(options.file)
    source = await trio.to_thread.run_sync(_source_of, path)
    before = restored_from(environment)
    if before is not None and source in {before, b""}:
        _log.info("this node was restored already, and goes on", file=options.file)
        return
    if present is not None:
        raise ConflictError(
            f"{directory.path} is not empty: it holds node {present.node} of cluster {present.cluster}; nothing was "
            "restored",
            hint="`orca up` runs that node; to restore, name an empty directory with --data-dir",
        )
    blobs = BlobStore(directory.blobs_path)

    def take(digest: BlobDigest, pieces: Iterator[bytes]) -> None:
        trio.from_thread.run(blobs.put, _one_by_one(pieces), digest)

    key = await trio.to_thread.run_sync(options.read_key, abandon_on_cancel=True)
    backup = await trio.to_thread.run_sync(read_backup, path, key, take)
    kept = KeptTrust(environment)
    keys = kept.start_keys(ids)
    life = renew(backup, keys, name, at_ms=clock.wall(), rng=random.Random())
    _keep(config, environment, kept, keys, life, source)
    _tell(backup)
    specs = (record.spec for record in life.state.services.values())
    if unresolved := sorted(spec.id for spec in specs if image_of(spec) and not pin_of(spec).digest):
        _log.warning(
            "the backup does not know the images of these services; data that they kept only in an image's VOLUME "
            "is not restored, and they start without it",
            services=unresolved,
        )


def _source_of(path: Path) -> bytes:
    """What tells this backup from others: each file of age begins with a key of its own. Empty without a file."""
    try:
        with path.open("rb") as file:
            return hashlib.sha256(file.read(_BEGIN_BYTES)).digest()
    except OSError:
        return b""


async def _one_by_one(pieces: Iterator[bytes]) -> AsyncIterator[bytes]:
    for piece in pieces:
        yield piece


def _keep(
    config: NodeConfig, environment: Environment, kept: KeptTrust, keys: NodeKeys, life: NewLife, source: bytes
) -> None:
    """The log first, then in one write what makes it a node's."""
    begin_restore(environment)
    group = Membership(voters=(keys.node,))
    meta = SnapshotMeta(last_index=life.index, last_term=_TERM, membership=group)
    with FileLogStore.open(environment) as log:
        log.reset()
        log.write(
            LogWrite(
                hard_state=HardState(term=_TERM, epoch=life.epoch),
                snapshot=Snapshot(meta=meta, payload=encode_snapshot(life.state)),
                commit_index=life.index,
            )
        )

    def write(view: WriteView) -> None:
        adopt_identity(view, environment, keys.node, life.cluster)
        kept.put_own(view, life.own)
        KeptGossip(environment).put_keys(view, new_gossip_keys(config))
        end_restore(view, source)

    environment.write_blocking(write)


def _tell(backup: Backup) -> None:
    about = backup.about
    _log.info(
        "the cluster is restored", cluster=about.cluster, services=len(about.services), made_at_ms=about.made_at_ms
    )
    volumes = sorted({volume for one in about.services for volume in one.volumes})
    if volumes:
        _log.warning(
            "a cluster backup does not contain volumes; services whose volumes this host lacks stay blocked until "
            "`orca backup restore FILE` or `orca start SERVICE --accept-empty`",
            volumes=volumes,
        )
    if about.missing:
        _log.warning("the backup lacks modules or files of services; deploy those again", contents=about.missing)
