"""Decide which names need a certificate from the ingress CA. No I/O."""

from collections.abc import Iterator
from functools import lru_cache
from ipaddress import ip_address
from typing import Final

import msgspec

from consensus.state.cluster import ClusterState
from consensus.state.queries.services.served_specs import specs_with_domains
from consensus.state.records.nodes import NodeRecord
from consensus.state.records.services import ServiceRecord
from node.cluster.pki.ingress_ca import can_be_certified
from node.cluster.pki.renewal_policy import Lifetime
from node.proxy.routing.route_table import normalize_host
from node.proxy.routing.sni_table import Chain
from orca.model.units import WallMs

LOOPBACK: Final = ("localhost", "127.0.0.1", "::1")


class Leaf(msgspec.Struct, frozen=True, kw_only=True):
    """A chain of this node, with its validity period and renewal time."""

    chain: Chain
    life: Lifetime
    renew_at_ms: WallMs


def served_domains(state: ClusterState) -> Iterator[str]:
    """Return the distinct, normalized domains of services and the dashboard that are valid in a certificate."""
    domains = dict.fromkeys(state.service_table.index(_domains_of))
    if state.settings.dashboard_domain:
        domains[_certifiable(state.settings.dashboard_domain)] = None
    return (domain for domain in domains if domain is not None)


def _domains_of(record: ServiceRecord) -> list[str | None]:
    domains = dict.fromkeys(route.domain for spec in specs_with_domains(record) for route in spec.routes)
    return list(dict.fromkeys(_certifiable(domain) for domain in domains if domain is not None))


@lru_cache(maxsize=65_536)
def _certifiable(domain: str) -> str | None:
    """Return the normalized domain; None if it is not valid in a certificate."""
    name = normalize_host(domain)
    return name if can_be_certified(name) else None


def own_names(record: NodeRecord | None) -> tuple[str, ...]:
    """Return a node's own names: loopback, its name unless it has dots, and its address if it is private.

    Node names are chosen freely, so public names and addresses are excluded.
    """
    if record is None:
        return LOOPBACK
    host = record.addresses.mesh.rpartition(":")[0].strip("[]")
    found = [*LOOPBACK, record.name.lower()] if "." not in record.name else [*LOOPBACK]
    if _is_private(host):
        found.append(host)
    return tuple(dict.fromkeys(name for name in found if can_be_certified(name)))


def _is_private(host: str) -> bool:
    try:
        address = ip_address(host)
    except ValueError:
        return False
    return not (address.is_global or address.is_unspecified or address.is_multicast)
