"""`orca switchover PROJECT`: move a project's volumes and their services to a standby."""

from collections.abc import Sequence
from typing import Final

import trio

from orca.client import NodeClient
from orca.client.reads import NodeReads
from orca.commands.name_resolution import current_replicas, named_project, resolve_service
from orca.commands.progress import Notice, Report, SpecWarning
from orca.errors import AmbiguousNameError, ConflictError, NotAvailableError, NotFoundError, OrcaError
from orca.model.failover.views import FAILOVER_SETTING, FailoverView
from orca.model.ids import NodeId, display_name
from orca.model.postgres import SwitchoverReply, SwitchoverRequest
from orca.model.services.views import ServicesReply, ServiceView

SWITCHOVER_S: Final = 240.0
"""Longer than the scheduler waits before it calls a switchover off."""
_POLL_S: Final = 0.2


def resolve_switchover(text: str, reply: ServicesReply) -> ServiceView | FailoverView:
    """Resolve `text` to a service or a project. A replicated database comes first, and `shop/` is always a project.

    Raises NotFoundError, AmbiguousNameError, or ConflictError for a project that does not fail over.
    """
    name = text.removesuffix("/").replace("_", "-")
    project = next((view for view in reply.failover if view.project == name), None)
    if project is not None and not any(one.name == text and one.postgres is not None for one in reply.services):
        return project
    try:
        service = resolve_service(text, reply.services)
    except (NotFoundError, AmbiguousNameError) as error:
        if isinstance(error, AmbiguousNameError) or named_project(text, reply.services) is None:
            raise
        hint = f"add {FAILOVER_SETTING} and deploy; for a replicated database, name its service"
        raise ConflictError(f"project {name} does not fail over", hint=hint) from error
    if service.postgres is None and any(service.id in view.services for view in reply.failover):
        raise ConflictError(
            f"{display_name(service.id)} switches over only with its project",
            hint=f"orca switchover {service.project}/",
        )
    return service


async def wait_for_switchover(
    client: NodeReads, before: FailoverView, reply: SwitchoverReply, timeout_s: float
) -> FailoverView:
    """Wait until the requested node is the owner and its services are ready. Raises NotAvailableError."""
    deadline, name = trio.current_time() + timeout_s, before.project
    while True:
        found = await client.services(name)
        view = next((one for one in found.failover if one.project == name), None)
        if view is None:
            raise NotAvailableError(f"{name} no longer fails over", hint="see orca status")
        is_current, is_late = found.observation.state_revision >= reply.state_revision, trio.current_time() > deadline
        if view.owner == reply.node:
            starting = starting_services(view, found.services)
            if not starting:
                return view
            if is_late:
                message = f"{reply.node_name} is the owner of {name}, but {', '.join(starting)} is not ready yet"
                raise NotAvailableError(message, hint=f"see orca ps {name}/")
        elif is_current and view.successor != reply.node:
            why = view.failure or view.problem or f"the owner is {view.owner_name}"
            raise NotAvailableError(f"{name} did not switch over to {reply.node_name}: {why}", hint="see orca status")
        elif is_late:
            why = view.problem or view.change
            message = f"{name} has not switched over to {reply.node_name} yet: {why}"
            raise NotAvailableError(message, hint="the request stands; see orca status")
        await trio.sleep(_POLL_S)


async def switch_away(client: NodeClient, node: NodeId, report: Report, *, is_forced: bool) -> None:
    """Switch over the projects that `node` owns before it leaves. Raises OrcaError if that fails, unless `is_forced`.

    Nothing changes if other replicas would keep the node from leaving anyway.
    """
    found = await client.services()
    owned = [view for view in found.failover if view.owner == node and view.volumes]
    others = (one for one in found.services if not any(one.id in view.services for view in owned))
    if not is_forced and any(replica.node == node for one in others for replica in current_replicas(one)):
        return
    for view in owned:
        try:
            reply = await client.switch_project(view.project, SwitchoverRequest())
            report(Notice(text=f"switching {view.project} over to {reply.node_name}"))
            await wait_for_switchover(client, view, reply, SWITCHOVER_S)
        except OrcaError as error:
            if not is_forced:
                raise
            report(SpecWarning(text=error.message))


def starting_services(view: FailoverView, services: Sequence[ServiceView]) -> list[str]:
    """Name the services that mount the volumes of a project and should have a ready replica, but have none."""
    running = (one for one in services if one.id in view.services and one.replicas and not one.is_job)
    return [display_name(one.id) for one in running if not one.ready and not one.is_stopped and not one.sleeps]
