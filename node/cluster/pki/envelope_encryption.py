"""Encrypt content with a data key, and wrap data keys for a node. No I/O: nonces and key pairs are arguments.

A ciphertext is a 12-byte nonce, the encrypted content and a tag (AES-256-GCM). Its purpose, subject and key version are
associated data, so one ciphertext cannot be substituted for another.

A data key is wrapped with an ephemeral X25519 pair: HKDF-SHA256 over the shared secret and both public keys yields a
single-use key and nonce. The cluster, node and version are associated data.
"""

from typing import Final

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey, X25519PublicKey
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

from orca.errors import StoreCorruptError
from orca.model.ids import ClusterId, NodeId

DATA_KEY_BYTES: Final = 32
NONCE_BYTES: Final = 12
PUBLIC_BYTES: Final = 32


def encrypt_content(key: bytes, content: bytes, *, purpose: str, subject: str, version: int, nonce: bytes) -> bytes:
    """Encrypt `content` with data key `version`. `nonce` is 12 random bytes, never reused with this key."""
    assert len(nonce) == NONCE_BYTES, f"invalid nonce length {len(nonce)}"
    return nonce + AESGCM(key).encrypt(nonce, content, _associated_data("seal", purpose, subject, str(version)))


def decrypt_content(key: bytes, sealed: bytes, *, purpose: str, subject: str, version: int) -> bytes:
    """Decrypt content. Raises StoreCorruptError unless purpose, subject and version match."""
    try:
        return AESGCM(key).decrypt(
            sealed[:NONCE_BYTES], sealed[NONCE_BYTES:], _associated_data("seal", purpose, subject, str(version))
        )
    except (InvalidTag, ValueError) as error:
        raise StoreCorruptError(
            f"cannot decrypt the {purpose} of {subject} with data key {version}: it is corrupt or was encrypted "
            "for another purpose; set it again"
        ) from error


def wrap_key(
    data_key: bytes, recipient: bytes, *, ephemeral: X25519PrivateKey, cluster: ClusterId, node: NodeId, version: int
) -> bytes:
    """Wrap `data_key` for the public key `recipient`. `ephemeral` must be used only once."""
    public = ephemeral.public_key().public_bytes_raw()
    shared = ephemeral.exchange(X25519PublicKey.from_public_bytes(recipient))
    key, nonce = _derive(shared, public, recipient)
    return public + AESGCM(key).encrypt(nonce, data_key, _associated_data("wrap", cluster, node, str(version)))


def unwrap_key(wrapped: bytes, private: X25519PrivateKey, *, cluster: ClusterId, node: NodeId, version: int) -> bytes:
    """Unwrap a data key. Raises StoreCorruptError unless it was wrapped for this node, cluster and version."""
    public, content = wrapped[:PUBLIC_BYTES], wrapped[PUBLIC_BYTES:]
    try:
        shared = private.exchange(X25519PublicKey.from_public_bytes(public))
        key, nonce = _derive(shared, public, private.public_key().public_bytes_raw())
        return AESGCM(key).decrypt(nonce, content, _associated_data("wrap", cluster, node, str(version)))
    except (InvalidTag, ValueError) as error:
        raise StoreCorruptError(
            f"data key {version} is corrupt or was not wrapped for {node} of {cluster}; another member must wrap "
            "it again"
        ) from error


def _derive(shared: bytes, ephemeral: bytes, recipient: bytes) -> tuple[bytes, bytes]:
    made = HKDF(
        algorithm=SHA256(), length=DATA_KEY_BYTES + NONCE_BYTES, salt=ephemeral + recipient, info=b"orca data key"
    ).derive(shared)
    return made[:DATA_KEY_BYTES], made[DATA_KEY_BYTES:]


def _associated_data(*parts: str) -> bytes:
    """Encode associated data with length prefixes, so that different parts never yield the same bytes."""
    return b"".join(len(part.encode()).to_bytes(4, "big") + part.encode() for part in ("orca", *parts))
