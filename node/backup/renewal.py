"""The state of a backup as the beginning of another life of its cluster, with one new node and none of the old."""

from collections.abc import Iterator
from typing import Any, Final

import msgspec
from cryptography import x509

from consensus.raft import epoch_number, next_epoch
from consensus.state.apply import apply
from consensus.state.applying.revisions import deadline_of
from consensus.state.applying.volumes import adopt_volumes
from consensus.state.cluster import ClusterState
from consensus.state.commands import (
    AdmitNode,
    BeginEpoch,
    ChangeSettings,
    Command,
    CommitPlan,
    LabelNode,
    RemoveNode,
    RolloutUpdate,
    StopService,
    WrapDataKey,
)
from consensus.state.commands.base import SCHEMA
from consensus.state.snapshot import decode_snapshot
from node.trust.authority import key_fingerprint, make_request, sign_request
from node.trust.data_keys import DataKeys
from node.trust.issuing import listing_of
from node.trust.kept import NodeKeys, OwnTrust
from orca.backup import Backup
from orca.errors import InvalidRequestError
from orca.model.ids import ClusterId, LogIndex, RequestId
from orca.model.job import is_run
from orca.model.units import WallMs
from orca.model.view import RolloutState
from orca.sources import Rng
from orca.version import VERSION

ACTOR: Final = "restore"
_GOES_ON: Final = frozenset({RolloutState.PROGRESSING, RolloutState.AWAITING})


class NewLife(msgspec.Struct, frozen=True, kw_only=True):
    """What the node begins with; `state` is as of entry `index`, in epoch `epoch` of the group."""

    cluster: ClusterId
    state: ClusterState
    index: LogIndex
    epoch: int
    own: OwnTrust


def renew(backup: Backup, keys: NodeKeys, name: str, *, at_ms: WallMs, rng: Rng) -> NewLife:
    """The state of `backup` with the node of `keys`, called `name`, as all that there is.

    Raises StoreCorruptError for a state that this release cannot read, InvalidRequestError for one that it refuses to
    go on with.
    """
    return _Renewal(backup, keys, at_ms).make(name, rng)


class _Renewal:
    """Carries out commands on the state, each at an entry of its own."""

    def __init__(self, backup: Backup, keys: NodeKeys, at_ms: WallMs) -> None:
        self._backup = backup
        self._keys = keys
        self._at_ms = at_ms
        self._state = decode_snapshot(backup.state)
        self._first = self._index = backup.about.index
        self._data_keys = DataKeys(backup.about.cluster, keys, lambda: self._state)

    def make(self, name: str, rng: Rng) -> NewLife:
        """All of it."""
        state, node = self._state, self._keys.node
        old = sorted(state.nodes.values(), key=lambda one: one.id)
        for command in self._admission():
            self._apply(command)
        own = self._certify()
        # Migrate before the old nodes go, or schema 1 would forget their volumes. They never return to object.
        state.schema = SCHEMA
        adopt_volumes(state)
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
        for command in self._settlement():
            self._apply(command)
        epoch = next_epoch(max(self._backup.about.epoch, state.epoch << 32), rng)
        self._apply(BeginEpoch(**self._stamp(), epoch=epoch_number(epoch)))
        version = max(1, state.settings.gossip_key_version) + 1
        self._apply(ChangeSettings(**self._stamp(), gossip_key_version=version, gossip_key_removals=len(state.revoked)))
        state.check_invariants()
        own = msgspec.structs.replace(own, gossip_key_version=version)
        return NewLife(cluster=self._backup.about.cluster, state=state, index=self._index, epoch=epoch, own=own)

    def _admission(self) -> Iterator[Command]:
        """The new node under its id, as an old one may have its name, and the data keys for it."""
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
                raise InvalidRequestError(f"the backup does not have data key {version}, which seals secrets in it")
            wrapped = {node: self._data_keys.wrap(key, self._keys.wrap_public, node, version)}
            yield WrapDataKey(**self._stamp(), version=version, wrapped=wrapped)

    def _settlement(self) -> Iterator[Command]:
        """Runs that had ended do not run again, and a rollout that went on has its whole time once more."""
        services = list(self._state.services.values())
        for one in services:
            if is_run(one.spec) and one.rollout.state not in _GOES_ON:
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
            if one.rollout.state in _GOES_ON
        )
        yield CommitPlan(base=self._state.revision, at_ms=self._at_ms, rollouts=rollouts)

    def _certify(self) -> OwnTrust:
        """The new node's certificate, of the cluster's own CA."""
        node, authority = self._keys.node, self._data_keys.signing()
        request = make_request(authority.cluster, node, self._keys.tls_key)
        certificate = sign_request(authority, node, request, serial=x509.random_serial_number(), at_ms=self._at_ms)
        listing = listing_of(certificate, authority.fingerprint)
        self._apply(AdmitNode(node=node, name=str(node), at_ms=self._at_ms, certificate=listing))
        known = self._state.authorities.values()
        return OwnTrust(
            certificate=certificate,
            authorities=tuple(one.certificate for one in known),
            cross=tuple(one.cross for one in known if one.cross),
        )

    def _stamp(self) -> dict[str, Any]:
        request_id = RequestId(f"restore/{self._keys.node}/{self._index + 1}")
        return {"request_id": request_id, "at_ms": self._at_ms, "actor": ACTOR}

    def _apply(self, command: Command) -> None:
        self._index = LogIndex(self._index + 1)
        outcome = apply(self._state, self._index, command)
        if outcome.error:
            raise InvalidRequestError(f"the state in the backup cannot be gone on with: {outcome.message}")
