"""Decide whether a node belongs to a context, and which nodes the context remembers. Never blocks."""

import contextlib
from collections.abc import Collection, Mapping
from ipaddress import ip_address
from typing import Final

from msgspec.structs import replace

from orca.client.contexts import SavedContext, SavedNode
from orca.client.node_discovery import NodeAddress, parse_address
from orca.errors import InvalidRequestError
from orca.model.nodes.members import MemberState, MemberView, NodesReply

STALE_MS: Final = 10_000
"""A node that has not heard from a leader for this long may be cut off, or removed without knowing it."""


def cluster_of(reply: NodesReply) -> str:
    """Return the cluster ID of the responding node, or an empty string if it does not list itself."""
    return next((one.tags.get("cluster", "") for one in reply.members if one.id == reply.observation.observer), "")


def removed_nodes(reply: NodesReply) -> set[str]:
    """Return the IDs of the members that were removed from the cluster."""
    return {one.id for one in reply.members if one.id and one.state is MemberState.REMOVED}


def is_current(reply: NodesReply) -> bool:
    """Return whether the responding node is in touch with a leader."""
    return reply.observation.age_ms < STALE_MS


def unknown_members(saved: SavedContext, reply: NodesReply) -> list[MemberView]:
    """Return the cluster's other live nodes that the context does not have."""
    known = {None, reply.observation.observer, *(one.id for one in saved.nodes)}
    return [
        one
        for one in reply.members
        if one.id not in known and not one.state.is_gone and one.tags.get("cluster") == cluster_of(reply)
    ]


def updated_nodes(
    saved: SavedContext, used: str, reply: NodesReply, apis: Mapping[str, str], removed: Collection[str]
) -> tuple[SavedNode, ...]:
    """Return the context's nodes after the one at `used` gave `reply`, with that one first and witnesses last.

    `apis` has the advertised API address by node ID. Addresses that the user gave stay ahead of the learned ones.
    """
    own = reply.observation.observer
    name = next((one.name for one in reply.members if one.id == own), "")
    nodes = {used: SavedNode(address=used, id=own, name=name)}
    nodes |= {one.address: one for one in saved.candidates if one.address != used and one.id not in removed}
    for member in unknown_members(saved, reply):
        with contextlib.suppress(InvalidRequestError):
            address = _address_of(member, apis.get(member.id or "", ""), parse_address(used))
            if address and address != used:
                nodes[address] = SavedNode(address=address, id=member.id or "", name=member.name)
    # A witness cannot build images, so it is only the last resort.
    witnesses = {member.id for member in reply.members if member.is_witness}
    return tuple(sorted(nodes.values(), key=lambda node: node.id in witnesses))


def _address_of(member: MemberView, api: str, used: NodeAddress) -> str:
    """Return the address that reaches `member` in the same way as `used`, if there is one."""
    if used.ssh is None:
        found = parse_address(api)
        host, used_host = found.host, used.host
        if not found.is_tls:
            return ""
    else:
        host, used_host = parse_address(member.address).host, used.ssh.host
        found = parse_address(str(replace(used, ssh=replace(used.ssh, host=host))))
    return "" if _is_loopback(host) and not _is_loopback(used_host) else str(found)


def _is_loopback(host: str) -> bool:
    try:
        return ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"
