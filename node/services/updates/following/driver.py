"""On the leader, check the tags that are due and begin the updates that are due."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Final

import structlog
import trio
from msgspec.structs import replace

from consensus.scheduler.context import SchedulingContext
from consensus.state.commands.following import RecordTags
from consensus.state.queries.services.releases import services_of
from consensus.state.queries.updates.following import new_images, updater_limit
from consensus.state.queries.updates.status import running_update
from consensus.state.records.following import NewImages
from node.api.caller import Caller
from node.cluster.secrets.spec_credentials import SpecCredentials
from node.core.clock.node_clock import doubted_jump_ms
from node.core.state.proposer import Proposer
from node.core.tasks.wakeup import Wakeup
from node.services.host_access_policy import check_confined
from node.services.updates.following import policy
from node.services.updates.following.checker import TagChecker
from node.services.updates.following.views import LAPSED
from node.services.updates.obstacles import passing_obstacle
from node.workloads.images.deploy_pinning import Deployer
from orca.errors import ConflictError, ForbiddenError, OrcaError
from orca.model.access.roles_and_ca_states import ApiRole
from orca.model.deploys.requests import ChangeReply
from orca.model.ids import ProjectName, RequestId
from orca.model.images.pins import pin_of
from orca.model.units import WallMs
from orca.model.updates.progress import RehearsalRequest

PAUSE_S_MIN: Final = 2.0
PAUSE_S_MAX: Final = 30.0
_log = structlog.get_logger("orca.updates")


@dataclass(frozen=True)
class Follower:
    """Keeps nothing in memory, so that any leader can continue."""

    proposer: Proposer
    checker: TagChecker
    begin_deploy: Callable[[], Awaitable[int]]
    deploy: Callable[..., Awaitable[ChangeReply]]
    credentials: SpecCredentials
    situation: Callable[[], SchedulingContext]

    async def run(self, changed: Wakeup, is_leader: Callable[[], bool]) -> None:
        """Run until cancelled. `changed` is signalled when the state or the leader changes."""
        while True:
            heard = changed.count
            state = self.proposer.state
            if not state.followed or state.settings.is_drill or not is_leader():
                await changed.wait(heard)
                continue

            try:
                for project in sorted(state.followed):
                    await self.follow(project)
                    await trio.lowlevel.checkpoint()
            except OrcaError as error:
                _log.info("cannot follow tags at the moment", reason=error.message)
                await trio.sleep(PAUSE_S_MAX)
            await trio.sleep(PAUSE_S_MIN)
            await changed.wait(heard, PAUSE_S_MAX)

    async def follow(self, project: ProjectName) -> None:
        """Take the step that is due for `project`, if any. Raises OrcaError if the log is unavailable."""
        state = self.proposer.state
        now_ms = self.proposer.clock.wall()
        if project not in state.followed or running_update(state, project) is not None:
            return
        if policy.needs_check(state, project, now_ms):
            await self.checker.check(project)
            return

        planned = self.planned_update(project, now_ms)
        if planned is None or planned.due_at_ms > now_ms or passing_obstacle(self.situation(), project):
            return
        try:
            await self.begin(project, planned.images, self._updater(project, now_ms))
        except OrcaError as error:
            await self.proposer.commit(RecordTags(at_ms=now_ms, project=project, tags={}, setback=error.message))

    def _updater(self, project: ProjectName, now_ms: WallMs) -> Caller:
        """Return the actor that turned the setting on. Raises ForbiddenError if it has lost access."""
        actor = self.proposer.state.followed[project].actor
        limit = updater_limit(self.proposer.state, project, now_ms)
        if limit is None:
            raise ForbiddenError(LAPSED.format(actor))
        return Caller(actor=actor, origin="updates", role=ApiRole.DEPLOYER, projects=limit)

    def planned_update(self, project: ProjectName, now_ms: WallMs) -> policy.PlannedUpdate | None:
        """Return the next automatic update of `project`."""
        return policy.planned_update(self.proposer.state, project, now_ms, doubted_jump_ms(self.proposer.clock))

    async def begin(
        self, project: ProjectName, images: NewImages, caller: Caller, request_id: RequestId | None = None
    ) -> ChangeReply:
        """Begin an update that changes only `images`, with the permissions of `caller`. Raises OrcaError."""
        # The ticket comes before the specs are read, so that they cannot overwrite a user's deploy.
        ticket = await self.begin_deploy()
        state = self.proposer.state
        offered = new_images(state, project, with_refused=True)
        if any(offered.get(service) != image for service, image in images.items()):
            raise ConflictError(f"the images of {project} have changed meanwhile", hint="see `orca updates`")

        # The other services are a part of the deploy, because they may have to restart with a dependency.
        stored = [record.spec for record in services_of(state, project) if not record.is_stopped]
        revealed = await self.credentials.reveal_for_deploy(project, stored)
        for spec in revealed.specs:
            check_confined(caller, spec)

        request = replace(
            revealed, request_id=request_id, ticket=ticket, note="new images", rehearsal=RehearsalRequest()
        )
        pins = {spec.id: images[spec.id].pin if spec.id in images else pin_of(spec) for spec in stored}
        deployer = Deployer(caller.visible_projects, pins=pins)
        return await self.deploy(request, by=caller.author, deployer=deployer)
