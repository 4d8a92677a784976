"""`orca history`: the revisions of a service."""

from orca.client.reads import NodeReads
from orca.commands.name_resolution import resolve_service
from orca.model.deploys.requests import HistoryReply


async def service_history(client: NodeReads, name: str) -> HistoryReply:
    """Return the revisions, newest first. Raises NotFoundError or AmbiguousNameError."""
    service = resolve_service(name, (await client.services()).services)
    return await client.history(service.id)
