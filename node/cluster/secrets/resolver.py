"""Resolve the secret values of a replica, decrypting locally or fetching them from a member."""

import contextlib
from collections.abc import Callable, Collection, Iterable, Mapping
from typing import Final, Protocol

import trio

from consensus.state.cluster import ClusterState
from consensus.state.queries.secrets.own_secrets import is_own_name, own_secret_message, public_id, withheld
from consensus.state.queries.secrets.pins import allocation_pins, find_version, pins_of
from consensus.state.records.secrets import SecretRecord
from consensus.state.records.services import RevisionRecord
from node.cluster.secrets.encryption_interface import Vault
from node.cluster.secrets.spec_credentials import SpecCredentials
from node.core.secrets.credential_masking import KnownValues
from node.core.secrets.redaction import Redact, without_secrets
from orca.errors import NotAvailableError, OrcaError
from orca.model.ids import AllocationId, ProjectName, SecretId, ServiceId, display_name, split_service_id
from orca.model.secrets.references import find_secret, missing_secret, referenced_secrets, secrets_of, split_secret_id
from orca.model.spec.service import ServiceSpec

_CACHE_MAX: Final = 256
_RECALL_S: Final = 1.0
WITHHELD: Final = "[withheld: cannot redact secrets on this node]"


class SecretFetcher(Protocol):
    """Fetches secret values from another node."""

    async def ask(self, allocation: AllocationId, secrets: tuple[SecretId, ...]) -> Mapping[SecretId, bytes]:
        """Return all of `secrets` for a local allocation. Raises NotAvailableError."""
        ...

    async def ask_for_ingress(self, service: ServiceId, secrets: tuple[SecretId, ...]) -> Mapping[SecretId, bytes]:
        """Return the secrets that the ingress needs for `service`."""
        ...


class SecretValues:
    """Resolves the secrets that local replicas reference. `state` returns the current cluster state."""

    def __init__(
        self,
        state: Callable[[], ClusterState],
        vault: Vault,
        peers: SecretFetcher,
        credentials: SpecCredentials | None = None,
    ) -> None:
        self._credentials = credentials
        self._state = state
        self._vault = vault
        self._peers = peers
        self._of_ingress: dict[SecretId, tuple[int, bytes]] = {}
        self._given: dict[AllocationId, set[str]] = {}
        self._services: dict[AllocationId, ServiceId] = {}

    async def of(self, allocation: AllocationId, spec: ServiceSpec) -> dict[str, bytes]:
        """Return the value of every secret in `spec`, in the version that the allocation's revision pins, by name.

        Raises NotAvailableError for the first secret that is missing, cannot be decrypted, or is binary but used in an
        environment variable.
        """
        pins = allocation_pins(self._state(), allocation)
        ids = {name: pins[name].secret if name in pins else self._find(spec, name) for name in secrets_of(spec)}
        if not ids:
            return {}
        wanted = tuple(dict.fromkeys(ids.values()))
        self._check_not_own(display_name(spec.id), wanted)
        try:
            opened: Mapping[SecretId, bytes] = self.open_for(allocation, wanted)
        except NotAvailableError as own:
            try:
                opened = await self._peers.ask(allocation, wanted)
            except OrcaError as error:
                raise NotAvailableError(f"{own.message}; fetching from other nodes failed: {error.message}") from error
        for name, value in spec.env.items():
            for reference in referenced_secrets(value):
                _check_text(ids[reference], opened[ids[reference]], name)
        self._services[allocation] = spec.id
        self._given.setdefault(allocation, set()).update(one.decode(errors="replace") for one in opened.values())
        return {name: opened[secret] for name, secret in ids.items()}

    def of_revision(self, revision: RevisionRecord, state: ClusterState | None = None) -> dict[str, bytes]:
        """Like `of`, on a member and without a replica. `state` has the revision, if the present one does not."""
        state = state or self._state()
        spec = revision.spec
        found = {}
        pins = pins_of(state, revision)
        for name in secrets_of(spec):
            record = find_version(state, pins[name]) if name in pins else None
            record = record or state.secrets[self._find(spec, name)]
            self._check_not_own(display_name(spec.id), (record.id,))
            found[name] = self._decrypt(record)
        return found

    async def reveal(self, spec: ServiceSpec) -> ServiceSpec:
        """Return a stored spec with its credentials decrypted. Raises NotAvailableError."""
        return spec if self._credentials is None else await self._credentials.reveal(spec)

    async def redactor(self, allocation: AllocationId) -> Redact:
        """Return a function that removes the allocation's secrets, and the credentials of its project, from text.

        It is for the results of probes. A log may have the secrets of other services too; see `log_secrets`.
        """
        replica = self._state().allocations.get(allocation)
        service = self._services.get(allocation) if replica is None else replica.service
        given = await self.given_to(allocation)
        try:
            credentials = KnownValues() if service is None else self.credentials_of(split_service_id(service)[0])
        except NotAvailableError:
            return lambda _text: WITHHELD
        return lambda text: WITHHELD if given is None else credentials.mask_text(without_secrets(text, given))

    def credentials_of(self, project: ProjectName) -> KnownValues:
        """Return the credentials in the specs of `project`. Raises NotAvailableError."""
        return KnownValues() if self._credentials is None else self._credentials.known(project)

    async def given_to(self, allocation: AllocationId) -> tuple[str, ...] | None:
        """Return every value that the allocation was given, including outdated ones; None if those are unknown.

        For an allocation that predates this process, they are the pinned values.
        """
        state = self._state()
        replica = state.allocations.get(allocation)
        if replica is not None and allocation not in self._given:
            spec = state.spec_of(replica)
            if not secrets_of(spec):
                return ()
            with trio.move_on_after(_RECALL_S), contextlib.suppress(OrcaError):
                await self.of(allocation, spec)
        return tuple(self._given.get(allocation, ())) or None

    def forget(self, allocation: AllocationId) -> None:
        """Forget the values of a removed allocation."""
        self._given.pop(allocation, None)
        self._services.pop(allocation, None)

    async def of_ingress(self, service: ServiceId, secrets: tuple[SecretId, ...]) -> tuple[bytes, ...]:
        """Return the values of `secrets` for the ingress of `service`. Raises NotAvailableError."""
        self._check_not_own(display_name(service), secrets)
        try:
            return tuple(self.open(secret) for secret in secrets)
        except NotAvailableError:
            opened = await self._peers.ask_for_ingress(service, secrets)
        return tuple(opened[secret] for secret in secrets)

    async def named_by_ingress(self, service: ServiceId, name: str) -> bytes:
        """Return the secret that the ingress of `service` references as `name`, cached by version.

        Raises NotAvailableError.
        """
        record = self._state().services.get(service)
        if record is None:
            raise NotAvailableError(f"{service} no longer exists")
        secret = self._find(record.spec, name)
        version = self._state().secrets[secret].version
        kept = self._of_ingress.get(secret)
        if kept is None or kept[0] != version:
            value = (await self.of_ingress(service, (secret,)))[0]
            if len(self._of_ingress) >= _CACHE_MAX:
                self._of_ingress.clear()
            kept = self._of_ingress[secret] = (version, value)
        return kept[1]

    async def of_own(self, secret: SecretId) -> bytes:
        """Return an ACME certificate, webhook secret or registry login. Raises NotAvailableError."""
        self._check_not_own("the webhook", (secret,))  # as its credentials, which go to a host that its creator chose
        try:
            return self.open(secret)
        except NotAvailableError:
            return (await self._peers.ask_for_ingress(ServiceId(""), (secret,)))[secret]

    def readable_by(self, service: ServiceId | None) -> tuple[str, ...]:
        """Return the values that replicas of `service` may read, decoded as text. Raises NotAvailableError."""
        if service is None:
            return ()
        projects = {None, split_service_id(service)[0]}
        stored = (*self._state().secrets.values(), *self._state().secret_versions.values())
        found = [self._decrypt(one) for one in stored if split_secret_id(public_id(one.id))[0] in projects]
        return tuple(value.decode(errors="ignore") for value in found)

    def _check_not_own(self, user: str, secrets: Iterable[SecretId]) -> None:
        for secret in sorted(withheld(self._state()).intersection(secrets)):
            raise NotAvailableError(own_secret_message(user, split_secret_id(secret)[1]))

    def _find(self, spec: ServiceSpec, name: str) -> SecretId:
        if is_own_name(self._state(), spec.project, name):
            raise NotAvailableError(own_secret_message(display_name(spec.id), name))
        found = find_secret(spec.project, name, self._state().secrets.__contains__)
        if found is None:
            raise NotAvailableError(missing_secret(spec, name))
        return found

    def open_for(self, allocation: AllocationId, secrets: Collection[SecretId]) -> dict[SecretId, bytes]:
        """Decrypt `secrets` locally, in the versions that `allocation` pins, if any. Raises NotAvailableError."""
        self._check_not_own("the service", secrets)  # the asking node is not trusted to have checked
        state = self._state()
        pinned = {pin.secret: find_version(state, pin) for pin in allocation_pins(state, allocation).values()}
        return {one: self.open(one) if (found := pinned.get(one)) is None else self._decrypt(found) for one in secrets}

    def open(self, secret: SecretId) -> bytes:
        """Decrypt the present version of `secret` locally. Raises NotAvailableError."""
        record = self._state().secrets.get(secret)
        if record is None:
            raise NotAvailableError(f"the secret {secret} does not exist")
        return self._decrypt(record)

    def _decrypt(self, record: SecretRecord) -> bytes:
        return self._vault.open(record.id, record.key_version, record.ciphertext)


def _check_text(secret: SecretId, value: bytes, variable: str) -> None:
    try:
        is_text = "\0" not in value.decode()
    except UnicodeDecodeError:
        is_text = False
    if not is_text:
        raise NotAvailableError(
            f"the secret {secret} is not text and cannot be used in the variable {variable}; mount it as a file: "
            f'files = {{ "/run/secrets/{variable.lower()}" = {{ secret = "…" }} }}'
        )
