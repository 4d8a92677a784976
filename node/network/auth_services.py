"""Find and reach the services that `forward_auth` URLs name."""

from collections.abc import Callable, Iterable
from contextlib import AbstractAsyncContextManager

import trio

from consensus.state.cluster import ClusterState
from node.core.network.egress import Egress
from node.core.network.egress_connector import Guard
from node.network.dns.names import is_internal_name, parse_name
from node.network.tcp_relay import Relay
from orca.model.ids import ProjectName, ServiceId, ServiceName, service_id
from orca.model.spec.connectivity import aliases_in
from orca.model.spec.service import ServiceSpec


def find_auth_service(specs: Iterable[ServiceSpec], project: ProjectName, host: str) -> ServiceId | None:
    """Return the service of `project` that `host` names: by name, alias, or in full in Orca's zone.

    Names with a dot, and `localhost`, keep their meaning on the host. Other projects are never searched: one that
    shares a network could otherwise take over the name and admit every request.
    """
    name = host.lower().removesuffix(".")
    if is_internal_name(name) and (query := parse_name(name)) is not None and query.project == project:
        name = query.name
    if "." in name or name == "localhost":
        return None
    found = [one for one in specs if one.project == project and (one.name == name or name in _aliases(one))]
    return min(found, key=lambda one: (one.name != name, one.name)).id if found else None


def _aliases(spec: ServiceSpec) -> set[str]:
    return {alias.lower() for network in spec.networks for alias in aliases_in(spec, network)}


class AuthServices:
    """Implements the proxy's `AuthAccess`."""

    def __init__(self, state: Callable[[], ClusterState], relay: Relay, egress: Egress) -> None:
        self._state = state
        self._relay = relay
        self._egress = egress

    def connect(self, caller: ServiceId, host: str, port: int) -> AbstractAsyncContextManager[trio.abc.Stream] | None:
        """Return a connection to the service `host` in the caller's project; None if there is no such service."""
        services, project = self._state().services, _project(caller)
        named = services.get(service_id(project, ServiceName(host)))  # the usual case needs no search
        found = find_auth_service((one.spec for one in ((named,) if named else services.values())), project, host)
        return None if found is None else self._relay.connect_to(services[found], None, port)

    def guard(self, caller: ServiceId, url: str) -> Guard | None:
        """Return the guard for any other URL."""
        return self._egress.for_auth(_project(caller), url)


def _project(service: ServiceId) -> ProjectName:
    return ProjectName(service.partition("/")[0])
