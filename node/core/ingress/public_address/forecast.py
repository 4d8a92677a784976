"""Predict whether a domain's address follows the remaining nodes when one is lost. No I/O."""

import enum
import shlex
from collections.abc import Collection, Mapping
from typing import Final, NamedTuple

from consensus.state.cluster import ClusterState
from consensus.state.queries.ingress.managed_domains import zone_of
from consensus.state.records.public_address import DomainStatus, ZoneRecord
from node.core.ingress.public_address.eligibility import Candidate, candidates
from node.core.ingress.public_address.views import ADDRESS_FIX, EXTRA_FIX
from orca.model.access.roles_and_ca_states import NodeRole
from orca.model.ids import NodeId
from orca.model.ingress.domains import covering, pattern_of
from orca.model.nodes.facts import NodeFacts

MOVE_S: Final = 10.0
"""Covers failure detection or the end of a lease, an election, and the move."""
_QUORUM_FIX: Final = "run at least three nodes"


class AddressKind(enum.Enum):
    """The mechanism that sends a domain's clients to a node."""

    DNS = "dns"
    FLOATING = "floating"
    UNMANAGED = "unmanaged"


class AddressForecast(NamedTuple):
    """`outage_s` is how long clients may still be sent to the lost node, including the TTL; None is indefinitely."""

    kind: AddressKind
    outage_s: float | None
    message: str
    fix: str = ""


def forecast_address(
    state: ClusterState, nodes: Mapping[NodeId, NodeFacts], domain: str | None, lost: NodeId, *, has_quorum: bool = True
) -> AddressForecast:
    """`nodes` are the nodes alive now, including `lost`. `has_quorum` is whether a quorum remains without it."""
    pattern, found = pattern_of(domain), candidates(state, nodes)
    zone = zone_of(state, pattern)
    if zone is None:
        if state.floating_ips:
            return _floating(state.floating_ips, found, lost, has_quorum)
        fix = "orca address zone add ZONE --provider NAME, or orca address floating add IP"
        return AddressForecast(AddressKind.UNMANAGED, None, "clients that are sent to this node keep failing", fix)
    statuses = (zone.domains[one] for one in covering(pattern) if one in zone.domains)
    status = next((one for one in statuses if one.addresses or one.problem), DomainStatus())
    if status.is_owned:
        return _dns(state, zone, status, found, lost, has_quorum)
    if status.addresses and set(status.addresses) <= state.floating_ips.keys():
        return _floating(status.addresses, found, lost, has_quorum)
    problem = status.problem or zone.failure or "it has no records yet"
    return AddressForecast(AddressKind.UNMANAGED, None, problem, status.fix or "orca address")


def _dns(
    state: ClusterState,
    zone: ZoneRecord,
    status: DomainStatus,
    found: Mapping[NodeId, Candidate],
    lost: NodeId,
    has_quorum: bool,
) -> AddressForecast:
    rest = {node: one for node, one in found.items() if node != lost}
    remaining = {address for one in rest.values() for address in one.addresses(allow_private=zone.allow_private)}
    if status.addresses and remaining.issuperset(status.addresses):
        return AddressForecast(AddressKind.DNS, 0.0, "DNS does not point at this node")
    leaders = [one for node, one in rest.items() if state.nodes[node].role is NodeRole.MEMBER]
    for applies, reason, fix in (
        (not has_quorum, "no quorum remains", _QUORUM_FIX),
        (not remaining, "no other node has a public address", ADDRESS_FIX),
        (bool(zone.failure), zone.failure, shlex.join(("orca", "address", "zone", "add", zone.name))),
        (not all(one.facts.has_dns_extra for one in leaders), "a node lacks the DNS libraries", EXTRA_FIX),
    ):
        if applies:
            return AddressForecast(AddressKind.DNS, None, f"DNS keeps pointing at this node: {reason}", fix)
    message = f"DNS drops this node within {MOVE_S:g} s, and clients cache it for up to {zone.ttl_s} s more"
    return AddressForecast(AddressKind.DNS, MOVE_S + zone.ttl_s, message)


def _floating(
    addresses: Collection[str], found: Mapping[NodeId, Candidate], lost: NodeId, has_quorum: bool
) -> AddressForecast:
    kind, rest = AddressKind.FLOATING, [one.facts for node, one in found.items() if node != lost]
    if not has_quorum:
        return AddressForecast(kind, None, "the floating IP is dropped: no quorum remains", _QUORUM_FIX)
    moving = [one for one in sorted(addresses) if not any(one in facts.floating_held for facts in rest)]
    for address in moving:
        if not any(address in one.floating and address not in one.floating_problems for one in rest):
            return AddressForecast(kind, None, f"no other node can take {address}", "add a node on its network")
    result = f"moves within {MOVE_S:g} s" if moving else "stays on another node"
    message = f"the floating IP {', '.join(moving or sorted(addresses))} {result}; the domain must point at it"
    return AddressForecast(kind, MOVE_S if moving else 0.0, message)
