"""Decide what the ingress serves while a deploy is under way, or after it has failed. Never blocks.

A service has one current spec, but until its rollout completes, the replicas of the previous release may be all that
answers. They need their own domains, ports and rules.
"""

from msgspec.structs import replace

from consensus.state.records.services import ServiceRecord
from orca.model.services.views import RolloutState
from orca.model.spec.ingress import RelayedPort
from orca.model.spec.service import RouteSpec, ServiceSpec


def served_spec(record: ServiceRecord) -> ServiceSpec:
    """Return the current spec, with the routes and ingress settings that are in force.

    The previous release keeps all of its own until the new one has a healthy replica. From then until the rollout
    completes, it keeps the routes and forwarded ports that the new one lacks.
    """
    rollout, new = record.rollout, record.spec
    base = None if rollout.state is RolloutState.COMPLETED or rollout.base is None else record.find(rollout.base)
    if base is None:
        return new
    old = base.spec
    if (old.routes, old.ingress, old.main_port) == (new.routes, new.ingress, new.main_port):
        return new

    old_routes = tuple(_standalone(route, old) for route in old.routes)
    keeps_replicas = base.template == record.current.template
    if rollout.awaited or not (keeps_replicas or rollout.healthy):
        return replace(new, routes=old_routes, ingress=old.ingress)

    claims = {route.claim for route in new.routes}
    routes = (*new.routes, *(route for route in old_routes if route.claim not in claims))
    tcp, udp = _joined(new.ingress.tcp, old.ingress.tcp), _joined(new.ingress.udp, old.ingress.udp)
    new_domains = {(route.domain or "").lower().removesuffix(".") for route in new.routes}
    kept_domains = (domain for domain in old.ingress.automatic_domains if domain not in new_domains)
    automatic_domains = (*new.ingress.automatic_domains, *kept_domains)
    ingress = replace(new.ingress, tcp=tcp, udp=udp, automatic_domains=automatic_domains)
    return replace(new, routes=routes, ingress=ingress)


def specs_with_domains(record: ServiceRecord) -> tuple[ServiceSpec, ServiceSpec]:
    """Return the specs whose domains need a certificate. A new domain gets its own before it is served."""
    return record.spec, served_spec(record)


def _standalone(route: RouteSpec, spec: ServiceSpec) -> RouteSpec:
    """Return `route` with the port and the rules that it has in `spec`, so that another spec cannot change them."""
    port = spec.main_port if route.port is None else route.port
    return replace(route, port=port, rules=route.rules or spec.ingress.rules)


def _joined(new: tuple[RelayedPort, ...], old: tuple[RelayedPort, ...]) -> tuple[RelayedPort, ...]:
    taken = {port.listen for port in new}
    return (*new, *(port for port in old if port.listen not in taken))
