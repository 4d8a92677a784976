"""Queries about the domains and ports on which each project receives traffic.

A service holds what its current revision names, even while it is stopped or scaled to zero. Until a rollout completes,
it also holds what the revision that it may roll back to names.

A project-limited actor keeps whatever its projects hold. Anything else is a new claim, which must not overlap another
project. A narrower match counts as new too, because the more specific route wins.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence
from ipaddress import ip_address
from typing import Final, NamedTuple

from consensus.state.cluster import ClusterState
from consensus.state.queries.access.preview_names import with_previews
from consensus.state.queries.access.sso_access import access_of, may_deploy
from orca.model.ids import ProjectName, display_name
from orca.model.ingress.domains import ANY_DOMAIN, covering, pattern_of
from orca.model.network.allowed_hosts import embedded_address
from orca.model.services.views import RolloutState
from orca.model.spec.connectivity import network_of
from orca.model.spec.service import Protocol, RouteSpec, ServiceSpec

REMEDIATION_ACTOR: Final = "auto-remediate"
_LOOPBACK: Final = frozenset({"localhost", "127.0.0.1"})
_EVERY_REQUEST: Final = RouteSpec().claim[1:]


class NodeClaims(NamedTuple):
    """The API names and the ports of a node, which only it knows. It adds `port_offset` to relayed ports."""

    names: Collection[str] = ()
    ports: Collection[int] = ()
    port_offset: int = 0


class _Port(NamedTuple):
    """`address` is empty for all of a host's addresses."""

    number: int
    protocol: str
    address: str
    is_relayed: bool


def limited_projects(state: ClusterState, actor: str, specs: Iterable[ServiceSpec]) -> Collection[ProjectName]:
    """Return the projects that `actor` is limited to and their previews, or none if it is not limited.

    Automatic fixes, and tokens, users and webhooks that were removed meanwhile, are limited to the projects of `specs`.
    """
    granted = granted_projects(state, actor)
    return {spec.project for spec in specs} if granted is None else with_previews(state, granted)


def granted_projects(state: ClusterState, actor: str) -> tuple[ProjectName, ...] | None:
    """Return the limit of `actor`, which is empty for all projects; None if it has no rights of its own."""
    kind, _, name = actor.partition(":")
    if kind == "token":
        found = [one.projects for one in state.api_tokens.values() if one.name == name]
    elif kind == "sso":
        access = access_of(state, name)
        found = [access.projects] if access and may_deploy(state, name, access.projects) else []
    elif kind == "webhook":
        found = [one.projects for one in state.webhooks.values() if one.id == name]
    else:
        found = [] if actor == REMEDIATION_ACTOR else [()]
    return found[0] if found else None


def claim_conflict(
    state: ClusterState,
    specs: Sequence[ServiceSpec],
    projects: Collection[ProjectName],
    node: NodeClaims = NodeClaims(),
) -> str:
    """Return why an actor that is limited to `projects` may not deploy `specs`; it names nothing of other projects.

    Empty `projects` means that the actor is not limited. Not even such an actor may take the dashboard's domain.
    """
    if rival := dashboard_rival(specs, state.settings.dashboard_domain):
        return f"permission denied: {rival}, which is the domain of the dashboard; use another domain"
    if not projects or not any(spec.routes or any(_ports(spec, 0)) for spec in specs):
        return ""
    held = list(held_specs(state))
    own, others = [one for one in held if one.project in projects], [one for one in held if one.project not in projects]
    reasons = (_domain_conflicts(state, specs, own, others, node), _port_conflicts(specs, own, others, node))
    return next((f"permission denied: {reason}" for found in reasons for reason in found), "")


def dashboard_rival(specs: Iterable[ServiceSpec], domain: str) -> str:
    """Describe one of `specs` that could receive the requests of a dashboard at `domain`; empty if none could."""
    if not domain:
        return ""

    wildcard = "*." + domain.partition(".")[2]
    for spec in specs:
        patterns = {pattern_of(route.domain) for route in spec.routes}
        if domain in patterns:
            return f"{display_name(spec.id)} has a route for {domain}"

        # The ingress prefers the dashboard to a wildcard. But a browser reuses an HTTP/2 connection for every name in
        # its certificate, and the ingress cannot see the requests in a connection that it passes through.
        if spec.ingress.passes_tls and wildcard in patterns:
            return f"{display_name(spec.id)} terminates TLS for a wildcard that covers {domain}"
    return ""


def held_specs(state: ClusterState) -> Iterator[ServiceSpec]:
    """Yield the specs whose domains and ports are taken."""
    for record in state.services.values():
        yield record.spec
        is_open = record.rollout.state is not RolloutState.COMPLETED
        if is_open and record.rollout.base is not None and (base := record.find(record.rollout.base)) is not None:
            yield base.spec


class DomainIndex:
    """The projects that serve each pattern in `specs`."""

    def __init__(self, specs: Iterable[ServiceSpec]) -> None:
        self.projects: dict[str, set[ProjectName]] = {}
        for spec in specs:
            for route in spec.routes:
                self.projects.setdefault(pattern_of(route.domain), set()).add(spec.project)
        self._below: dict[str, list[str]] = defaultdict(list)
        for pattern in self.projects:
            for wider in covering(pattern)[1:]:
                self._below[wider].append(pattern)

    def overlapping(self, pattern: str) -> Iterator[tuple[str, ProjectName]]:
        """Yield each served pattern that has a name in common with `pattern`, with its project."""
        for other in (*covering(pattern), *self._below.get(pattern, ())):
            yield from ((other, project) for project in sorted(self.projects.get(other, ())))


def is_shared(state: ClusterState, project: ProjectName, pattern: str, other: str) -> bool:
    """Return whether an admin lets `project` route `pattern` next to another project's `other`.

    A shared wildcard includes the names below it, except those that another project serves more specifically.
    """
    return any(
        project in state.shared_domains.get(shared, ())
        and (shared == pattern or (shared != ANY_DOMAIN and other in covering(shared)))
        for shared in covering(pattern)
    )


def _uses(spec: ServiceSpec) -> Iterator[tuple[str, object]]:
    """Yield each way in which `spec` takes traffic for a pattern."""
    ingress = spec.ingress
    tls = {"passthrough": ingress.passes_tls, "certificate": ingress.tls is not None, "acme": ingress.acme}
    for route in spec.routes:
        pattern, match = pattern_of(route.domain), route.claim[1:]
        yield pattern, match
        if ingress.preview_header:  # it adds a more specific route
            yield pattern, (match, ingress.preview_header)
        yield from ((pattern, name) for name, is_used in tls.items() if is_used and route.domain is not None)


def _domain_conflicts(
    state: ClusterState,
    specs: Sequence[ServiceSpec],
    own: Sequence[ServiceSpec],
    others: Sequence[ServiceSpec],
    node: NodeClaims,
) -> Iterator[str]:
    held = {use for spec in own for use in _uses(spec)}
    new = {(use[0], spec.project): spec for spec in specs for use in _uses(spec) if use not in held}
    if not new:
        return
    served, index = {pattern for pattern, _ in held}, DomainIndex(others)
    # A node's API certificate drops every name that a service has, except loopback.
    names = {pattern_of(name) for name in (*node.names, *(one.name for one in state.nodes.values()))}
    reserved = {pattern for name in names - _LOOPBACK for pattern in covering(name)[:-1]}

    def takes_from(pattern: str, project: ProjectName, other: str, owner: ProjectName) -> bool:
        if is_shared(state, project, pattern, other) or (pattern in served and is_shared(state, owner, other, pattern)):
            return False
        if other == pattern or other not in covering(pattern):
            return True
        # A route without a domain is a fallback: it holds only the names that reach a node without DNS.
        return (pattern, _EVERY_REQUEST) not in held and (other != ANY_DOMAIN or _is_address(pattern))

    for (pattern, project), spec in new.items():
        if any(takes_from(pattern, project, *found) for found in index.overlapping(pattern)):
            problem = "a domain that another project serves"
        elif pattern in reserved and pattern not in served and project not in state.shared_domains.get(pattern, ()):
            problem = "a name of a node or its API"
        else:
            continue
        what = "a route without a domain" if pattern == ANY_DOMAIN else f"a route or TLS setting for {pattern[:253]}"
        word = f"'{pattern[:253]}'" if "*" in pattern else pattern[:253]
        yield (
            f"{display_name(spec.id)} adds {what}, which overlaps {problem}; use a domain of your own, or ask an "
            f"admin to run `orca domain share {word} {project}`"
        )


def _is_address(name: str) -> bool:
    return name == "localhost" or name.rpartition(".")[2].isdecimal()  # `*.5` matches 10.0.0.5


def _ports(spec: ServiceSpec, offset: int) -> Iterator[_Port]:
    for port in spec.ports:
        if port.host_port is not None:
            yield _Port(port.host_port, port.protocol.value, _bound_address(port.host_ip), False)
        elif network_of(spec).mode == "host":
            yield _Port(port.port, port.protocol.value, "", False)
    for protocol, relayed in ((Protocol.TCP, spec.ingress.tcp), (Protocol.UDP, spec.ingress.udp)):
        yield from (_Port(one.listen + offset, protocol.value, "", True) for one in relayed)


def _bound_address(text: str) -> str:
    try:
        address = embedded_address(ip_address(text.strip("[]")))
    except ValueError:
        return text  # validation reports it
    return "" if address.is_unspecified else str(address)


def _port_conflicts(
    specs: Sequence[ServiceSpec], own: Sequence[ServiceSpec], others: Sequence[ServiceSpec], node: NodeClaims
) -> Iterator[str]:
    held = {port for spec in own for port in _ports(spec, node.port_offset)}
    taken: dict[tuple[int, str], set[str]] = defaultdict(set)
    for port in (port for spec in others for port in _ports(spec, node.port_offset)):
        taken[port.number, port.protocol].add(port.address)
    for spec in specs:
        for port in (one for one in _ports(spec, node.port_offset) if one not in held):
            addresses = taken[port.number, port.protocol]
            is_taken = bool(addresses) and (not port.address or not addresses.isdisjoint(("", port.address)))
            if is_taken or port.number in node.ports:
                yield (
                    f"{display_name(spec.id)} asks for port {port.number}/{port.protocol}, which "
                    f"{'another project' if is_taken else 'Orca itself'} uses; choose another port"
                )
