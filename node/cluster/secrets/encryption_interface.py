"""The interface for encrypting and decrypting secret values."""

from typing import Protocol

from orca.model.ids import SecretId


class Vault(Protocol):
    """Encrypts with the cluster's data key, binding each ciphertext to its secret's ID."""

    def seal(self, secret: SecretId, value: bytes) -> tuple[int, bytes]:
        """Encrypt a value; return the data key version and the ciphertext.

        Raises NotAvailableError if this node has no data key.
        """
        ...

    def open(self, secret: SecretId, key_version: int, ciphertext: bytes) -> bytes:
        """Decrypt a value.

        Raises NotAvailableError without that data key, StoreCorruptError if the ciphertext is not this secret's.
        """
        ...
