"""Commands about the cluster network."""

from consensus.state.commands.base import SystemCommand
from consensus.state.records.nodes import TunnelEndpoint
from orca.model.ids import NodeId


class ClaimSubnet(SystemCommand, frozen=True, kw_only=True, tag="claim_subnet"):
    """Route `subnet` to `node` until that leaves the cluster. Rejected if it overlaps a subnet of any node."""

    node: NodeId
    subnet: str


class SetTunnel(SystemCommand, frozen=True, kw_only=True, tag="set_tunnel"):
    """Publish the tunnel endpoint of `node`, or withdraw it with None."""

    node: NodeId
    tunnel: TunnelEndpoint | None = None
