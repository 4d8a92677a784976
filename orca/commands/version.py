"""`orca version`: the client and node versions."""

import msgspec

from orca.build_commit import commit
from orca.client.reads import NodeReads
from orca.errors import OrcaError
from orca.version import VERSION


class Versions(msgspec.Struct, frozen=True, kw_only=True):
    """Client and node versions. If the node is unreachable, `node` is empty and `problem` says why."""

    client: str
    node: str = ""
    node_name: str = ""
    address: str = ""
    problem: str = ""
    client_commit: str = msgspec.field(default_factory=commit)
    node_commit: str = ""


async def versions(client: NodeReads) -> Versions:
    """Return both versions. An unreachable node is not an error."""
    try:
        node = await client.node()
    except OrcaError as error:
        return Versions(client=VERSION, address=str(client.address), problem=error.message)
    return Versions(
        client=VERSION,
        node=node.facts.version,
        node_commit=node.facts.commit,
        node_name=node.facts.name,
        address=str(client.address),
    )
