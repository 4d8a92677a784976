"""API bodies for secrets. Responses never contain values."""

import msgspec

from orca.model.deploys.requests import ServiceChange
from orca.model.ids import RequestId, SecretId, ServiceId, StateRevision
from orca.model.observation import Observation
from orca.model.units import WallMs


class SecretView(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A secret, without its value. `users` are the services whose current spec uses it."""

    id: SecretId
    version: StateRevision
    created_at_ms: WallMs
    updated_at_ms: WallMs
    updated_by: str
    users: tuple[ServiceId, ...] = ()


class SecretsReply(msgspec.Struct, frozen=True, kw_only=True):
    """Secrets, sorted by ID."""

    observation: Observation
    secrets: tuple[SecretView, ...]


class SetSecretsRequest(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Sets secrets atomically: `<project>/<name>` (no project for cluster-wide) to the base64 value."""

    values: dict[SecretId, bytes]
    request_id: RequestId | None = None

    def __repr__(self) -> str:
        return f"SetSecretsRequest(values of {sorted(self.values)})"


class SecretsChangeReply(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """Result of changing secrets. `changes` lists the services whose replicas are replaced."""

    observation: Observation
    changed: tuple[SecretId, ...] = ()
    unchanged: tuple[SecretId, ...] = ()
    changes: tuple[ServiceChange, ...] = ()


class DataKeyReply(msgspec.Struct, frozen=True, kw_only=True):
    """The data key version after a rotation, and the number of re-encrypted secrets."""

    observation: Observation
    version: int
    secrets: int
