"""Commands that encrypt the credentials within specs."""

from typing import Final

from consensus.state.commands.base import CommandPart, SystemCommand
from orca.model.ids import SecretId, ServiceId, SpecRevision
from orca.model.spec.service import ServiceSpec
from orca.model.units import WallMs

KEY_PREFIX: Final = "@credentials/"


def key_secret(version: int) -> SecretId:
    """Return the internal secret that holds a credential key."""
    return SecretId(f"{KEY_PREFIX}{version}")


class AddCredentialKey(SystemCommand, frozen=True, kw_only=True, tag="add_credential_key"):
    """Store credential key `version`, encrypted with the data key of the same version. The first one wins."""

    version: int
    ciphertext: bytes


class EncryptedRevision(CommandPart, frozen=True, kw_only=True):
    """The new form of a revision's spec. A service that was removed and created again repeats only the number."""

    revision: SpecRevision
    created_at_ms: WallMs
    template: str
    spec: ServiceSpec


class EncryptRevisions(SystemCommand, frozen=True, kw_only=True, tag="encrypt_revisions"):
    """Replace the specs of revisions in place. They keep their templates, and so their replicas."""

    service: ServiceId
    revisions: tuple[EncryptedRevision, ...]
