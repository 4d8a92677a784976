"""Follow the update of a project: `/v1/projects/{project}/update`."""

from collections.abc import Callable
from dataclasses import dataclass

from consensus.state.cluster import ClusterState
from node.api.permissions import VIEWER, Permission, Scope
from node.api.routing import Call, NoBody, NoQuery, route
from node.services.updates.progress import queued_view
from orca.errors import NotFoundError
from orca.model.ids import ProjectName
from orca.model.updates.progress import UpdateView


@dataclass(frozen=True)
class UpdateProgressEndpoints:
    """Responds from the state of this node."""

    state: Callable[[], ClusterState]

    @route(
        "GET",
        "/v1/projects/{project}/update",
        Permission(VIEWER, Scope.PATH),
        tag="deploys",
        variables={"project": "the project's name"},
        summary="Show a project's latest update",
        errors=(NotFoundError,),
    )
    async def show_update(self, call: Call[NoQuery, NoBody]) -> UpdateView:
        project = ProjectName(call.path["project"])
        state = self.state()
        update = state.updates.get(project)
        if update is None:
            raise NotFoundError(f"project {project[:80]!r} has had no update")
        return queued_view(state, update, call.caller.can_access)
