"""The node's gossip encryption keys: persisted in its store and changeable at runtime."""

import base64
import os
from collections.abc import Callable

from gossip.codec import Keyring
from gossip.codec.encryption import KEYS_MAX
from node.cluster.membership.gossip_state_store import GossipStore
from orca.config import GossipSection
from orca.errors import InvalidRequestError


class GossipKeyring:
    """A node's keyring; empty before `load` and when gossip is not encrypted."""

    def __init__(self, config: GossipSection, kept: GossipStore) -> None:
        self._config = config
        self._kept = kept
        self.codec_ring: Keyring | None = None
        """The keyring that encrypts and decrypts packets."""
        self._newest: bytes | None = None

    def load(self) -> None:
        """Load the stored keys and add the configured one. Blocks. Raises StoreCorruptError."""
        keys = list(self._kept.keys())
        if self._config.key and (raw := base64.b64decode(self._config.key)) not in keys:
            keys.append(raw)
        self.codec_ring = Keyring(keys, lambda: os.urandom(12)) if keys and self._config.encrypt else None

    @property
    def keys(self) -> tuple[bytes, ...]:
        """All keys, primary first."""
        return () if self.codec_ring is None else self.codec_ring.keys

    @property
    def offered(self) -> tuple[bytes, ...]:
        """The keys to give to a peer, starting with the newest, which is about to become primary."""
        if self._newest not in self.keys or self._newest is None:
            return self.keys
        return (self._newest, *(key for key in self.keys if key != self._newest))

    async def install(self, key: bytes) -> None:
        """Add and persist `key` for decryption. If the keyring is full, its last key is evicted."""
        self._newest = key
        await self._change(lambda ring: _install(ring, key))

    async def withdraw(self, key: bytes) -> None:
        """Remove `key` unless it has become primary."""
        self._newest = None
        await self._change(lambda ring: _withdraw(ring, key))

    async def use(self, key: bytes) -> None:
        """Make `key` the primary key."""
        await self._change(lambda ring: _use(ring, key))

    async def remove_others(self, key: bytes) -> None:
        """Remove all keys except `key`, unless another key has become primary."""
        await self._change(lambda ring: _remove_others(ring, key))

    async def _change(self, change: Callable[[Keyring], None]) -> None:
        if self.codec_ring is not None:
            change(self.codec_ring)
            await self._kept.save_keys(self.codec_ring.keys)


def _install(ring: Keyring, key: bytes) -> None:
    if key not in ring.keys and len(ring.keys) >= KEYS_MAX:
        ring.remove(ring.keys[-1])
    ring.install(key)


def _use(ring: Keyring, key: bytes) -> None:
    _install(ring, key)  # it may have been removed meanwhile
    ring.use(key)


def _withdraw(ring: Keyring, key: bytes) -> None:
    if ring.primary != key:
        ring.remove(key)


def _remove_others(ring: Keyring, key: bytes) -> None:
    for one in ring.keys if ring.primary == key else ():
        if one != key:
            ring.remove(one)


def raw_key(key: str) -> bytes:
    """Decode a base64 key, or generate one if `key` is empty. Raises InvalidRequestError."""
    if not key:
        return os.urandom(32)
    try:
        raw = base64.b64decode(key, validate=True)
    except ValueError:
        raw = b""
    if len(raw) not in {16, 24, 32}:
        raise InvalidRequestError("invalid key: must be 16, 24 or 32 bytes in base64")
    return raw
