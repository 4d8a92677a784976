"""Queries about the routed domains that lie in managed DNS zones.

A route alone must not let a project-limited token create records or prove control of a name. A domain is *approved* if
an unlimited actor added it, or an admin shared it with the project or adopted it. It stays so while it is routed.
"""

from consensus.state.cluster import ClusterState
from consensus.state.queries.ingress.approvals import is_unlimited
from consensus.state.queries.ingress.traffic_claims import held_specs
from consensus.state.records.public_address import ZoneRecord
from orca.model.ingress.domains import covering, pattern_of
from orca.model.spec.service import ServiceSpec


def zone_of(state: ClusterState, domain: str) -> ZoneRecord | None:
    """Return the most specific managed zone that contains `domain`."""
    labels = domain.split(".")
    names = (".".join(labels[start:]) for start in range(len(labels)))
    return next((state.dns_zones[name] for name in names if name in state.dns_zones), None)


def routed_domains(state: ClusterState, zone: ZoneRecord) -> dict[str, bool]:
    """Return the domains of routes, webhooks and the dashboard in `zone`, and whether each is approved."""
    uses = [
        (domain, _is_added_by_admin(state, spec, domain) or _is_shared(state, spec, domain))
        for spec in held_specs(state)
        for domain in _domains(spec)
        if domain.endswith(zone.name)
    ]
    uses += [(pattern_of(hook.domain), not hook.projects) for hook in state.webhooks.values() if hook.domain]
    if state.settings.dashboard_domain:
        uses.append((state.settings.dashboard_domain, True))

    approved = {domain for domain, is_approved in uses if is_approved}
    approved |= {*zone.adopting, *(domain for domain, status in zone.domains.items() if status.is_owned)}
    return {
        domain: domain in approved
        for domain, _ in sorted(uses)
        if (found := zone_of(state, domain)) is not None and found.name == zone.name
    }


def challenge_zone(state: ClusterState, domain: str) -> ZoneRecord | None:
    """Return the zone in which DNS-01 challenges for `domain` may be answered."""
    zone = zone_of(state, domain)
    if zone is None or (domain in zone.domains and zone.domains[domain].is_owned):
        return zone
    if domain == state.settings.dashboard_domain:
        return zone
    return zone if any(_is_added_by_admin(state, spec, domain) for spec in held_specs(state)) else None


def awaits_records(state: ClusterState, domain: str) -> bool:
    """Return whether the leader is about to process a routed domain for the first time."""
    zone = zone_of(state, domain)
    return zone is not None and not zone.failure and domain not in zone.domains


def _domains(spec: ServiceSpec) -> list[str]:
    return [pattern_of(route.domain) for route in spec.routes if route.domain is not None]


def _is_added_by_admin(state: ClusterState, spec: ServiceSpec, domain: str) -> bool:
    deploys = (one for one in state.services[spec.id].revisions if one.is_deploy)
    return next((is_unlimited(state, one.actor) for one in deploys if domain in _domains(one.spec)), False)


def _is_shared(state: ClusterState, spec: ServiceSpec, domain: str) -> bool:
    return any(spec.project in state.shared_domains.get(pattern, ()) for pattern in covering(domain)[:-1])
