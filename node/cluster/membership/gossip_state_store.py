"""Gossip state that survives a restart: peers, clocks, this node's incarnation and the keyring."""

from typing import Final

import msgspec

from gossip.serf import PersistPeers
from node.store.checksums import add_checksum, verify_checksum
from node.store.lmdb_environment import Environment
from node.store.transaction import Database, WriteView
from orca.errors import UNREADABLE, StoreCorruptError

_PEERS: Final = b"gossip/peers"
_KEYS: Final = b"gossip/keys"


class GossipStore:
    """Gossip records in the node's store."""

    def __init__(self, environment: Environment) -> None:
        self._environment = environment

    def peers(self) -> PersistPeers | None:
        """Return the last saved peers; None if there are none or they are unreadable.

        Losing them only slows down rejoining, so corruption must not prevent startup.
        """
        record = self._read(_PEERS)
        if record is None:
            return None
        try:
            return msgspec.msgpack.decode(verify_checksum(record, "the known peers", salt=_PEERS), type=PersistPeers)
        except (*UNREADABLE, StoreCorruptError):
            return None

    async def save_peers(self, peers: PersistPeers) -> None:
        """Save the peers. Raises StoreFullError."""
        record = add_checksum(msgspec.msgpack.encode(peers), salt=_PEERS)

        def write(view: WriteView) -> None:
            view.put(Database.LOCAL, _PEERS, record)

        await self._environment.write(write)

    def keys(self) -> tuple[bytes, ...]:
        """Return the saved keys, primary first; empty if there are none. Raises StoreCorruptError."""
        record = self._read(_KEYS)
        if record is None:
            return ()
        try:
            return msgspec.msgpack.decode(
                verify_checksum(record, "the gossip keys", salt=_KEYS), type=tuple[bytes, ...]
            )
        except UNREADABLE as error:
            raise StoreCorruptError(f"cannot read the gossip keys in {self._environment.data_path}") from error

    def save_keys_blocking(self, keys: tuple[bytes, ...]) -> None:
        """Save the keys durably. Blocks for one write. Raises StoreFullError."""
        self._environment.write_blocking(lambda view: self.put_keys(view, keys))

    async def save_keys(self, keys: tuple[bytes, ...]) -> None:
        """Save the keys without blocking the event loop."""
        await self._environment.write(lambda view: self.put_keys(view, keys))

    def put_keys(self, view: WriteView, keys: tuple[bytes, ...]) -> None:
        """Save the keys within a transaction."""
        view.put(Database.LOCAL, _KEYS, add_checksum(msgspec.msgpack.encode(keys), salt=_KEYS))

    def _read(self, key: bytes) -> bytes | None:
        return self._environment.read(lambda view: view.get(Database.LOCAL, key))
