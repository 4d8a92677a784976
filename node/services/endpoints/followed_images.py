"""The images that projects follow: `/v1/updates` and `/v1/projects/{project}/updates`."""

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Any, Final

from consensus.state.commands.following import SkipImages
from consensus.state.queries.updates.following import new_images
from consensus.state.queries.updates.status import running_update
from node.api.permissions import DEPLOYER, VIEWER, Permission, Scope
from node.api.query_param_types import ProjectQuery
from node.api.routing import CHANGE_ERRORS, Call, NoBody, NoQuery, route
from node.core.state.freshness import StateReader
from node.core.state.proposer import Proposer
from node.services.updates.following.driver import Follower
from node.services.updates.following.views import image_views
from node.services.updates.obstacles import passing_obstacle
from node.services.updates.progress import queued_view
from orca.errors import ConflictError, NotFoundError
from orca.model.deploys.requests import ChangeReply, ChangeRequest
from orca.model.ids import ProjectName
from orca.model.updates.following import ApplyImagesRequest, UpdatesReply

_action: Final = partial(route, "POST", tag="deploys", errors=CHANGE_ERRORS, variables={"project": "Project name"})


@dataclass(frozen=True)
class FollowedImageEndpoints:
    """Routes that list, check, apply and skip new images."""

    follower: Follower
    proposer: Proposer
    reader: StateReader

    @route("GET", "/v1/updates", Permission(VIEWER, Scope.LIST), tag="deploys", summary="List followed images")
    async def list_updates(self, call: Call[ProjectQuery, NoBody]) -> UpdatesReply:
        return self._reply(call.caller.can_access)

    @_action(
        "/v1/projects/{project}/updates/check",
        Permission(DEPLOYER, Scope.PATH, action="check_images", is_audited_here=True),
        summary="Ask the registries for new images now",
    )
    async def check_images(self, call: Call[NoQuery, ChangeRequest]) -> UpdatesReply:
        project = await self._followed_project(call)
        await self.follower.checker.check(project, is_requested=True)
        return self._reply(lambda name: name == project)

    @_action(
        "/v1/projects/{project}/updates/apply",
        Permission(DEPLOYER, Scope.PATH, action="put_services"),
        summary="Begin an update to the pending images, without waiting until it is due",
        status=202,
    )
    async def apply_images(self, call: Call[NoQuery, ApplyImagesRequest]) -> ChangeReply:
        project = await self._followed_project(call)
        images = new_images(self.proposer.state, project, with_refused=call.body.retry)
        if not images:
            hint = f"`orca updates check {project}` asks the registries now; --retry applies a refused image"
            raise ConflictError(f"{project} has no pending image", hint=hint)
        return await self.follower.begin(project, images, call.caller, call.body.request_id)

    @_action(
        "/v1/projects/{project}/updates/skip",
        Permission(DEPLOYER, Scope.PATH, action="skip_images"),
        summary="Refuse the pending images, or cancel an update that is being rehearsed",
    )
    async def skip_images(self, call: Call[NoQuery, ChangeRequest]) -> UpdatesReply:
        await self.reader.catch_up()
        project = ProjectName(call.path["project"])
        if running_update(self.proposer.state, project) is None:
            await self._followed_project(call)
        stamp = self.proposer.stamp(call.author, call.body.request_id)
        await self.proposer.commit(SkipImages(**stamp, project=project))
        return self._reply(lambda name: name == project)

    async def _followed_project(self, call: Call[Any, Any]) -> ProjectName:
        await self.reader.catch_up()
        project = ProjectName(call.path["project"])
        if project not in self.proposer.state.followed:
            hint = "deploy it with `x-orca: { updates: auto }`, or `notify`"
            raise NotFoundError(f"project {project[:80]!r} does not follow its images", hint=hint)
        return project

    def _reply(self, is_shown: Callable[[ProjectName], bool]) -> UpdatesReply:
        state = self.proposer.state
        now_ms = self.proposer.clock.wall()
        images = []
        for project in filter(is_shown, sorted(state.followed)):
            planned = self.follower.planned_update(project, now_ms)
            obstacle = "" if planned is None else passing_obstacle(self.follower.situation(), project, is_shown)
            images += image_views(state, project, planned, obstacle, now_ms)

        shown = filter(is_shown, sorted(state.updates))
        updates = [queued_view(state, state.updates[project], is_shown) for project in shown]
        return UpdatesReply(images=tuple(images), updates=tuple(updates))
