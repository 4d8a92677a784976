"""Turn a backup into the initial state of a restored cluster, with one new node and none of the old ones."""

from collections.abc import Iterator
from typing import Any, Final

import msgspec
from cryptography import x509

from consensus.raft import epoch_number, next_epoch
from consensus.scheduler.job_results import recorded_results
from consensus.state.apply import apply
from consensus.state.cluster import ClusterState, ServiceRecord
from consensus.state.commands import (
    AdmitNode,
    BeginEpoch,
    ChangeSettings,
    Command,
    CommitPlan,
    EncryptedEntry,
    LabelNode,
    PutSecrets,
    RemoveChannel,
    RemoveNode,
    RemoveWebhook,
    RolloutUpdate,
    StopService,
    WrapDataKey,
)
from consensus.state.commands.base import SCHEMA
from consensus.state.commands.public_address import RemoveFloatingIp, RemoveZone
from consensus.state.handlers.deploys.revisions import deadline_of
from consensus.state.handlers.drill import is_remote, isolated, way_out
from consensus.state.handlers.migrations import migrate
from consensus.state.handlers.postgres import dissolve_group
from consensus.state.handlers.restores.phases import abandon_restores
from consensus.state.handlers.updates.phases import abandon_updates
from consensus.state.records.backup_repository import RepositoryRecord
from consensus.state.snapshot import decode_snapshot
from node.app_data.backups.coverage import mounts_by_volume, specs_in_use
from node.app_data.backups.repository.bootstrap import RepositorySource
from node.app_data.backups.repository.session import ACCESS_SECRET
from node.cluster.pki.certificate_issuer import certificate_record
from node.cluster.pki.cluster_ca import key_fingerprint, make_request, sign_request
from node.cluster.pki.data_keys import DataKeys
from node.cluster.pki.local_key_store import NodeKeys, OwnTrust
from orca.backups.archive import Backup
from orca.errors import InvalidRequestError
from orca.model.ids import ClusterId, LogIndex, RequestId
from orca.model.services.views import RolloutState
from orca.model.spec.job_derivation import is_run
from orca.model.units import WallMs
from orca.timing.clock_rng_ids import Rng
from orca.version import VERSION

ACTOR: Final = "restore"
_IN_PROGRESS: Final = frozenset({RolloutState.PROGRESSING, RolloutState.AWAITING})


class RestoredCluster(msgspec.Struct, frozen=True, kw_only=True):
    """The node's initial data: `state` as of log entry `index`, in Raft epoch `epoch`."""

    cluster: ClusterId
    state: ClusterState
    index: LogIndex
    epoch: int
    own: OwnTrust


def restore_state(
    backup: Backup,
    keys: NodeKeys,
    name: str,
    *,
    at_ms: WallMs,
    rng: Rng,
    source: RepositorySource | None = None,
    is_drill: bool = False,
) -> RestoredCluster:
    """Return the state of `backup` with the node of `keys`, named `name`, as its only node.

    Raises StoreCorruptError if this release cannot read the state, InvalidRequestError if it cannot be restored.
    """
    return _StateRestorer(backup, keys, at_ms).make(name, rng, source, is_drill=is_drill)


class _StateRestorer:
    """Applies commands to the state, one log entry each."""

    def __init__(self, backup: Backup, keys: NodeKeys, at_ms: WallMs) -> None:
        self._backup = backup
        self._keys = keys
        self._at_ms = at_ms
        self._state = decode_snapshot(backup.state)
        self._first = self._index = backup.about.index
        self._data_keys = DataKeys(backup.about.cluster, keys, lambda: self._state)

    def make(self, name: str, rng: Rng, source: RepositorySource | None, *, is_drill: bool) -> RestoredCluster:
        """Apply all restore steps."""
        state, node = self._state, self._keys.node
        old = sorted(state.nodes.values(), key=lambda one: one.id)
        for command in self._admission():
            self._apply(command)
        own = self._certify()
        # Migrate before removing the old nodes, or schema 1 would forget their volumes. They never rejoin.
        migrate(state, SCHEMA, self._at_ms)
        for service, group in list(state.postgres.items()):
            dissolve_group(state, service, group.primary, self._at_ms)
        state.failover.clear()
        abandon_restores(state, self._at_ms)
        abandon_updates(state, state.revision, self._at_ms)
        self._adopt_repository(source)
        for one in old:
            self._apply(
                RemoveNode(
                    **self._stamp(), node=one.id, is_forced=True, reason="the cluster was restored from a backup"
                )
            )
        self._apply(AdmitNode(node=node, name=name, at_ms=self._at_ms))
        labels = next((one.labels for one in old if one.name == name), {})
        if labels:
            self._apply(LabelNode(**self._stamp(), node=node, labels=labels))
        if is_drill:
            self._become_drill()
        for command in self._reset_rollouts():
            self._apply(command)
        epoch = next_epoch(max(self._backup.about.epoch, state.epoch << 32), rng)
        self._apply(BeginEpoch(**self._stamp(), epoch=epoch_number(epoch)))
        version = max(1, state.settings.gossip_key_version) + 1
        self._apply(ChangeSettings(**self._stamp(), gossip_key_version=version, gossip_key_removals=len(state.revoked)))
        state.check_invariants()
        own = msgspec.structs.replace(own, gossip_key_version=version)
        return RestoredCluster(cluster=self._backup.about.cluster, state=state, index=self._index, epoch=epoch, own=own)

    def _admission(self) -> Iterator[Command]:
        """Admit the new node under its ID, since an old node may have its name, and wrap the data keys for it."""
        node = self._keys.node
        yield AdmitNode(
            node=node,
            name=str(node),
            at_ms=self._at_ms,
            key=key_fingerprint(self._keys.tls_key),
            wrap_key=self._keys.wrap_public,
            schema=SCHEMA,
            release=VERSION,
        )
        for version in self._state.data_keys:
            key = self._backup.data_keys.get(version)
            if key is None:
                raise InvalidRequestError(
                    f"the backup is missing data key {version}, which its secrets are encrypted with"
                )
            wrapped = {node: self._data_keys.wrap(key, self._keys.wrap_public, node, version)}
            yield WrapDataKey(**self._stamp(), version=version, wrapped=wrapped)

    def _adopt_repository(self, source: RepositorySource | None) -> None:
        """Write to the repository as a new cluster, whose retention leaves the old one's backups alone."""
        state, replace = self._state, msgspec.structs.replace
        if (record := state.known_backups.repository) is None:
            return
        record = replace(record, earlier_since_ms=(*record.earlier_since_ms, record.since_ms))
        record = replace(record, since_ms=self._at_ms, runner=self._keys.node, restore=None)
        if source is not None:
            record = source.plan(state, record)
            version, sealed = self._data_keys.seal(ACCESS_SECRET, msgspec.json.encode(source.access))
            entry = EncryptedEntry(secret=ACCESS_SECRET, key_version=version, ciphertext=sealed)
            self._apply(PutSecrets(**self._stamp(), entries=(entry,)))
        state.backups = replace(state.known_backups, repository=record)

    def _become_drill(self) -> None:
        """Remove or stop all that acts on the outside. No replica exists yet, so the revisions can be rewritten."""
        state, replace = self._state, msgspec.structs.replace
        for zone in list(state.dns_zones):
            self._apply(RemoveZone(**self._stamp(), zone=zone))
        for address in list(state.floating_ips):
            self._apply(RemoveFloatingIp(**self._stamp(), floating_ip=address))
        for channel in list(state.channels):
            self._apply(RemoveChannel(**self._stamp(), channel=channel))
        for webhook in list(state.webhooks):
            self._apply(RemoveWebhook(**self._stamp(), webhook=webhook))
        state.former_services.clear()  # a restore would bring them back without isolation
        for record in list(state.services.values()):
            revisions = tuple(replace(one, spec=isolated(one.spec)) for one in record.revisions)
            state.services[record.id] = replace(record, revisions=revisions)
        for record in list(state.services.values()):
            if _is_pending_job(record) or any(map(way_out, specs_in_use(record))):
                self._apply(StopService(**self._stamp(), service=record.id))
        if (repository := state.known_backups.repository) is not None:
            state.backups = replace(state.known_backups, repository=_for_drill(state, repository))
        state.settings = replace(state.settings, is_drill=True)

    def _reset_rollouts(self) -> Iterator[Command]:
        """Stop finished runs so that they do not repeat, and reset the deadlines of rollouts in progress."""
        services = list(self._state.services.values())
        for one in services:
            if is_run(one.spec) and one.rollout.state not in _IN_PROGRESS:
                yield StopService(**self._stamp(), service=one.id)
        rollouts = tuple(
            RolloutUpdate(
                service=one.id,
                revision=one.current.revision,
                state=RolloutState.PROGRESSING,
                healthy=0,
                deadline_at_ms=deadline_of(one.spec, self._at_ms),
            )
            for one in services
            if one.rollout.state in _IN_PROGRESS
        )
        yield CommitPlan(base=self._state.revision, at_ms=self._at_ms, rollouts=rollouts)

    def _certify(self) -> OwnTrust:
        """Issue the new node's certificate from the cluster CA."""
        node, authority = self._keys.node, self._data_keys.signing()
        request = make_request(authority.cluster, node, self._keys.tls_key)
        certificate = sign_request(authority, node, request, serial=x509.random_serial_number(), at_ms=self._at_ms)
        listing = certificate_record(certificate, authority.fingerprint)
        self._apply(AdmitNode(node=node, name=str(node), at_ms=self._at_ms, certificate=listing))
        known = self._state.authorities.values()
        return OwnTrust(
            certificate=certificate,
            authorities=tuple(one.certificate for one in known),
            cross=tuple(one.cross for one in known if one.cross),
            identifies_local_users=self._backup.about.identifies_local_users,
        )

    def _stamp(self) -> dict[str, Any]:
        request_id = RequestId(f"restore/{self._keys.node}/{self._index + 1}")
        return {"request_id": request_id, "at_ms": self._at_ms, "actor": ACTOR}

    def _apply(self, command: Command) -> None:
        self._index = LogIndex(self._index + 1)
        outcome = apply(self._state, self._index, command)
        if outcome.error:
            raise InvalidRequestError(f"cannot restore the state in the backup: {outcome.message}")


def _is_pending_job(record: ServiceRecord) -> bool:
    """A job with recorded results does not run again, and the services that depend on it need those."""
    is_finished = 0 < record.replicas <= len(recorded_results(record))
    return record.spec.schedule is not None or (record.spec.is_job and not record.spec.ports and not is_finished)


def _for_drill(state: ClusterState, record: RepositoryRecord) -> RepositoryRecord:
    """Return `record` without its schedules, and without the restore of volumes that the original may be using."""
    replace, progress = msgspec.structs.replace, record.restore
    if progress is not None:
        remote = {
            name for name, users in mounts_by_volume(state).items() if any(is_remote(one.volume.mount) for one in users)
        }
        progress = replace(progress, pending=tuple(item for item in progress.pending if item.name not in remote))
    return replace(record, settings=replace(record.settings, every_ms=0, verify_every_ms=0), restore=progress)
