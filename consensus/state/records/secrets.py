"""Records of encrypted secrets and their data keys."""

from consensus.state.records.base import Record
from consensus.state.records.services import SecretPin
from orca.model.ids import NodeId, SecretId, StateRevision
from orca.model.units import WallMs


class DataKeyRecord(Record, frozen=True, kw_only=True):
    """A version of the key that encrypts secrets, wrapped for each node that may use it.

    `is_exposed` means that a removed node had access to it, so it must be rotated.
    """

    version: int
    created_at_ms: WallMs
    wrapped: dict[NodeId, bytes]
    is_exposed: bool = False


class SecretRecord(Record, frozen=True, kw_only=True):
    """An encrypted value. `version` is the state revision that set it, so it identifies the value.

    `is_deployed` (schema 3) means that the value came with a deploy.
    """

    id: SecretId
    version: StateRevision
    key_version: int
    ciphertext: bytes
    created_at_ms: WallMs
    updated_at_ms: WallMs
    updated_by: str
    is_deployed: bool = False

    @property
    def pin(self) -> SecretPin:
        """The reference to this version."""
        return SecretPin(secret=self.id, version=self.version)
