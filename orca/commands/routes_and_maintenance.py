"""`orca routes` and `orca maintenance`."""

from collections.abc import Sequence

import msgspec

from orca.client import NodeClient
from orca.client.reads import NodeReads
from orca.commands.change_outcome import ChangeOutcome
from orca.commands.name_resolution import is_listing_word, resolve_services
from orca.model.ingress.routes import RoutesReply


async def list_routes(client: NodeReads, names: Sequence[str] = ()) -> RoutesReply:
    """List the routes of the named services, or of all. Raises NotFoundError or AmbiguousNameError."""
    if not names:
        return await client.routes()
    services = (await client.services()).services
    if is_listing_word(names[0], services):
        return await list_routes(client, names[1:])
    wanted = {service.id for service in resolve_services(names, services)}
    reply = await client.routes()
    return msgspec.structs.replace(reply, routes=tuple(one for one in reply.routes if one.service in wanted))


async def begin_maintenance(client: NodeClient, names: Sequence[str], message: str) -> ChangeOutcome:
    """Serve a maintenance page with `message` for the named services."""
    services = resolve_services(names, (await client.services()).services)
    changes = [change for one in services for change in (await client.begin_maintenance(one.id, message)).changes]
    return ChangeOutcome(changes=tuple(changes))


async def end_maintenance(client: NodeClient, names: Sequence[str]) -> ChangeOutcome:
    """End maintenance mode for the named services."""
    services = resolve_services(names, (await client.services()).services)
    changes = [change for one in services for change in (await client.end_maintenance(one.id)).changes]
    return ChangeOutcome(changes=tuple(changes))
