"""The values that a copy needs, opened here or asked of a member."""

import contextlib
from collections.abc import Callable, Mapping
from typing import Final, Protocol

import trio

from consensus.state.cluster import ClusterState
from node.alerts.evidence import Redact, without_secrets
from node.secrets.vault import Vault
from orca.errors import NotAvailableError, OrcaError
from orca.model.ids import AllocationId, SecretId, ServiceId, split_service_id
from orca.model.secrets import find_secret, missing_secret, named_in, secrets_of, split_secret_id
from orca.model.spec import ServiceSpec

_KEPT_MAX: Final = 256
_RECALL_S: Final = 1.0
WITHHELD: Final = "[withheld: its secrets are unknown here]"


class AskPeers(Protocol):
    """Gives the values of secrets that a copy of this node uses, from another node."""

    async def ask(self, allocation: AllocationId, secrets: tuple[SecretId, ...]) -> Mapping[SecretId, bytes]:
        """All of them. Raises NotAvailableError."""
        ...

    async def ask_for_ingress(self, service: ServiceId, secrets: tuple[SecretId, ...]) -> Mapping[SecretId, bytes]:
        """The same of those that the ingress needs for a service."""
        ...


class SecretValues:
    """Opens what the specs of this node's copies name. `state` gives the replicated state of this moment."""

    def __init__(self, state: Callable[[], ClusterState], vault: Vault, peers: AskPeers) -> None:
        self._state = state
        self._vault = vault
        self._peers = peers
        self._of_ingress: dict[SecretId, tuple[int, bytes]] = {}
        self._given: dict[AllocationId, set[str]] = {}

    async def of(self, allocation: AllocationId, spec: ServiceSpec) -> dict[str, bytes]:
        """The value of every secret that `spec` names, by the name that it uses.

        Raises NotAvailableError naming the first secret that is not there, cannot be opened, or is to stand in
        the environment and is no text.
        """
        ids = {name: self._find(spec, name) for name in secrets_of(spec)}
        if not ids:
            return {}
        wanted = tuple(dict.fromkeys(ids.values()))
        try:
            opened: Mapping[SecretId, bytes] = {secret: self.open(secret) for secret in wanted}
        except NotAvailableError as own:
            try:
                opened = await self._peers.ask(allocation, wanted)
            except OrcaError as error:
                raise NotAvailableError(f"{own.message}; and from the others: {error.message}") from error
        for name, value in spec.env.items():
            for reference in named_in(value):
                _check_text(ids[reference], opened[ids[reference]], name)
        self._given.setdefault(allocation, set()).update(one.decode(errors="replace") for one in opened.values())
        return {name: opened[secret] for name, secret in ids.items()}

    async def redactor(self, allocation: AllocationId) -> Redact:
        """What takes the values that a copy of this node was given out of its words, also those changed since.

        Of a copy from before this node's start the present values are taken; without them nothing is let through.
        """
        state = self._state()
        copy = state.allocations.get(allocation)
        if copy is not None and allocation not in self._given:
            with trio.move_on_after(_RECALL_S), contextlib.suppress(OrcaError):
                if not await self.of(allocation, state.spec_of(copy)):
                    return lambda text: text
        values = tuple(self._given.get(allocation, ()))
        return lambda text: without_secrets(text, values) if values else WITHHELD

    def forget(self, allocation: AllocationId) -> None:
        """The copy is removed, and says nothing any more."""
        self._given.pop(allocation, None)

    async def of_ingress(self, service: ServiceId, secrets: tuple[SecretId, ...]) -> tuple[bytes, ...]:
        """The values of `secrets`, which belong to the certificate of `service`. Raises NotAvailableError."""
        try:
            return tuple(self.open(secret) for secret in secrets)
        except NotAvailableError:
            opened = await self._peers.ask_for_ingress(service, secrets)
        return tuple(opened[secret] for secret in secrets)

    async def named_by_ingress(self, service: ServiceId, name: str) -> bytes:
        """The value of the secret that the ingress of `service` calls `name`, kept while it stays the same.

        Raises NotAvailableError.
        """
        record = self._state().services.get(service)
        if record is None:
            raise NotAvailableError(f"{service} does not exist any more")
        secret = self._find(record.spec, name)
        version = self._state().secrets[secret].version
        kept = self._of_ingress.get(secret)
        if kept is None or kept[0] != version:
            value = (await self.of_ingress(service, (secret,)))[0]
            if len(self._of_ingress) >= _KEPT_MAX:
                self._of_ingress.clear()
            kept = self._of_ingress[secret] = (version, value)
        return kept[1]

    async def of_own(self, secret: SecretId) -> bytes:
        """A value that any node may need: a public certificate, webhook or registry login. Raises NotAvailableError."""
        try:
            return self.open(secret)
        except NotAvailableError:
            return (await self._peers.ask_for_ingress(ServiceId(""), (secret,)))[secret]

    def readable_by(self, service: ServiceId | None) -> tuple[str, ...]:
        """The values that copies of `service` may get, as far as they are text. Raises NotAvailableError."""
        if service is None:
            return ()
        projects = {None, split_service_id(service)[0]}
        found = [self.open(one) for one in self._state().secrets if split_secret_id(one)[0] in projects]
        return tuple(value.decode(errors="ignore") for value in found)

    def _find(self, spec: ServiceSpec, name: str) -> SecretId:
        found = find_secret(spec.project, name, self._state().secrets.__contains__)
        if found is None:
            raise NotAvailableError(missing_secret(spec, name))
        return found

    def open(self, secret: SecretId) -> bytes:
        """The value of `secret`, opened with this node's own key. Raises NotAvailableError."""
        record = self._state().secrets.get(secret)
        if record is None:
            raise NotAvailableError(f"the secret {secret} does not exist any more")
        return self._vault.open(secret, record.key_version, record.ciphertext)


def _check_text(secret: SecretId, value: bytes, variable: str) -> None:
    try:
        is_text = "\0" not in value.decode()
    except UnicodeDecodeError:
        is_text = False
    if not is_text:
        raise NotAvailableError(
            f"the secret {secret} is no text and cannot stand in the variable {variable}; mount it as a file: "
            f'files = {{ "/run/secrets/{variable.lower()}" = {{ secret = "…" }} }}'
        )
