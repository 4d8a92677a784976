"""`orca scale`: set replica counts."""

from collections.abc import Sequence

from orca.client import NodeClient
from orca.commands.change_outcome import ChangeOutcome, finish
from orca.commands.name_resolution import parse_scale, resolve_service
from orca.commands.progress import Report, SpecWarning
from orca.commands.rollout_tracker import goals_of
from orca.errors import InvalidRequestError
from orca.model.deploys.requests import ServiceChange
from orca.model.ids import ServiceId


async def scale_services(
    client: NodeClient,
    wishes: Sequence[str],
    report: Report,
    *,
    is_detached: bool = False,
    timeout_s: float | None = None,
) -> ChangeOutcome:
    """Apply arguments such as `web=3` and wait until all services are healthy.

    All arguments are resolved before the first change. Raises InvalidRequestError for an invalid or duplicate argument,
    NotFoundError, AmbiguousNameError or API errors.
    """
    parsed = [parse_scale(wish) for wish in wishes]
    services = (await client.services()).services
    wanted: dict[ServiceId, int] = {}
    for name, replicas in parsed:
        service = resolve_service(name, services)
        if service.id in wanted:
            raise InvalidRequestError(f"{service.id} is specified twice; give each service one replica count")
        wanted[service.id] = replicas
    changes: list[ServiceChange] = []
    for service_id, replicas in wanted.items():
        reply = await client.scale(service_id, replicas)
        changes += reply.changes
        for warning in reply.warnings:
            report(SpecWarning(text=warning))
    return await finish(client, tuple(changes), goals_of(changes), report, is_detached=is_detached, timeout_s=timeout_s)
