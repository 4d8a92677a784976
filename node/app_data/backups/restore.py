"""`orca up --restore`: initialize an empty data directory as the first node of a restored cluster."""

import hashlib
import random
import re
from collections.abc import AsyncIterator, Iterator
from functools import partial
from pathlib import Path
from typing import Final

import structlog
import trio
from msgspec.structs import replace

from consensus.log_store_interface import HardState, LogWrite, Membership, Snapshot, SnapshotMeta
from consensus.state.snapshot import decode_snapshot, encode_snapshot
from node.app_data.backups.original_cluster import check_apart, sign_of_life
from node.app_data.backups.repository.bootstrap import RepositorySource, fetch_state
from node.app_data.backups.restored_state import RestoredCluster, restore_state
from node.app_data.drill_findings import drill_findings
from node.cluster.membership.gossip_state_store import GossipStore
from node.cluster.pki.local_key_store import KeyStore, NodeKeys
from node.cluster.pki.setup import new_gossip_keys
from node.store.blobs import BlobStore
from node.store.data_directory import DataDirectory
from node.store.lmdb_environment import Environment
from node.store.node_identity import adopt_identity, begin_restore, end_restore, read_identity, restored_from
from node.store.raft_log_store import FileLogStore
from node.store.transaction import WriteView
from orca.backups.archive import Backup, read_backup
from orca.backups.repository_address import parse_repository
from orca.config import NodeConfig
from orca.errors import ConflictError, InvalidRequestError
from orca.model.backups.drill import TAKE_OVER_HINT, take_over_question
from orca.model.backups.views import RestoreOptions
from orca.model.ids import BlobDigest, Term
from orca.model.images.pins import image_of, pin_of
from orca.timing.clock_rng_ids import Clock, IdSource

_log = structlog.get_logger("orca.backup")
_TERM: Final = Term(1)
_HEADER_BYTES: Final = 200
_SOURCE_BYTES: Final = hashlib.sha256().digest_size
_DRILL_MARK: Final = b"drill"


async def restore_cluster(
    config: NodeConfig,
    options: RestoreOptions,
    directory: DataDirectory,
    environment: Environment,
    clock: Clock,
    ids: IdSource,
    name: str,
) -> None:  # fmt: skip
    """Initialize `environment` as the first node of the backed-up cluster; the node then starts normally.

    An interrupted restore can be repeated and a completed one is skipped, so the same command keeps starting the node.
    Raises ConflictError if the directory holds another node, and errors of `read_backup` and `restore_state`.
    """
    present, path = read_identity(environment), Path(options.file)
    if url := await trio.to_thread.run_sync(_repository_url, options.file):
        source = hashlib.sha256(f"{url} {options.at}".encode()).digest()
    else:
        source = await trio.to_thread.run_sync(_backup_id, path)
    before = restored_from(environment)
    if before is not None and _was_drill(before) != options.is_drill:
        raise ConflictError(
            f"{directory.path} holds {'a drill' if _was_drill(before) else 'a cluster that is no drill'}, "
            "which cannot be changed",
            hint="restore into an empty directory (--data-dir)",
        )
    if before is not None and source in {before[:_SOURCE_BYTES], b""}:
        _log.info("backup already restored; starting normally", file=options.file)
        return
    if present is not None:
        raise ConflictError(
            f"cannot restore: {directory.path} is not empty, it holds node {present.node} of cluster {present.cluster}",
            hint="`orca up` starts that node; to restore, pass an empty directory with --data-dir",
        )
    blobs = BlobStore(directory.blobs_path)

    def take(digest: BlobDigest, pieces: Iterator[bytes]) -> None:
        trio.from_thread.run(blobs.put, _as_async(pieces), digest)

    key = await trio.to_thread.run_sync(options.read_key, abandon_on_cancel=True)
    if url:
        backup, repository = await fetch_state(replace(options, file=url), key, blobs, directory.path / "restoring")
    elif options.at:
        raise InvalidRequestError(f"--at selects a backup in a repository, and {options.file} is not one")
    elif options.restic_options:
        raise InvalidRequestError(f"--option is for a repository, and {options.file} is not one")
    else:
        backup, repository = await trio.to_thread.run_sync(read_backup, path, key, take), None
    await _check_original(config, options, backup, repository, clock)
    kept, is_drill = KeyStore(environment), options.is_drill
    keys = kept.load_or_create_keys(ids)
    life = restore_state(
        backup, keys, name, at_ms=clock.wall(), rng=random.Random(), source=repository, is_drill=is_drill
    )
    _persist(config, environment, kept, keys, life, source + _DRILL_MARK * is_drill)
    for finding in drill_findings(life.state):
        _warn(options, f"{finding.subject} {finding.message}")
    _log_summary(backup, has_volumes=bool(url))
    specs = (record.spec for record in life.state.services.values())
    if unresolved := sorted(spec.id for spec in specs if image_of(spec) and not pin_of(spec).digest):
        _log.warning(
            "the backup has no image metadata for these services; they start without any data that was stored "
            "only in an image's VOLUME",
            services=unresolved,
        )


async def _check_original(
    config: NodeConfig, options: RestoreOptions, backup: Backup, repository: RepositorySource | None, clock: Clock
) -> None:
    """Raise OrcaError if the restored cluster would disturb the original, unless the user accepts that."""
    state, cluster = decode_snapshot(backup.state), backup.about.cluster
    if options.is_drill:
        await check_apart(config, cluster)
    elif state.settings.is_drill:
        raise ConflictError("this is the backup of a drill, which cannot become a real cluster", hint="add --drill")
    elif not options.takes_over:
        sign = await sign_of_life(state, cluster, repository, clock, partial(_warn, options))
        if sign and not await trio.to_thread.run_sync(options.agrees, take_over_question(sign), abandon_on_cancel=True):
            raise ConflictError(f"{sign}; nothing was restored", hint=TAKE_OVER_HINT)


def _warn(options: RestoreOptions, text: str) -> None:
    (options.warn or _log.warning)(text)


def _was_drill(source: bytes) -> bool:
    return source[_SOURCE_BYTES:] == _DRILL_MARK


def _repository_url(text: str) -> str:
    """Return the repository that `text` names; empty for a file. Raises InvalidRequestError."""
    if Path(text).is_dir():
        return parse_repository(str(Path(text).absolute())).url
    return parse_repository(text).url if re.match(r"[a-z][a-z0-9]+:", text) and not Path(text).exists() else ""


def _backup_id(path: Path) -> bytes:
    """Identify a backup by its age header, which holds a unique key. Return empty bytes if it is unreadable."""
    try:
        with path.open("rb") as file:
            return hashlib.sha256(file.read(_HEADER_BYTES)).digest()
    except OSError:
        return b""


async def _as_async(pieces: Iterator[bytes]) -> AsyncIterator[bytes]:
    for piece in pieces:
        yield piece


def _persist(
    config: NodeConfig, environment: Environment, kept: KeyStore, keys: NodeKeys, life: RestoredCluster, source: bytes
) -> None:
    """Write the Raft log, then the node's identity and keys in one transaction."""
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
        GossipStore(environment).put_keys(view, new_gossip_keys(config))
        end_restore(view, source)

    environment.write_blocking(write)


def _log_summary(backup: Backup, *, has_volumes: bool) -> None:
    about = backup.about
    _log.info("cluster restored", cluster=about.cluster, services=len(about.services), made_at_ms=about.made_at_ms)
    volumes = sorted({volume for one in about.services for volume in one.volumes})
    if volumes and not has_volumes:
        _log.warning(
            "a cluster backup does not contain volumes; services whose volumes this host lacks stay blocked until "
            "`orca backup restore FILE` or `orca start SERVICE --accept-empty`",
            volumes=volumes,
        )
    if about.missing:
        _log.warning("the backup is missing modules or files; redeploy the affected services", contents=about.missing)
