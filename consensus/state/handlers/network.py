"""Subnets and tunnel endpoints of the cluster network."""

import re
from ipaddress import IPv4Network, ip_address
from typing import Final

import msgspec

from consensus.state.cluster import ClusterState
from consensus.state.commands import ClaimSubnet, SetTunnel
from consensus.state.handlers.results_and_validation import (
    NOTHING,
    CommandRejected,
    HandlerResult,
    check_capacity,
    touch,
)
from consensus.state.records.nodes import NodeRecord, TunnelEndpoint
from consensus.state.schema_changes import SchemaChange
from orca.model.ids import StateRevision
from orca.model.nodes.facts import Transport

SUBNETS_MAX: Final = 64
"""Per node."""
RETIRED_SUBNETS_KEPT: Final = 4096
_PUBLIC_KEY: Final = re.compile(r"[A-Za-z0-9+/]{42}[AEIMQUYcgkosw048]=")
"""32 bytes in canonical base64."""


def claim_subnet(state: ClusterState, at: StateRevision, command: ClaimSubnet) -> HandlerResult:
    """Apply `ClaimSubnet`."""
    record = state.nodes.get(command.node)
    if record is None:
        raise CommandRejected("not_found", f"there is no node {command.node}")
    try:
        wanted = IPv4Network(command.subnet)
    except ValueError:
        raise CommandRejected("invalid_request", f"{command.subnet[:80]!r} is not an IPv4 subnet") from None
    if str(wanted) in record.subnets:
        return NOTHING
    for other in state.nodes.values():
        if any(wanted.overlaps(IPv4Network(one)) for one in other.subnets):
            raise CommandRejected("conflict", f"{wanted} overlaps a subnet of {other.name}; choose another")
    check_capacity(f"subnets on {record.name}", len(record.subnets), SUBNETS_MAX, "remove unused projects")
    state.nodes[record.id] = msgspec.structs.replace(record, subnets=(*record.subnets, str(wanted)))
    state.retired_subnets.pop(str(wanted), None)
    touch(state, at)
    return NOTHING


def retire_subnets(state: ClusterState, record: NodeRecord) -> None:
    """Remember the subnets of a node that is being removed, so that they are claimed last."""
    if state.schema >= SchemaChange.RETIRED_SUBNETS:
        state.retired_subnets.update(dict.fromkeys(record.subnets, record.id))
        for oldest in list(state.retired_subnets)[:-RETIRED_SUBNETS_KEPT]:
            del state.retired_subnets[oldest]


def set_tunnel(state: ClusterState, at: StateRevision, command: SetTunnel) -> HandlerResult:
    """Apply `SetTunnel`."""
    record, tunnel = state.nodes.get(command.node), command.tunnel
    if record is None:
        raise CommandRejected("not_found", f"there is no node {command.node}")
    if tunnel == record.tunnel:
        return NOTHING
    if tunnel is not None:
        if not _is_valid(tunnel):
            raise CommandRejected("invalid_request", "a tunnel needs an IP address, a port and, for WireGuard, a key")
        for other in state.nodes.values():
            if (
                other is not record
                and other.tunnel
                and tunnel.public_key
                and other.tunnel.public_key == tunnel.public_key
            ):
                raise CommandRejected(
                    "conflict", f"{other.name} has the same WireGuard key; delete tunnel.key and restart the node"
                )
    state.nodes[record.id] = msgspec.structs.replace(record, tunnel=tunnel)
    touch(state, at)
    return NOTHING


def _is_valid(tunnel: TunnelEndpoint) -> bool:
    """Peers pass these values to `ip`, `wg` and `iptables`."""
    try:
        ip_address(tunnel.host)
    except ValueError:
        return False
    is_wireguard = tunnel.transport is Transport.WIREGUARD
    has_right_key = bool(_PUBLIC_KEY.fullmatch(tunnel.public_key)) if is_wireguard else not tunnel.public_key
    return has_right_key and "%" not in tunnel.host and 0 < tunnel.port <= 65535
