"""Secrets of the node in memory."""

from collections.abc import Mapping

from orca.errors import NotFoundError
from orca.model.access.roles_and_ca_states import Author
from orca.model.deploys.requests import ServiceChange
from orca.model.ids import NodeId, ProjectName, RequestId, SecretId, StateRevision
from orca.model.images.registries import RegistryLoginView
from orca.model.secrets.views import SecretView
from orca.model.units import WallMs


class FakeSecrets:
    """Values in clear, as only a fake may keep them."""

    def __init__(self) -> None:
        self.values: dict[SecretId, bytes] = {}
        self.elsewhere: tuple[NodeId, ...] = ()

    def sealers(self) -> tuple[NodeId, ...]:
        return self.elsewhere

    def readable_by(self, service):
        return [one.decode() for one in self.values.values()]

    def list(self, project: ProjectName | None = None, *, is_limited=False) -> tuple[SecretView, ...]:
        return tuple(
            SecretView(
                id=one,
                version=StateRevision(1),
                created_at_ms=WallMs(1),
                updated_at_ms=WallMs(1),
                updated_by="ann",
            )
            for one in sorted(self.values)
            if project is None or one.startswith(f"{project}/")
        )

    async def set(
        self, values: Mapping[SecretId, bytes], *, request_id: RequestId, by: Author
    ) -> tuple[tuple[SecretId, ...], tuple[ServiceChange, ...]]:
        changed = tuple(sorted(one for one, value in values.items() if self.values.get(one) != value))
        self.values.update(values)
        return changed, ()

    async def set_own(self, secret, value, *, request_id, by):
        await self.set({secret: value}, request_id=request_id, by=by)
        return secret

    async def remove(self, secrets: tuple[SecretId, ...], *, request_id: RequestId, by: Author) -> None:
        for one in secrets:
            if self.values.pop(one, None) is None:
                raise NotFoundError(f"there is no secret {one}")

    async def rotate(self, *, by: Author) -> tuple[int, int]:
        return 2, len(self.values)


class FakeRegistries:
    """Registry logins in memory."""

    def __init__(self):
        self.logins = {}

    def list(self):
        return tuple(self.logins.values())

    async def login(self, registry, request, *, request_id, by):
        view = RegistryLoginView(registry=registry, project=request.project, updated_at_ms=0, updated_by=by.actor)
        self.logins[registry, request.project] = view

    async def logout(self, registry, project, *, request_id, by):
        self.logins.pop((registry, project), None)
