"""Distribute the gossip encryption key over the mesh.

The state holds the key's version; a node with an older one fetches the key from a peer. There are two causes of a new
version:

- A node was removed. It knows the key, so the leader generates one that is never sent over gossip. Operators must
  install it on plain Serf agents.
- An operator ran `orca gossip keys rotate`. All gossip members, including agents, already have the key through Serf's
  key queries. Nodes that were offline or use a sidecar agent fetch it here.

If both happen concurrently the removal wins, because the removed node may have overheard the other key.
"""

import os
from collections.abc import Awaitable, Callable
from typing import Final, Protocol

import structlog
import trio

from consensus.state.cluster import ClusterState
from node.cluster.membership.keyring import GossipKeyring
from node.cluster.pki.local_key_store import OwnTrust
from node.cluster.pki.messages import GossipKeys
from orca.errors import ConflictError, NotAvailableError, OrcaError

_log = structlog.get_logger("orca.trust")
GOSSIP_KEY_BYTES: Final = 32
USE_AFTER_S: Final = 1.5
"""Delay before a new key becomes primary, during which other nodes fetch it."""
DROP_AFTER_S: Final = 3.5
"""Delay before old keys are dropped, which cuts off removed nodes."""
FETCHES_MAX: Final = 5


class ReplicaView(Protocol):
    """The subset of `ReplicaDriver` needed here."""

    @property
    def state(self) -> ClusterState:
        """The locally applied state."""
        ...

    @property
    def is_leader(self) -> bool:
        """Whether this node leads, and therefore generates new keys."""
        ...


class StoredCredentials(Protocol):
    """The subset of `NodeCredentials` needed here."""

    @property
    def own(self) -> OwnTrust:
        """The node's stored credentials, including its gossip key version."""
        ...


class KeySource(Protocol):
    """Fetches keys from other nodes; implemented by `PkiRpc`."""

    async def gossip_keys(self, version: int) -> GossipKeys:
        """Return the keys of a peer that has `version`. Raises NotAvailableError if none has."""
        ...


class ChangeOwn(Protocol):
    """Stores this node's key version."""

    def __call__(self, *, gossip_key_version: int) -> Awaitable[None]:
        """Write the version durably."""
        ...


class ChangeSettings(Protocol):
    """Proposes the key version as a cluster setting."""

    def __call__(self, *, version: int, removals: int | None) -> Awaitable[None]:
        """Propose the version. Raises ConflictError if it is taken, and proposal errors."""
        ...


class GossipKeyController:
    """Keeps one node's gossip key current. `wake` is called when `sync` has work to do."""

    def __init__(
        self,
        ring: GossipKeyring,
        credentials: StoredCredentials,
        service: KeySource,
        replica: ReplicaView,
        *,
        change_own: ChangeOwn,
        change_settings: ChangeSettings,
        wake: Callable[[], None],
    ) -> None:
        self._ring = ring
        self._credentials = credentials
        self._service = service
        self._replica = replica
        self._change_own = change_own
        self._change_settings = change_settings
        self._wake = wake
        self._offered_version = 0
        self._unrecorded: int | None = None
        self._failed_fetches = 0

    @property
    def offered(self) -> GossipKeys:
        """The keys to give to a peer, newest first, even if that key is not primary here yet."""
        return GossipKeys(keys=self._ring.offered, version=self._known_version)

    @property
    def version(self) -> int:
        """The current key version according to the local state."""
        return max(1, self._replica.state.settings.gossip_key_version)

    @property
    def _known_version(self) -> int:
        return max(self._offered_version, self._credentials.own.gossip_key_version)

    async def sync(self) -> None:
        """Record a rotation that is not in the state yet, or fetch a missing key. Raises OrcaError."""
        if self._unrecorded is not None:
            await self._record(self._unrecorded)
        elif self._lacks_key:
            await self._fetch()

    @property
    def has_work(self) -> bool:
        """Whether `sync` has anything to do."""
        return self._unrecorded is not None or self._lacks_key

    @property
    def _lacks_key(self) -> bool:
        return bool(self._ring.keys) and self._replica.state.settings.gossip_key_version > self._known_version

    @property
    def is_known_to_removed(self) -> bool:
        """Whether a node was removed since the current key was generated."""
        state = self._replica.state
        return bool(self._ring.keys) and state.settings.gossip_key_removals < len(state.revoked)

    async def rotate_for_removed(self) -> None:
        """On the leader, replace the key if a removed node knows it. Raises OrcaError."""
        if not self.is_known_to_removed:
            return
        removals = len(self._replica.state.revoked)
        version, key = self.version + 1, os.urandom(GOSSIP_KEY_BYTES)
        await self._ring.install(key)
        try:
            await self._change_settings(version=version, removals=removals)
        except OrcaError:
            await self._ring.withdraw(key)
            raise
        self._offered_version = version
        _log.info("rotating the gossip key after a node removal", version=version)
        await self._switch_to(key, version)

    async def rotated(self, key: bytes, since: int) -> None:
        """Record that all gossip members replaced key version `since` with `key`.

        Raises ConflictError if a node was removed meanwhile. After any other error, `sync` retries until it succeeds.
        """
        if not self._ring.keys:
            return
        for change in (self._ring.install, self._ring.use, self._ring.remove_others):
            await change(key)
        self._unrecorded = since + 1
        self._wake()
        await self._record(since + 1)

    async def _record(self, version: int) -> None:
        try:
            await self._change_settings(version=version, removals=None)
        except ConflictError as error:
            self._unrecorded = None
            raise ConflictError(
                "the gossip key was replaced concurrently, by a node removal or another rotation",
                hint="check `orca gossip keys list` and rotate again",
            ) from error
        self._unrecorded = None
        self._offered_version = version
        await self._change_own(gossip_key_version=version)

    async def _fetch(self) -> None:
        """Fetch the key from a peer. If none has it because its creator is gone, the leader generates another."""
        wanted = self._replica.state.settings.gossip_key_version
        try:
            found = await self._service.gossip_keys(wanted)
        except NotAvailableError:
            self._failed_fetches += 1
            if not self._replica.is_leader or self._failed_fetches < FETCHES_MAX:
                raise
            found = GossipKeys(keys=(os.urandom(GOSSIP_KEY_BYTES),), version=wanted)
        self._failed_fetches = 0
        for key in reversed(found.keys):
            await self._ring.install(key)
        self._offered_version = found.version
        await self._switch_to(found.keys[0], found.version)

    async def _switch_to(self, key: bytes, version: int) -> None:
        """Switch keys and store the version last, so that a node that crashes midway fetches the keys again."""
        await trio.sleep(USE_AFTER_S)
        await self._ring.use(key)
        await trio.sleep(DROP_AFTER_S - USE_AFTER_S)
        await self._ring.remove_others(key)
        await self._change_own(gossip_key_version=version)
