"""The names and ports of this node, which a project-limited token may not claim."""

from collections.abc import Callable

from consensus.state.queries.ingress.traffic_claims import NodeClaims
from node.core.network.egress import Egress
from node.core.network.listen_addresses import api_names
from node.network.dns import sockets
from orca.config import NodeConfig


def claims_of(config: NodeConfig, egress: Egress) -> Callable[[], NodeClaims]:
    """Return a function that lists them. A replica could take such a port, and its traffic, during a restart."""
    names = (*api_names(config), *config.api.names)
    return lambda: NodeClaims(names, {53, sockets.PORT, *egress.node_ports()}, config.port_offset)
