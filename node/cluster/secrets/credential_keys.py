"""The keys that encrypt the credentials within specs.

A credential key is an internal secret, so backups and data key rotations cover it. A worker has no data key, but must
restart its replicas alone. It therefore fetches each credential key, and stores it wrapped with its own node key.

Each data key gets a new credential key, so a removed node cannot read values that are first deployed after a rotation.
"""

import contextlib
import os
from collections.abc import Awaitable, Callable, Iterable
from typing import Final

import trio

from consensus.state.commands.spec_credentials import KEY_PREFIX, AddCredentialKey, key_secret
from node.cluster.pki.data_keys import DataKeys
from node.cluster.pki.envelope_encryption import DATA_KEY_BYTES
from node.core.state.proposer import Proposer
from node.core.tasks.wakeup import Wakeup
from node.store.lmdb_environment import Environment
from node.store.transaction import Database
from orca.errors import NotAvailableError, OrcaError, StoreCorruptError
from orca.model.ids import SecretId

POLL_S: Final = 1.0
_CATCH_UP_S: Final = 5.0
_CATCH_UP_POLL_S: Final = 0.05


class CredentialKeys:
    """Creates, fetches and caches the keys. `fetch` asks a member for a secret; `environment` stores it."""

    def __init__(
        self,
        proposer: Proposer,
        data_keys: DataKeys,
        environment: Environment | None,
        fetch: Callable[[SecretId], Awaitable[bytes]],
    ) -> None:
        self._proposer = proposer
        self._data_keys = data_keys
        self._environment = environment
        self._fetch = fetch
        self._keys: dict[bytes, bytes] = {}
        self._unsaved: dict[bytes, bytes] = {}

    def get(self, version: int) -> bytes:
        """Return a key without asking another node. Raises NotAvailableError."""
        name = self._local_name(version)
        if name not in self._keys:
            record = self._proposer.state.secrets[key_secret(version)]
            if self._data_keys.can_open(record.key_version):
                self._keys[name] = self._data_keys.open(record.id, record.key_version, record.ciphertext)
            elif self._environment and (wrapped := self._environment.read(lambda view: view.get(Database.LOCAL, name))):
                with contextlib.suppress(StoreCorruptError):  # it is fetched again
                    self._keys[name] = self._data_keys.unwrap_own(wrapped, version)
        if name not in self._keys:
            raise _missing(version)
        return self._keys[name]

    async def load(self, versions: Iterable[int]) -> None:
        """Make `get` succeed for `versions`. Raises NotAvailableError."""
        for version in versions:
            try:
                self.get(version)
            except NotAvailableError:
                key = await self._fetch(key_secret(version))
                with trio.move_on_after(_CATCH_UP_S):  # the member may have just created it
                    while key_secret(version) not in self._proposer.state.secrets:  # noqa: ASYNC110
                        await trio.sleep(_CATCH_UP_POLL_S)
                name = self._local_name(version)
                self._keys[name], self._unsaved[name] = key, self._data_keys.wrap_own(key, version)
                await self._save()

    async def current(self) -> int:
        """Return the version for new values, after creating or fetching its key. Raises NotAvailableError."""
        with trio.move_on_after(_CATCH_UP_S):  # a node that has just joined may not have the state yet
            while not self._data_keys.newest:  # noqa: ASYNC110
                await trio.sleep(_CATCH_UP_POLL_S)
        version = self._data_keys.newest
        await self.create_if_due(key_secret(version))
        await self.load((version,))
        return version

    async def create_if_due(self, secret: SecretId) -> None:
        """Create `secret` if it is the missing key for new values, and this node has the data key."""
        version, state = self._data_keys.newest, self._proposer.state
        is_due = secret == key_secret(version) and secret not in state.secrets
        if is_due and self._data_keys.can_open(version):
            _, ciphertext = self._data_keys.seal(secret, os.urandom(DATA_KEY_BYTES))
            at_ms = self._proposer.clock.wall()
            await self._proposer.commit(AddCredentialKey(at_ms=at_ms, version=version, ciphertext=ciphertext))

    async def run(self, decided: Wakeup) -> None:
        """Fetch new keys before they are needed, until cancelled. `decided` signals changes of the state."""
        while True:
            heard = decided.count
            is_loaded = False
            names = [secret for secret in self._proposer.state.secrets if secret.startswith(KEY_PREFIX)]
            with contextlib.suppress(OrcaError):  # a replica that needs the key reports the reason
                await self.load(int(name.removeprefix(KEY_PREFIX)) for name in names)
                is_loaded = True
            await self._save()

            await trio.sleep(POLL_S)
            if is_loaded and not self._unsaved:
                await decided.wait(heard)

    async def _save(self) -> None:
        """A full disk does not keep a replica from starting; `run` tries again."""
        with contextlib.suppress(OrcaError):
            for name in list(self._unsaved):
                await self._save_key(name)

    async def _save_key(self, name: bytes) -> None:
        if self._environment and (wrapped := self._unsaved.get(name)):
            await self._environment.write(lambda view: view.put(Database.LOCAL, name, wrapped))
            self._unsaved.pop(name, None)

    def _local_name(self, version: int) -> bytes:
        """A quorum recovery may discard a key and create another with its version, so the name includes the time."""
        record = self._proposer.state.secrets.get(key_secret(version))
        if record is None:
            raise _missing(version)
        return f"credential_key/{version}/{record.created_at_ms}".encode()


def _missing(version: int) -> NotAvailableError:
    return NotAvailableError(f"this node has not received credential key {version} yet", hint="try another node")
