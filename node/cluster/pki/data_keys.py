"""Unwrap the cluster's data keys, and encrypt secrets and CA private keys with them."""

import os
from collections.abc import Callable
from typing import Final

from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey

from consensus.state.cluster import ClusterState
from consensus.state.commands import PutAuthority, PutIngressAuthority
from consensus.state.records.access import AuthorityRecord
from node.cluster.pki.cluster_ca import Authority
from node.cluster.pki.envelope_encryption import NONCE_BYTES, decrypt_content, encrypt_content, unwrap_key, wrap_key
from node.cluster.pki.local_key_store import BootstrapKeys, NodeKeys
from node.cluster.pki.rotation_policy import Wrapping, signing_authority
from orca.errors import NotAvailableError
from orca.model.ids import ClusterId, NodeId, RequestId, SecretId
from orca.model.units import WallMs

_SECRET: Final = "secret"  # noqa: S105 - a purpose label
_AUTHORITY: Final = "private key of the CA"  # these labels are associated data: never change them
_INGRESS: Final = "private key of the CA of the ingress"


class DataKeys:
    """Unwraps data keys with this node's private key and caches them, in memory only."""

    def __init__(self, cluster: ClusterId, keys: NodeKeys, state: Callable[[], ClusterState]) -> None:
        self.cluster = cluster
        self._keys = keys
        self._state = state
        self._opened: dict[int, tuple[bytes, bytes]] = {}

    @property
    def node(self) -> NodeId:
        """The node whose key unwraps them."""
        return self._keys.node

    @property
    def newest(self) -> int:
        """The newest key version; 0 if there is none."""
        return max(self._state().data_keys, default=0)

    def can_open(self, version: int) -> bool:
        """Return whether key `version` is wrapped for this node."""
        record = self._state().data_keys.get(version)
        return record is not None and self._keys.node in record.wrapped

    @property
    def can_sign(self) -> bool:
        """Whether this node can decrypt the signing CA's key."""
        record = signing_authority(self._state())
        return record is not None and self.can_open(record.key_version)

    def key(self, version: int) -> bytes:
        """Return data key `version`. Raises NotAvailableError if it is not wrapped for this node."""
        record = self._state().data_keys.get(version)
        wrapped = None if record is None else record.wrapped.get(self._keys.node)
        if record is None or wrapped is None:
            raise NotAvailableError(
                f"this node has no access to data key {version}: it is a worker, or has just joined and will "
                "receive the key within seconds",
                hint="try another node",
            )
        kept = self._opened.get(version)
        if kept is None or kept[0] != wrapped:
            kept = self._opened[version] = (wrapped, self.unwrap_own(wrapped, version))
        return kept[1]

    def unwrap_own(self, wrapped: bytes, version: int) -> bytes:
        """Unwrap a key that was wrapped for this node. Raises StoreCorruptError."""
        private = X25519PrivateKey.from_private_bytes(self._keys.wrap_key)
        return unwrap_key(wrapped, private, cluster=self.cluster, node=self._keys.node, version=version)

    def wrap_own(self, key: bytes, version: int) -> bytes:
        """Wrap a key for this node."""
        return self.wrap(key, self._keys.wrap_public, self._keys.node, version)

    def wrap(self, key: bytes, recipient: bytes, node: NodeId, version: int) -> bytes:
        """Wrap data key `version` so that only `node` can unwrap it."""
        ephemeral = X25519PrivateKey.generate()
        return wrap_key(key, recipient, ephemeral=ephemeral, cluster=self.cluster, node=node, version=version)

    def wrap_all(self, due: Wrapping) -> dict[NodeId, bytes]:
        """Wrap a key for the nodes in `due`. Raises NotAvailableError if this node cannot unwrap it."""
        key = self.key(due.version)
        return {node: self.wrap(key, recipient, node, due.version) for node, recipient in due.wrap_for.items()}

    # ---------------------------------------------------------------------------------- secrets

    def seal(self, secret: SecretId, value: bytes) -> tuple[int, bytes]:
        """Encrypt a secret; return the data key version and the ciphertext. Raises NotAvailableError."""
        version = self.newest
        return version, self._encrypt(self.key(version), value, _SECRET, secret, version)

    def open(self, secret: SecretId, key_version: int, ciphertext: bytes) -> bytes:
        """Decrypt a secret. Raises NotAvailableError without the key, StoreCorruptError for a wrong ciphertext."""
        return decrypt_content(self.key(key_version), ciphertext, purpose=_SECRET, subject=secret, version=key_version)

    # -------------------------------------------------------------------------------------- CAs

    def signing(self) -> Authority:
        """Return the signing CA with its private key. Raises NotAvailableError if this node cannot decrypt it."""
        record = signing_authority(self._state())
        if record is None:
            raise NotAvailableError("the cluster has no CA yet: bootstrap is still in progress")
        return Authority(cluster=self.cluster, certificate=record.certificate, key=self._authority_key(record))

    @property
    def can_sign_for_ingress(self) -> bool:
        """Whether this node can decrypt the ingress CA's key."""
        record = self._state().ingress_authority
        return record is not None and self.can_open(record.key_version)

    def ingress_signing(self) -> Authority:
        """Return the ingress CA with its private key. Raises NotAvailableError if this node cannot decrypt it."""
        record = self._state().ingress_authority
        if record is None:
            raise NotAvailableError("the cluster has no ingress CA yet: the leader is about to create it")
        key = self._authority_key(record, _INGRESS)
        return Authority(cluster=self.cluster, certificate=record.certificate, key=key)

    def _authority_key(self, record: AuthorityRecord, purpose: str = _AUTHORITY) -> bytes:
        return decrypt_content(
            self.key(record.key_version),
            record.sealed_key,
            purpose=purpose,
            subject=record.fingerprint,
            version=record.key_version,
        )

    def reencrypt_authority(self, record: AuthorityRecord) -> bytes:
        """Re-encrypt a CA's private key with the newest data key. Raises NotAvailableError."""
        version = self.newest
        return self._encrypt(self.key(version), self._authority_key(record), _AUTHORITY, record.fingerprint, version)

    def put_authority(
        self, authority: Authority, *, at_ms: WallMs, actor: str, request_id: RequestId, cross: bytes = b"",
        origin: str = "", founding: BootstrapKeys | None = None,
    ) -> PutAuthority:  # fmt: skip
        """Build the command that stores a CA with its encrypted key. `founding` supplies the data key at bootstrap."""
        version = 1 if founding is not None else self.newest
        key = self.key(version) if founding is None else founding.data_key
        return PutAuthority(
            request_id=request_id,
            at_ms=at_ms,
            actor=actor,
            origin=origin,
            authority=authority.fingerprint,
            certificate=authority.certificate,
            sealed_key=self._encrypt(key, authority.key, _AUTHORITY, authority.fingerprint, version),
            key_version=version,
            cross=cross,
        )

    def put_ingress_authority(
        self, authority: Authority, *, at_ms: WallMs, actor: str, request_id: RequestId
    ) -> PutIngressAuthority:
        """Build the command that stores the ingress CA. Raises NotAvailableError."""
        version = self.newest
        return PutIngressAuthority(
            request_id=request_id,
            at_ms=at_ms,
            actor=actor,
            authority=authority.fingerprint,
            certificate=authority.certificate,
            sealed_key=self._encrypt(self.key(version), authority.key, _INGRESS, authority.fingerprint, version),
            key_version=version,
        )

    @staticmethod
    def _encrypt(key: bytes, content: bytes, purpose: str, subject: str, version: int) -> bytes:
        nonce = os.urandom(NONCE_BYTES)
        return encrypt_content(key, content, purpose=purpose, subject=subject, version=version, nonce=nonce)
