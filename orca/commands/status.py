"""`orca status`: cluster overview."""

from orca.client.reads import NodeReads
from orca.model.services.views import StatusReply


async def cluster_status(client: NodeReads) -> StatusReply:
    """Return the nodes, leader and services as seen by the connected node."""
    return await client.status()
