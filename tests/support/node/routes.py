"""Build all routes at once, as the reference for the incremental builder."""

from node.ingress.route_builder import is_served, routed_service


def routed_services(state, statuses, own, alive=None):
    """Return every routed service with its ready, desired replicas, as reached from node `own`."""
    routed = sorted(name for name, record in state.services.items() if is_served(record))
    return tuple(routed_service(state, state.services[name], statuses, own, alive) for name in routed)
