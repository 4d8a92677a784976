"""Request and response bodies of `/v1/registries`."""

import msgspec

from orca.model.ids import ProjectName, RequestId
from orca.model.images.registry_credentials import RegistryCredentials
from orca.model.observation import Observation
from orca.model.units import WallMs


class RegistryLoginRequest(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Credentials to store for `project`, or for every project. With `verify` the registry must accept them first."""

    credentials: RegistryCredentials
    project: ProjectName | None = None
    verify: bool = True
    request_id: RequestId | None = None


class RegistryLoginView(msgspec.Struct, frozen=True, kw_only=True):
    """A stored login, without its credentials. `project` is null if every project may use it."""

    registry: str
    project: ProjectName | None
    updated_at_ms: WallMs
    updated_by: str


class RegistriesReply(msgspec.Struct, frozen=True, kw_only=True):
    """The stored logins that the caller may see."""

    observation: Observation
    logins: tuple[RegistryLoginView, ...]
