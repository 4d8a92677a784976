"""The interfaces through which alerts read and change services; `node.services` implements them."""

from typing import Protocol

from orca.model.access.roles_and_ca_states import Author
from orca.model.deploys.requests import (
    ChangeReply,
    DeployRequest,
    HistoryReply,
    RestartRequest,
    RollbackRequest,
    ScaleRequest,
)
from orca.model.ids import ProjectName, ServiceId, SpecRevision
from orca.model.services.views import ServiceReply, ServicesReply, StatusReply
from orca.model.spec.service import ServiceSpec


class ServiceReads(Protocol):
    """Reads of desired and observed state."""

    async def status(self) -> StatusReply:
        """Return all nodes and services."""

    async def services(self, project: ProjectName | None = None, only: tuple[ServiceId, ...] = ()) -> ServicesReply:
        """Return all services, those of `project`, or those in `only`, with the failover views of their projects."""

    def service(self, service: ServiceId) -> ServiceReply:
        """Return one service with its spec. Raises NotFoundError."""

    async def deployable_spec(self, service: ServiceId) -> ServiceSpec:
        """Return the current spec with its credentials, which the other methods mask."""

    def history(self, service: ServiceId) -> HistoryReply:
        """Return the revisions of a service. Raises NotFoundError."""

    def project_specs(self, project: ProjectName) -> tuple[ServiceSpec, ...]:
        """Return the current specs of a project."""

    def spec_at(self, service: ServiceId, revision: SpecRevision | None) -> ServiceSpec | None:
        """Return the spec of a revision, if it is retained."""


class ServiceChanges(Protocol):
    """The changes that automatic remediation may make."""

    async def begin_deploy(self) -> int:
        """Return a ticket, with which a deploy is rejected if its service has changed since."""

    async def deploy(self, request: DeployRequest, *, by: Author) -> ChangeReply:
        """Deploy specs."""

    async def scale(self, service: ServiceId, request: ScaleRequest, *, by: Author) -> ChangeReply:
        """Set the number of replicas."""

    async def restart(self, service: ServiceId, request: RestartRequest, *, by: Author) -> ChangeReply:
        """Restart all replicas."""

    async def rollback(self, service: ServiceId, request: RollbackRequest, *, by: Author) -> ChangeReply:
        """Roll back to an earlier revision."""
