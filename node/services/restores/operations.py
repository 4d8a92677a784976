"""Plan, begin, cancel and describe the restores of projects."""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass

from msgspec.structs import replace

from consensus.driver import ReplicaDriver
from consensus.state.cluster import ClusterState
from consensus.state.commands.restores import CancelRestore, ForgetReplacedData, RestoreProject
from consensus.state.queries.restores.former_services import former_revisions
from consensus.state.queries.restores.undone_releases import UndoneReleases
from consensus.state.queries.services.releases import services_of
from consensus.state.records.services import RevisionRecord
from node.app_data.history.rpc import ListSnapshots
from node.app_data.restores.sources import SNAPSHOTS, SourceFinder
from node.core.state.plan_digests import check_plan
from node.core.state.proposer import Proposer
from node.services.restores.plan_review import replaced_by_hand
from node.services.restores.planner import RestorePlanner
from node.services.restores.prerequisites import Prerequisites
from node.services.restores.release_choice import Goals
from node.services.restores.undone_warnings import risky_rollbacks
from node.services.restores.views import restore_points, restore_reply
from orca.errors import ConflictError, InvalidRequestError, NotFoundError
from orca.model.access.roles_and_ca_states import Author
from orca.model.ids import ProjectName, RequestId
from orca.model.restores.views import CancelRequest, RestorePlan, RestoreReply, RestoreRequest
from orca.model.spec.service import ServiceSpec


@dataclass(frozen=True, kw_only=True)
class RestoreOperations:
    """The API's operations on restores, which raise OrcaError.

    `check_revisions` rejects earlier revisions that the author may not run.
    """

    replica: ReplicaDriver
    proposer: Proposer
    sources: SourceFinder
    check_revisions: Callable[[Sequence[RevisionRecord], Author], None]
    check_ports: Callable[[Sequence[ServiceSpec]], Awaitable[object]]
    prerequisites: Prerequisites

    async def show(self, project: ProjectName, *, with_snapshots: bool = False) -> RestoreReply:
        """Return the project's latest restore."""
        state = self.proposer.state
        now_ms = self.proposer.clock.wall()
        _require_project(state, project)
        reply = restore_reply(state, project, now_ms)
        if UndoneReleases(state, project):
            reply = replace(reply, has_undone_release=True, risky_rollbacks=tuple(risky_rollbacks(state, project)))
        if not with_snapshots:
            return reply

        history = None
        group = state.failover.get(project)
        if group is not None and group.has_snapshots:
            response = await self.sources.history.call(group.owner, ListSnapshots(group=group.id))
            history = response.history
        return replace(reply, snapshots=restore_points(state, project, history, now_ms))

    async def plan(self, project: ProjectName, request: RestoreRequest, by: Author) -> RestorePlan:
        """Return what `restore` would do."""
        plan, _, _ = await self._checked_plan(project, request, by)
        return plan

    async def restore(self, project: ProjectName, request: RestoreRequest, by: Author) -> RestoreReply:
        """Begin a restore. It goes on by itself."""
        # A repeated request would otherwise be rejected because of the restore that it has begun.
        if request.request_id is not None:
            await self.replica.read_barrier()
            latest = self.proposer.state.restores.get(project)
            if latest is not None and latest.id == request.request_id:
                return await self.show(project)

        plan, goals, revisions = await self._checked_plan(project, request, by)
        check_plan("restore", request.plan, plan.digest)
        has_chosen = request.keeps_secrets or request.returns_secrets
        if not has_chosen and (names := replaced_by_hand(self.proposer.state, revisions)):
            raise ConflictError(
                f"a new value was set by hand for {', '.join(names)} since then; nothing was changed",
                hint="add --keep-secrets if the earlier value has leaked or was revoked, or --earlier-secrets if the "
                "data needs it, as a database needs its password",
            )

        stamp = self.proposer.stamp(by, request.request_id)
        command = RestoreProject(
            **stamp,
            project=project,
            sources=plan.sources,
            goals=goals,
            release=plan.present_release,
            only_volume=plan.volume,
            is_undo=request.is_undo,
        )
        await self.proposer.commit(command)
        return await self.show(project)

    async def cancel(self, project: ProjectName, request: CancelRequest, by: Author) -> RestoreReply:
        """End the running restore with the data from before it."""
        stamp = self.proposer.stamp(by, request.request_id)
        await self.proposer.commit(CancelRestore(**stamp, project=project, gives_up=request.gives_up))
        return await self.show(project)

    async def forget(
        self, project: ProjectName, request_id: RequestId | None, by: Author, *, with_history: bool = False
    ) -> RestoreReply:
        """Give up the data that restores have replaced, and `with_history` the snapshots of a removed project."""
        stamp = self.proposer.stamp(by, request_id)
        await self.proposer.commit(ForgetReplacedData(**stamp, project=project, with_history=with_history))
        return restore_reply(self.proposer.state, project, self.proposer.clock.wall())

    async def _checked_plan(
        self, project: ProjectName, request: RestoreRequest, by: Author
    ) -> tuple[RestorePlan, Goals, list[RevisionRecord]]:
        """Return the plan, the goals and their revisions, if the author may run that code and the cluster still can."""
        targets = (request.at_ms is not None, request.before_release is not None, bool(request.backup), request.is_undo)
        if sum(targets) != 1:
            raise InvalidRequestError("name exactly one of a time, a deploy, a backup, or the undoing of a restore")
        if request.keeps_secrets and request.returns_secrets:
            raise InvalidRequestError("--keep-secrets and --earlier-secrets contradict each other; give only one")
        if request.backup and request.source == SNAPSHOTS:
            raise InvalidRequestError("a backup is in the repository; remove `--from snapshots`")

        await self.replica.read_barrier()
        _require_project(self.proposer.state, project)
        planner = RestorePlanner(self.sources, project, request)
        plan, goals, revisions = await planner.plan()

        self.check_revisions(revisions, by)
        await self.check_ports([revision.spec for revision in revisions])
        restored_volumes = {source.volume for source in plan.sources}
        await self.prerequisites.check(planner.starting_specs(goals, revisions), restored_volumes)
        return plan, goals, revisions


def _require_project(state: ClusterState, project: ProjectName) -> None:
    if not services_of(state, project) and not former_revisions(state, project) and project not in state.failover:
        raise NotFoundError(f"there is no project {project[:80]!r}", hint="if it was removed, deploy it first")
