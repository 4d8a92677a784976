"""The gossip keyring: AES-GCM with 128, 192 or 256-bit keys, as in memberlist."""

from collections.abc import Callable, Sequence
from typing import Final

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from gossip.codec.go_msgpack import CodecError

KEY_LENGTHS: Final = (16, 24, 32)
KEYS_MAX: Final = 16
"""An undecryptable packet is tried with every key, so a large keyring makes junk traffic expensive."""
NONCE_BYTES: Final = 12
TAG_BYTES: Final = 16
OVERHEAD_BYTES: Final = 1 + NONCE_BYTES + TAG_BYTES
"""The overhead of encryption version 1, the only one written."""
_BLOCK_BYTES: Final = 16


class Keyring:
    """Decryption keys, the first of which is the primary key used for encryption.

    `nonce` must return twelve bytes that never repeat for a key. A secure random source is good for about 2^32 messages
    per key.
    """

    def __init__(self, keys: Sequence[bytes], nonce: Callable[[], bytes]) -> None:
        """Raise ValueError if there are no keys or a key has the wrong length."""
        if not keys:
            raise ValueError("a keyring needs at least one key")
        self._nonce = nonce
        self._keys: dict[bytes, AESGCM] = {}
        for key in keys:
            self.install(key)
        self._primary = bytes(keys[0])

    @property
    def primary(self) -> bytes:
        """The key used for encryption."""
        return self._primary

    @property
    def keys(self) -> tuple[bytes, ...]:
        """All keys, primary first."""
        return (self._primary, *(key for key in self._keys if key != self._primary))

    def install(self, key: bytes) -> None:
        """Add a decryption key; raise ValueError if its length is wrong or the keyring is full."""
        if len(key) not in KEY_LENGTHS:
            raise ValueError(f"key size must be 16, 24 or 32 bytes, not {len(key)}")
        if key in self._keys:
            return
        if len(self._keys) >= KEYS_MAX:
            raise ValueError(f"the keyring already holds {KEYS_MAX} keys; remove one first")
        self._keys[bytes(key)] = AESGCM(key)

    def use(self, key: bytes) -> None:
        """Make `key` the primary key; raise ValueError if it is not installed."""
        if key not in self._keys:
            raise ValueError("Requested key is not in the keyring")
        self._primary = bytes(key)

    def remove(self, key: bytes) -> None:
        """Remove `key` if it is installed; raise ValueError for the primary key."""
        if key == self._primary:
            raise ValueError("Removing the primary key is not allowed")
        self._keys.pop(key, None)

    def seal(self, plain: bytes, associated: bytes) -> bytes:
        """Encrypt `plain` with the primary key, authenticating `associated`."""
        nonce = self._nonce()
        return b"\x01" + nonce + self._keys[self._primary].encrypt(nonce, plain, associated)

    def open(self, sealed: bytes, associated: bytes) -> bytes:
        """Decrypt with any installed key; raise CodecError on failure."""
        if len(sealed) < OVERHEAD_BYTES:
            raise CodecError("truncated", f"{len(sealed)} bytes is too short for an encrypted message")
        version = sealed[0]
        if version > 1:
            raise CodecError("seal_version", f"unsupported encryption version {version}")
        nonce, body = sealed[1 : 1 + NONCE_BYTES], sealed[1 + NONCE_BYTES :]
        for key in self.keys:
            try:
                plain = self._keys[key].decrypt(nonce, body, associated)
            except InvalidTag:
                continue
            return plain if version else _unpadded(plain)
        raise CodecError("undecryptable", "no installed key can decrypt the message")


def _unpadded(plain: bytes) -> bytes:
    """Strip the PKCS#7 padding of version 0."""
    count = plain[-1] if plain else 0
    if not 1 <= count <= _BLOCK_BYTES or plain[-count:] != bytes((count,)) * count:
        raise CodecError("bad_padding")
    return plain[:-count]
