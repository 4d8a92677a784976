"""Project quotas, which limit total CPU, memory and replica count."""

from consensus.state.cluster import ClusterState
from consensus.state.commands.quotas import RemoveQuota, SetQuota
from consensus.state.handlers.quotas import project_usage
from consensus.state.records.projects import QuotaRecord
from node.core.state.freshness import StateReader
from node.core.state.proposer import Proposer
from orca.model.access.roles_and_ca_states import Author
from orca.model.ids import ProjectName, RequestId
from orca.model.projects.quotas import QuotaRequest, QuotasReply, QuotaView
from orca.model.units import Bytes, MilliCpu


class Quotas:
    """Sets, removes and lists quotas."""

    def __init__(self, proposer: Proposer, reader: StateReader) -> None:
        self._proposer = proposer
        self._reader = reader

    def list(self) -> QuotasReply:
        """Return all quotas, sorted by project."""
        state = self._proposer.state
        return self._reply(*(quota for _, quota in sorted(state.quotas.items())))

    async def set(self, project: ProjectName, request: QuotaRequest, *, by: Author) -> QuotasReply:
        """Set a project's quota; running replicas are not affected. Raises InvalidRequestError."""
        command = SetQuota(
            **self._proposer.stamp(by, request.request_id),
            project=project,
            cpu_milli=request.cpu_milli,
            memory_bytes=request.memory_bytes,
            copies=request.copies,
        )
        await self._proposer.commit(command)
        return self._reply(self._proposer.state.quotas.get(project))

    async def remove(self, project: ProjectName, request_id: RequestId | None, *, by: Author) -> QuotasReply:
        """Remove a project's quota. Raises NotFoundError."""
        held = self._proposer.state.quotas.get(project)
        command = RemoveQuota(
            **self._proposer.stamp(by, request_id),
            project=project,
        )
        await self._proposer.commit(command)
        return self._reply(held)

    def _reply(self, *quotas: QuotaRecord | None) -> QuotasReply:
        views = tuple(_view(self._proposer.state, one) for one in quotas if one is not None)
        return QuotasReply(observation=self._reader.observation(), quotas=views)


def _view(state: ClusterState, quota: QuotaRecord) -> QuotaView:
    claim = project_usage(state, quota.project)
    return QuotaView(
        project=quota.project,
        cpu_milli=None if quota.cpu_milli is None else MilliCpu(quota.cpu_milli),
        memory_bytes=None if quota.memory_bytes is None else Bytes(quota.memory_bytes),
        copies=quota.copies,
        cpu_milli_taken=claim.cpu_milli,
        memory_bytes_taken=claim.memory_bytes,
        copies_taken=claim.copies,
        unbound=max(
            0 if quota.cpu_milli is None else claim.cpu_unbound,
            0 if quota.memory_bytes is None else claim.memory_unbound,
        ),
    )
