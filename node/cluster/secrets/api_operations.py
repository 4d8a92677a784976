"""Secret operations of the API. No response contains a value."""

import hmac
from collections.abc import Callable, Iterable, Mapping
from typing import Final

from msgspec.structs import replace

from consensus.driver import ReplicaDriver
from consensus.state.cluster import ClusterState, Outcome
from consensus.state.commands import Command, DeleteSecrets, EncryptedEntry, PutSecrets, PutServices
from consensus.state.queries.secrets.own_secrets import OWN_PREFIX, own_id, public_id, stored_id, withheld
from consensus.state.queries.secrets.pins import changed_pins, users_of, versions_of
from consensus.state.records.secrets import SecretRecord
from node.cluster.secrets.encryption_interface import Vault
from node.cluster.secrets.key_rotation import KeyRotation
from node.core.state.proposer import raise_if_rejected
from orca.errors import InvalidRequestError, NotAvailableError, NotFoundError, PayloadTooLargeError, StoreCorruptError
from orca.model.access.roles_and_ca_states import Author
from orca.model.deploys.requests import ServiceChange
from orca.model.ids import NodeId, ProjectName, RequestId, SecretId, StateRevision, project_name_problem
from orca.model.secrets.references import SECRET_BYTES_MAX, SECRET_NAME, is_internal, split_secret_id
from orca.model.secrets.views import SecretView
from orca.timing.clock_rng_ids import Clock

VALUES_MAX: Final = 1_000
"""Secrets per request; keeps the command well below its size limit."""


class SecretControl:
    """Sets, removes and lists secrets."""

    def __init__(
        self,
        replica: ReplicaDriver,
        vault: Vault,
        clock: Clock,
        rotation: KeyRotation,
        *,
        sealers: Callable[[], tuple[NodeId, ...]] = tuple,
    ) -> None:
        self.sealers = sealers
        """Returns the live nodes that can encrypt if this node cannot; otherwise none."""
        self._rotation = rotation
        self._replica = replica
        self._vault = vault
        self._clock = clock

    @property
    def _state(self) -> ClusterState:
        return self._replica.state

    def list(self, project: ProjectName | None = None, *, is_limited: bool = False) -> tuple[SecretView, ...]:
        """List all secrets, or those of `project`, by public ID. A caller that `is_limited` sees no cluster's own."""
        state = self._state
        hidden = {*withheld(state), *(one for one in state.secrets if one.startswith(own_id(SecretId("/"))))}
        return tuple(
            SecretView(
                id=public_id(one.id),
                version=one.version,
                created_at_ms=one.created_at_ms,
                updated_at_ms=one.updated_at_ms,
                updated_by=one.updated_by,
                users=tuple(users_of(self._state, one.id)),
            )
            for one in sorted(self._state.secrets.values(), key=lambda one: public_id(one.id))
            if not (is_internal(one.id) or (is_limited and one.id in hidden))
            and (project is None or split_secret_id(public_id(one.id))[0] == project)
        )

    async def set(
        self, values: Mapping[SecretId, bytes], *, request_id: RequestId, by: Author
    ) -> tuple[tuple[SecretId, ...], tuple[ServiceChange, ...]]:
        """Encrypt and store `values` atomically. Return the changed secrets and the services that are redeployed.

        Unchanged values are skipped. Raises InvalidRequestError for an invalid secret, NotAvailableError without the
        data key or a quorum.
        """
        _check(values)
        self._check_projects(values)
        stored = {stored_id(self._state, secret): value for secret, value in values.items()}
        changed, changes = await self.store(stored, request_id=request_id, by=by)
        return tuple(sorted(map(public_id, changed))), changes

    async def set_own(self, secret: SecretId, value: bytes, *, request_id: RequestId, by: Author) -> SecretId:
        """Store one of Orca's own secrets, given by its public ID, and return where it is. Raises like `set`."""
        _check({secret: value})
        is_in_place = secret in withheld(self._state)
        stored = secret if is_in_place else own_id(secret)
        if not is_in_place and secret in self._state.secrets:  # it replaces an ordinary one, if that is unused
            await self.delete((secret,), request_id=RequestId(f"{request_id}/replace"), by=by)
        await self.store({stored: value}, request_id=request_id, by=by)
        return stored

    async def store(
        self, values: Mapping[SecretId, bytes], *, request_id: RequestId, by: Author
    ) -> tuple[tuple[SecretId, ...], tuple[ServiceChange, ...]]:
        """Like `set`, but also for the cluster's own secrets: the caller has checked the IDs."""
        changed = {secret: value for secret, value in values.items() if not self._has(secret, value)}
        if not changed:
            return (), ()
        command = PutSecrets(
            request_id=request_id,
            at_ms=self._clock.wall(),
            actor=by.actor,
            origin=by.origin,
            entries=self._seal(changed),
        )
        return tuple(sorted(changed)), (await self._propose(command)).changes

    def attach(self, command: PutServices, values: Mapping[SecretId, bytes]) -> PutServices:
        """Add the secrets that come with a deploy to its command. Raises like `set`."""
        _check(values)
        self._check_projects(values)
        stored = self.stored_versions(values)
        new = {secret: value for secret, value in values.items() if secret not in stored}
        return replace(command, secrets=self._seal(new), secret_versions=stored)

    def _check_projects(self, secrets: Iterable[SecretId]) -> None:
        """Reject a new secret that no service could ever use. A webhook or a channel may use one that exists."""
        for secret in secrets:
            project, _ = split_secret_id(secret)
            is_new = stored_id(self._state, secret) not in self._state.secrets
            if is_new and project is not None and (problem := project_name_problem(project)):
                raise InvalidRequestError(problem)

    def stored_versions(self, values: Mapping[SecretId, bytes]) -> dict[SecretId, StateRevision]:
        """Return the present or earlier version that already has each value. Raises NotAvailableError on a worker."""
        found = {}
        for secret, value in sorted(values.items()):
            match = next((one for one in versions_of(self._state, secret) if self._equals(one, value)), None)
            if match is not None:
                found[secret] = match.version
        return found

    def _seal(self, values: Mapping[SecretId, bytes]) -> tuple[EncryptedEntry, ...]:
        sealed = ((secret, *self._vault.seal(secret, value)) for secret, value in sorted(values.items()))
        return tuple(EncryptedEntry(secret=one, key_version=key, ciphertext=content) for one, key, content in sealed)

    def value(self, secret: SecretId) -> bytes | None:
        """Return the value of `secret` for local validation; None if it is missing or cannot be decrypted here."""
        record = self._state.secrets.get(secret)
        try:
            return None if record is None else self._vault.open(secret, record.key_version, record.ciphertext)
        except NotAvailableError:
            return None

    async def remove(self, secrets: tuple[SecretId, ...], *, request_id: RequestId, by: Author) -> None:
        """Delete secrets atomically. Raises NotFoundError, or ConflictError if a service uses one."""
        for secret in (one for one in secrets if is_internal(one) or one.startswith(OWN_PREFIX)):
            raise NotFoundError(f"secret {secret} not found")
        await self.delete(tuple(stored_id(self._state, one) for one in secrets), request_id=request_id, by=by)

    async def delete(self, secrets: tuple[SecretId, ...], *, request_id: RequestId, by: Author) -> None:
        """Like `remove`, but also for the cluster's own secrets."""
        await self._propose(
            DeleteSecrets(
                request_id=request_id, at_ms=self._clock.wall(), actor=by.actor, origin=by.origin, secrets=secrets
            )
        )

    async def rotate(self, *, by: Author) -> tuple[int, int]:
        """Rotate the data key; return its version and the number of re-encrypted secrets. See `KeyRotation`."""
        return await self._rotation.run(by)

    async def _propose(self, command: Command) -> Outcome:
        outcome = await self._replica.propose(command)
        raise_if_rejected(outcome)
        return outcome

    def _has(self, secret: SecretId, value: bytes) -> bool:
        """Return whether `value` is the present one, and no service was rolled back to an earlier one."""
        state, record = self._state, self._state.secrets.get(secret)
        try:
            if record is None or not self._equals(record, value):
                return False
        except NotAvailableError:
            return False  # cannot compare, so overwrite it
        pinned = (one for one in state.services.values() if one.current.secrets)
        return not any(
            changed_pins(state, one, {secret: record.version}).keys() & one.current.secrets for one in pinned
        )

    def _equals(self, record: SecretRecord, value: bytes) -> bool:
        try:
            return hmac.compare_digest(self._vault.open(record.id, record.key_version, record.ciphertext), value)
        except StoreCorruptError:
            return False


def _check(values: Mapping[SecretId, bytes]) -> None:
    if not values:
        raise InvalidRequestError("no secrets given: `values` needs at least one")
    if len(values) > VALUES_MAX:
        raise InvalidRequestError(f"too many secrets in one request: {len(values)}, the limit is {VALUES_MAX}")
    for secret, value in values.items():
        project, slash, name = secret.partition("/")
        if not slash or not SECRET_NAME.fullmatch(name) or (project and not SECRET_NAME.fullmatch(project)):
            raise InvalidRequestError(
                f"invalid secret ID {secret[:200]!r}",
                hint=(
                    "use PROJECT/NAME, or /NAME for a cluster-wide secret; names may contain letters, digits, '_', "
                    "'.', '-'"
                ),
            )
        if len(value) > SECRET_BYTES_MAX:
            raise PayloadTooLargeError(f"the value of {secret} has {len(value)} bytes; the limit is {SECRET_BYTES_MAX}")
