"""The routes that lead to the daemon itself: git webhooks, and the dashboard with its API. No I/O.

Each is a pseudo-service with one local replica, which is a loopback port.
"""

from typing import Final

from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from node.proxy.routing.route_table import RoutedService, Target
from orca.model.git.webhooks import CALL_PATH
from orca.model.ids import AllocationId, ServiceId
from orca.model.ingress.domains import DASHBOARD_SERVICE, pattern_of
from orca.model.spec.route_rules import RouteRules
from orca.model.spec.service import RouteSpec

_DASHBOARD_RULES: Final = RouteRules(timeout_s=86_400.0, client_max=128)
"""A terminal or a followed log may be silent for hours. One client gets at most a quarter of the API's connections."""
_STARTUP_WAIT_S: Final = 30.0
_STARTUP_QUEUE_MAX: Final = 256


def own_services(state: ClusterState, webhook_port: int | None, api_port: int | None) -> list[RoutedService]:
    """Return the daemon's own routes. A port is None until the daemon listens on it."""
    services = []
    called = [hook for hook in state.webhooks.values() if hook.domain]  # the others only poll
    if webhook_port is not None and called:
        routes = tuple(RouteSpec(domain=hook.domain, path=CALL_PATH + hook.id) for hook in called)
        targets = _loopback_targets("webhooks", webhook_port)
        services.append(
            RoutedService(service=ServiceId("@orca/webhooks"), routes=routes, main_port=webhook_port, targets=targets)
        )

    # This route exists even before the API listens. Otherwise a project's wildcard would receive people's tokens.
    if state.settings.dashboard_domain:
        dashboard = RoutedService(
            service=DASHBOARD_SERVICE,
            routes=(RouteSpec(domain=state.settings.dashboard_domain),),
            main_port=api_port,
            targets=_loopback_targets("dashboard", api_port),
            queue_timeout_s=_STARTUP_WAIT_S,
            queue_max=_STARTUP_QUEUE_MAX,
            to_https=True,
            rules=_DASHBOARD_RULES,
        )
        services.append(dashboard)
    return services


def without_domain(service: RoutedService, domain: str) -> RoutedService:
    """Return `service` without its routes for `domain`."""
    routes = tuple(route for route in service.routes if pattern_of(route.domain) != domain)
    return replace(service, routes=routes)


def _loopback_targets(name: str, port: int | None) -> tuple[Target, ...]:
    if port is None:
        return ()
    return (Target(allocation=AllocationId(name), port=port, host="127.0.0.1", host_port=port),)
