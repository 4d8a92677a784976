"""Data key rotation: re-encrypt everything with a new key, then drop the old one.

It runs on request, and automatically after the removal of a node that had the old key (`ExposedKeyRotator`).

Each step is a separate command and may be interrupted safely: the next rotation drops unused keys, and until then every
member can unwrap both.
"""

import os
import random
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from typing import Final

import msgspec
import structlog
import trio

from consensus.driver import ReplicaDriver
from consensus.state.cluster import ClusterState
from consensus.state.commands import Command, DropDataKey, EncryptedEntry, PutAuthority, PutDataKey, ReencryptSecrets
from consensus.state.commands.spec_credentials import KEY_PREFIX
from consensus.state.records.secrets import SecretRecord
from node.cluster.pki.data_keys import DataKeys
from node.cluster.pki.envelope_encryption import DATA_KEY_BYTES
from node.cluster.pki.renewal_policy import retry_s
from node.cluster.pki.rotation_policy import is_wrapper
from node.core.state.proposer import raise_if_rejected
from node.core.tasks.wakeup import Wakeup
from orca.errors import ConflictError, NotAvailableError, OrcaError
from orca.model.access.roles_and_ca_states import Author, NodeRole
from orca.model.ids import NodeId, RequestId
from orca.model.units import Instant
from orca.timing.clock_rng_ids import Clock, IdSource

_log = structlog.get_logger("orca.secrets")
POLL_S: Final = 1.0
ENTRIES_MAX: Final = 100
"""Secrets re-encrypted per command; stays below the command size limit even with the largest values."""


class KeyRotation:
    """Rotates the cluster's data key from this node, which must have access to the current one."""

    def __init__(self, replica: ReplicaDriver, data_keys: DataKeys, clock: Clock, ids: IdSource) -> None:
        self._replica = replica
        self._data_keys = data_keys
        self._clock = clock
        self._ids = ids
        self._is_running = False

    @property
    def _state(self) -> ClusterState:
        return self._replica.state

    async def run(self, by: Author) -> tuple[int, int]:
        """Rotate the key; return the new version and the number of re-encrypted secrets.

        Raises ConflictError during another rotation on this node, NotAvailableError without the data key or a quorum.
        Secrets that change meanwhile already use the new key.
        """
        with self._exclusive():
            self._data_keys.key(self._data_keys.newest)
            version = await self._put_key(by)
            return version, await self._move_to(version, by)

    async def replace_exposed(self, by: Author) -> int:
        """Start or resume replacing the data keys that a removed node knew, and return the version in use.

        Raises the errors of `run`.
        """
        newest = self._data_keys.newest
        if self._state.data_keys[newest].is_exposed:
            newest, _ = await self.run(by)
            return newest
        with self._exclusive():
            await self._move_to(newest, by)
        return newest

    @contextmanager
    def _exclusive(self) -> Iterator[None]:
        if self._is_running:
            raise ConflictError("a data key rotation is already running on this node")
        self._is_running = True
        try:
            yield
        finally:
            self._is_running = False

    async def _move_to(self, version: int, by: Author) -> int:
        """Re-encrypt everything with `version` and drop the other keys. Return the number of re-encrypted secrets."""
        count = await self._reencrypt_secrets(version, by)
        await self._reencrypt_authorities(version, by)
        await self._reencrypt_ingress_authority(version, by)
        await self._drop_others(version, by)
        return count

    async def _put_key(self, by: Author) -> int:
        version, key = self._data_keys.newest + 1, os.urandom(DATA_KEY_BYTES)
        members = [one for one in self._state.nodes.values() if one.role is NodeRole.MEMBER and one.wrap_key]
        if not members:
            raise NotAvailableError("cannot rotate the data key: no member has registered a wrap key yet")
        wrapped = {one.id: self._data_keys.wrap(key, one.wrap_key, one.id, version) for one in members}
        await self._propose(
            PutDataKey(
                request_id=self._request_id(),
                at_ms=self._clock.wall(),
                actor=by.actor,
                origin=by.origin,
                version=version,
                wrapped=wrapped,
            )
        )
        return version

    async def _reencrypt_secrets(self, version: int, by: Author) -> int:
        count = 0
        while due := [one for one in self._stored() if one.key_version != version][:ENTRIES_MAX]:
            entries = []
            for one in due:
                value = self._data_keys.open(one.id, one.key_version, one.ciphertext)
                key_version, ciphertext = self._data_keys.seal(one.id, value)
                entries.append(
                    EncryptedEntry(secret=one.id, key_version=key_version, ciphertext=ciphertext, expected=one.version)
                )
            await self._propose(
                ReencryptSecrets(
                    request_id=self._request_id(),
                    at_ms=self._clock.wall(),
                    actor=by.actor,
                    origin=by.origin,
                    entries=tuple(entries),
                )
            )
            count += sum(
                one.pin.key not in self._state.secret_versions for one in due if not one.id.startswith(KEY_PREFIX)
            )
        return count

    def _stored(self) -> tuple[SecretRecord, ...]:
        return (*self._state.secrets.values(), *self._state.secret_versions.values())

    async def _reencrypt_authorities(self, version: int, by: Author) -> None:
        for record in list(self._state.authorities.values()):
            if record.key_version == version:
                continue
            sealed = self._data_keys.reencrypt_authority(record)
            await self._propose(
                PutAuthority(
                    request_id=self._request_id(),
                    at_ms=self._clock.wall(),
                    actor=by.actor,
                    origin=by.origin,
                    authority=record.fingerprint,
                    certificate=record.certificate,
                    sealed_key=sealed,
                    key_version=version,
                    cross=record.cross,
                )
            )

    async def _reencrypt_ingress_authority(self, version: int, by: Author) -> None:
        record = self._state.ingress_authority
        if record is None or record.key_version == version:
            return
        command = self._data_keys.put_ingress_authority(
            self._data_keys.ingress_signing(), at_ms=self._clock.wall(), actor=by.actor, request_id=self._request_id()
        )
        await self._propose(msgspec.structs.replace(command, origin=by.origin))

    async def _drop_others(self, version: int, by: Author) -> None:
        for old in sorted(self._state.data_keys):
            if old != version:
                await self._propose(
                    DropDataKey(
                        request_id=self._request_id(),
                        at_ms=self._clock.wall(),
                        actor=by.actor,
                        origin=by.origin,
                        version=old,
                    )
                )

    def _request_id(self) -> RequestId:
        return RequestId(self._ids.fresh())

    async def _propose(self, command: Command) -> None:
        raise_if_rejected(await self._replica.propose(command))


class ExposedKeyRotator:
    """Replaces data keys that a removed node knew. Acts on the leader, else on the first live member with the key."""

    def __init__(
        self,
        node: NodeId,
        replica: ReplicaDriver,
        rotation: KeyRotation,
        clock: Clock,
        *,
        others: Callable[[], Iterable[NodeId]],
    ) -> None:
        self._node = node
        self._replica = replica
        self._rotation = rotation
        self._clock = clock
        self._others = others

    async def run(self, decided: Wakeup) -> None:
        """Check every second while a key is exposed, until cancelled. `decided` signals changes of the state."""
        failures = 0
        not_before = self._clock.now()
        while True:
            heard = decided.count
            if self._clock.now() >= not_before and self.is_due():
                try:
                    version = await self._rotation.replace_exposed(Author(actor=f"node:{self._node}"))
                except OrcaError as error:
                    _log.warning("failed to replace the data key known to a removed node", reason=error.message)
                    failures += 1
                    not_before = Instant(self._clock.now() + retry_s(failures, random.random()))
                else:
                    failures = 0
                    _log.info("rotated the data key after a node removal", version=version)

            await trio.sleep(POLL_S)
            if not _has_exposed_key(self._replica.state):
                await decided.wait(heard)

    def is_due(self) -> bool:
        """Return whether this node should rotate the key now."""
        state = self._replica.state
        if not _has_exposed_key(state):
            return False
        return is_wrapper(state, max(state.data_keys), self._node, self._replica.leader, frozenset(self._others()))


def _has_exposed_key(state: ClusterState) -> bool:
    return any(key.is_exposed for key in state.data_keys.values())
