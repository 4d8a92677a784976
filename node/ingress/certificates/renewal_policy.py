"""Decide which domains need a public certificate, when to order it, and what to advise on failure. No I/O."""

from collections.abc import Collection, Iterator
from typing import Final

from consensus.state.cluster import ClusterState
from consensus.state.handlers.ingress.acme_orders import ORDERS_MAX, is_claimed
from consensus.state.queries.services.served_specs import specs_with_domains
from consensus.state.records.acme_orders import OrderRecord
from consensus.state.records.services import ServiceRecord
from node.proxy.routing.route_table import normalize_host
from orca.model.ids import ServiceId
from orca.model.ingress.domains import DASHBOARD_SERVICE
from orca.model.spec.ingress import why_not_public
from orca.model.units import WallMs
from orca.timing.backoff import Backoff

RETRY: Final = Backoff(first_s=120.0, max_s=12 * 3600.0, growth=3.0, jitter=(0.8, 1.2))
"""Backoff is 2, 6, 18, 54 minutes, up to 12 hours: Let's Encrypt allows five failures per name and hour."""
_RETRY_MS_MAX: Final = 8 * 86_400_000
"""Rate limits last a week at most. A later retry was set by a clock that was ahead."""
_ADVICE: Final = {
    "dns": "point the domain at a node of this cluster",
    "connection": "open port 80 on every node that the domain resolves to, and point it at no other hosts",
    "unauthorized": "another server responded for the domain: point it only at nodes of this cluster",
    "caa": "the domain's CAA record in DNS allows only other CAs: add this one",
    "rateLimited": "use one wildcard certificate for many domains, or wait",
    "rejectedIdentifier": "choose a domain that the CA accepts, or use the cluster's ingress CA with `tls: internal`",
    "externalAccountRequired": "this CA requires an external account: `orca certs use --key-id ID --key-secret NAME`",
}


def public_domains(state: ClusterState) -> dict[str, ServiceId]:
    """Return the domains that need a public certificate, with their services."""
    found: dict[str, ServiceId] = {}
    dashboard = state.settings.dashboard_domain
    if dashboard and state.issuer is not None and not why_not_public(dashboard):
        found[dashboard] = DASHBOARD_SERVICE

    for record in state.service_table.where(_uses_acme):
        for spec in specs_with_domains(record):
            asked = [route.domain for route in spec.routes if route.domain is not None and spec.ingress.acme]
            for domain in (*asked, *spec.ingress.automatic_domains):
                found.setdefault(normalize_host(domain), record.id)
    return found


def due_domains(state: ClusterState, now_ms: WallMs, busy: Collection[str]) -> Iterator[str]:
    """Yield the domains to order now, most overdue first, except `busy` ones and those already claimed."""
    orders = state.orders
    wanted = [domain for domain in public_domains(state) if domain not in busy]
    for domain in sorted(wanted, key=lambda one: orders[one].next_at_ms if one in orders else 0):
        order = orders.get(domain)
        if order is None or (_is_due(order, now_ms) and not is_claimed(order, now_ms)):
            yield domain


def _is_due(order: OrderRecord, now_ms: WallMs) -> bool:
    is_misdated = order.failures > 0 and order.next_at_ms > now_ms + _RETRY_MS_MAX
    return order.next_at_ms <= now_ms or is_misdated


def surplus_domains(state: ClusterState, now_ms: WallMs, orders_max: int = ORDERS_MAX) -> tuple[str, ...]:
    """Return the domains whose orders and certificates to delete.

    The certificate of a domain that is no longer served stays until it expires, because CAs limit duplicates and the
    service may be deployed again. If served domains need the capacity, those that expire first are deleted early.
    """
    wanted = public_domains(state)
    unused = [one for one in state.orders.values() if one.domain not in wanted and not is_claimed(one, now_ms)]
    unused.sort(key=lambda one: one.until_ms or 0)
    excess = len(wanted.keys() | state.orders.keys()) - orders_max
    return tuple(one.domain for rank, one in enumerate(unused) if rank < excess or (one.until_ms or 0) <= now_ms)


def next_to_poll(state: ClusterState, last: str, now_ms: WallMs) -> str | None:
    """Return the served domain after `last` whose renewal information to poll, round-robin; None if there is none.

    An expired certificate must not be polled (RFC 9773 §4.3).
    """
    orders = state.orders
    valid = sorted(one for one in public_domains(state) if one in orders and (orders[one].until_ms or 0) > now_ms)
    return next((domain for domain in valid if domain > last), valid[0] if valid else None)


def retry_after_s(failures: int, chance: float, asked_s: float) -> float:
    """Return the backoff after `failures` consecutive failures (from 1), at least the CA's `asked_s`."""
    return max(asked_s, RETRY.delay_s(failures - 1, chance))


def advice_on(kind: str) -> str:
    """Return a hint for the ACME error type `kind` (RFC 8555 §6.7); empty if there is none."""
    return _ADVICE.get(kind, "")


def _uses_acme(record: ServiceRecord) -> bool:
    return any(spec.ingress.acme or spec.ingress.automatic_domains for spec in specs_with_domains(record))
