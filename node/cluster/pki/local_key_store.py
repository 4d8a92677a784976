"""The node's keys and certificate in its local store. Only the certificate ever leaves the node."""

from typing import Final

import msgspec
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey

from node.cluster.pki.cluster_ca import encode_key
from node.cluster.pki.messages import PeerAddress
from node.store.checksums import add_checksum, verify_checksum
from node.store.lmdb_environment import Environment
from node.store.transaction import Database, ReadView, WriteView
from orca.errors import UNREADABLE, StoreCorruptError
from orca.model.ids import NodeId
from orca.model.units import WallMs
from orca.timing.clock_rng_ids import IdSource

_KEYS: Final = b"trust/keys"
_OWN: Final = b"trust/own"
_REMOVAL: Final = b"trust/removal"
_FOUNDING: Final = b"trust/founding"


class NodeKeys(msgspec.Struct, frozen=True, kw_only=True):
    """A node's ID and keys, generated once: P-256 for TLS (DER) and X25519 for unwrapping data keys."""

    node: NodeId
    tls_key: bytes
    wrap_key: bytes

    @property
    def wrap_public(self) -> bytes:
        """The public key that data keys are wrapped for."""
        return X25519PrivateKey.from_private_bytes(self.wrap_key).public_key().public_bytes_raw()

    def __repr__(self) -> str:
        return f"NodeKeys(node={self.node})"


class OwnTrust(msgspec.Struct, frozen=True, kw_only=True):
    """The node's certificate and the CAs that it trusted when it joined.

    `peers` and `gossip_key_version` are the peer addresses and the gossip key version that it received.
    `identifies_local_users` is the cluster's default for loopback access. It is fixed when the cluster is created and
    passed on by joins and backups, so that a node knows it before it has any replicated state.
    """

    certificate: bytes
    authorities: tuple[bytes, ...]
    cross: tuple[bytes, ...] = ()
    peers: tuple[PeerAddress, ...] = ()
    gossip_key_version: int = 0
    has_left: bool = False
    identifies_local_users: bool = False


class RemovalRecord(msgspec.Struct, frozen=True, kw_only=True):
    """The cluster has removed this node. `notes` say what became of its replicas and data, finally if `is_complete`."""

    reason: str
    notes: tuple[str, ...] = ()
    is_complete: bool = False


class BootstrapKeys(msgspec.Struct, frozen=True, kw_only=True):
    """Bootstrap keys that are not in the cluster state yet; deleted once they are."""

    authority_key: bytes
    data_key: bytes
    made_at_ms: WallMs

    def __repr__(self) -> str:
        return "Founding()"


def make_keys(node: NodeId) -> NodeKeys:
    """Generate keys for `node`."""
    return NodeKeys(
        node=node,
        tls_key=encode_key(ec.generate_private_key(ec.SECP256R1())),
        wrap_key=X25519PrivateKey.generate().private_bytes_raw(),
    )


class KeyStore:
    """PKI records in the node's store. Writes are durable, block unless async, and raise StoreFullError."""

    def __init__(self, environment: Environment) -> None:
        self._environment = environment

    def load_or_create_keys(self, ids: IdSource, node: NodeId | None = None) -> NodeKeys:
        """Load the keys, or generate them for `node` or for a new ID. Raises StoreCorruptError."""
        made = make_keys(node or NodeId(f"n-{ids.fresh()}"))

        def start(view: WriteView) -> NodeKeys:
            kept = self._read(view, _KEYS, NodeKeys)
            if kept is None:
                self._put(view, _KEYS, made)
            return kept or made

        return self._environment.write_blocking(start)

    def own(self) -> OwnTrust | None:
        """Return the credentials; None if the node never joined a cluster. Raises StoreCorruptError."""
        return self._environment.read(lambda view: self._read(view, _OWN, OwnTrust))

    def put_own(self, view: WriteView, own: OwnTrust) -> None:
        """Save the credentials within a transaction."""
        self._put(view, _OWN, own)

    def founding(self) -> BootstrapKeys | None:
        """Return the bootstrap keys; None once they are in the state. Raises StoreCorruptError."""
        return self._environment.read(lambda view: self._read(view, _FOUNDING, BootstrapKeys))

    def start_founding(self, made: BootstrapKeys, own: OwnTrust) -> None:
        """Save the bootstrap keys and credentials in one write, unless bootstrap keys already exist."""

        def start(view: WriteView) -> None:
            if self._read(view, _FOUNDING, BootstrapKeys) is None:
                self._put(view, _FOUNDING, made)
                self._put(view, _OWN, own)

        self._environment.write_blocking(start)

    async def forget_founding(self) -> None:
        """Delete the bootstrap keys, the last plaintext record of the CA key."""

        def forget(view: WriteView) -> None:
            view.delete(Database.LOCAL, _FOUNDING)

        await self._environment.write(forget)

    async def save_own(self, own: OwnTrust) -> None:
        """Save the credentials without blocking the event loop."""
        await self._environment.write(lambda view: self.put_own(view, own))

    def removal(self) -> RemovalRecord | None:
        """Return the record of this node's removal, if there is one. Raises StoreCorruptError."""
        return self._environment.read(lambda view: self._read(view, _REMOVAL, RemovalRecord))

    async def save_removal(self, record: RemovalRecord) -> None:
        """Save the record of this node's removal."""
        await self._environment.write(lambda view: self._put(view, _REMOVAL, record))

    def _put(self, view: WriteView, key: bytes, record: msgspec.Struct) -> None:
        view.put(Database.LOCAL, key, add_checksum(msgspec.msgpack.encode(record), salt=key))

    def _read[T: msgspec.Struct](self, view: ReadView, key: bytes, kind: type[T]) -> T | None:
        record = view.get(Database.LOCAL, key)
        if record is None:
            return None
        what = f"{key.decode()} in {self._environment.data_path}"
        try:
            return msgspec.msgpack.decode(verify_checksum(record, what, salt=key), type=kind)
        except UNREADABLE as error:
            raise StoreCorruptError(f"cannot read {what}: {error}") from error
