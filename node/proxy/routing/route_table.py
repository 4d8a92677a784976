"""The immutable route table, built from services and replaced atomically. No I/O."""

import ipaddress
from collections.abc import Collection, Iterable, Iterator
from typing import Final, Self

import msgspec

from node.proxy.http1.header_forwarding_rules import READS
from node.proxy.http1.header_parser import Field, RequestHead
from node.proxy.http1.path_normalization import segments_of
from node.proxy.routing.route_policy import RoutePolicy, compile_policy
from node.proxy.routing.weighted_round_robin import turns_of
from orca.model.failover.settings import WriteHold
from orca.model.ids import AllocationId, NodeId, ProjectName, ServiceId, SpecRevision, split_service_id
from orca.model.ingress.domains import ANY_DOMAIN, OWN_PROJECT, covering
from orca.model.spec.ingress import RelayedPort
from orca.model.spec.route_rules import NO_RULES, RouteRules
from orca.model.spec.service import Protocol, RouteSpec

_PUBLISHED_TIMEOUT_S: Final = 86_400.0
"""A server that publishes port 80 has timeouts of its own."""


class Target(msgspec.Struct, frozen=True, kw_only=True):
    """A ready replica of `revision`, whose `port` is published at `host`:`host_port` on `node` (None: this node).

    `is_direct`: `host` is its address in the cluster network, which this node can reach although it is on another.
    `speaks_http2`: it only supports HTTP/2.
    `distance`: 0 on this node, 1 in the same zone, 2 in another; nearer targets are preferred.
    `client`: the address that a connection must come from, if the replica is reached at the published port `listen`.
    """

    allocation: AllocationId
    revision: SpecRevision = SpecRevision(0)
    node: NodeId | None = None
    port: int
    host: str
    host_port: int
    speaks_http2: bool = False
    distance: int = 0
    protocol: Protocol = Protocol.TCP
    is_direct: bool = False
    client: str = ""
    listen: int = 0

    @property
    def needs_mesh(self) -> bool:
        """Whether connections go through the daemon of its node."""
        return bool(self.client) or (self.node is not None and not self.is_direct)

    def for_client(self, client: str, listen: int) -> Target:
        """Return the target for a connection from the address `client` to a published port."""
        return msgspec.structs.replace(self, client=client, listen=listen, is_direct=False, speaks_http2=False)


class Preview(msgspec.Struct, frozen=True):
    """Sends requests with the lower-case header `field` to `revision`, regardless of its weight."""

    field: str
    revision: SpecRevision


class RoutedService(msgspec.Struct, frozen=True, kw_only=True):
    """A service's routes and its ready replicas.

    `rules` is the default for routes without their own. While `maintenance` is set, requests get the maintenance page.
    `pages` holds custom error pages, keyed by status or `maintenance`. `is_even` ignores distance when balancing.
    `main_port` is the default port for routes, or None if there is none. `weights` is the percentage of requests per
    revision; if empty, all targets are equal. While no replica is ready, up to `queue_max` requests wait for
    `queue_timeout_s` each. `to_https` redirects plaintext requests for domains that have a certificate. Activity is
    tracked if the service `may_sleep`. For `automatic_redirects`, `copy_max`, `has_breaker`, `tcp`, `udp`, `passes_tls`
    and `proxy_protocol`, see `IngressSpec`. `hold` is set if the service fails over, and comes from the same state as
    `targets`.

    The service publishes `shared_http` and `shared_tls`, which are the ingress's own ports. It gets the names that no
    route claims there, at its `unready_targets` if it has no others. The output on `unheld_ports` does not wait.

    A service that `is_shut` has no targets until an update of its project has ended. One that `has_former_routes`
    serves routes of its previous release, which another service may have claimed since.
    """

    service: ServiceId
    routes: tuple[RouteSpec, ...]
    main_port: int | None
    targets: tuple[Target, ...] = ()
    weights: dict[SpecRevision, int] = {}
    drain_timeout_s: float = 10.0
    queue_timeout_s: float = 0.0
    queue_max: int = 0
    to_https: bool = False
    tcp: tuple[RelayedPort, ...] = ()
    udp: tuple[RelayedPort, ...] = ()
    passes_tls: bool = False
    proxy_protocol: int = 0
    rules: RouteRules = NO_RULES
    maintenance: str | None = None
    pages: dict[str, str] = {}
    slow_start_s: float = 0.0
    is_even: bool = False
    copy_max: int = 0
    has_breaker: bool = False
    preview: Preview | None = None
    may_sleep: bool = False
    hold: WriteHold | None = None
    unready_targets: tuple[Target, ...] = ()
    shared_http: RelayedPort | None = None
    shared_tls: RelayedPort | None = None
    unheld_ports: tuple[int, ...] = ()
    is_shut: bool = False
    has_former_routes: bool = False
    automatic_redirects: tuple[str, ...] = ()

    def holds_port(self, listen: int) -> bool:
        """Return whether the output on a port of the host waits for a standby if the service fails over."""
        return bool(self.rules.held_methods) and listen not in self.unheld_ports


class Relay(msgspec.Struct, frozen=True, kw_only=True):
    """Targets for passthrough traffic; `proxy_protocol` is the PROXY header version to send, or 0.

    `is_spread`: the targets are at different distances. Their output is confirmed under `hold`.
    """

    service: ServiceId
    targets: tuple[Target, ...]
    queue_timeout_s: float = 0.0
    proxy_protocol: int = 0
    is_spread: bool = False
    hold: WriteHold | None = None


class Route(msgspec.Struct, frozen=True, kw_only=True):
    """The destination of one domain and path prefix. Empty `targets` means that no replica is ready.

    `prefix` has no trailing slash; the root is the empty string. If revisions have weights, `turns` is their
    round-robin order and `of_revision` holds their targets. `is_spread`: the targets are at different distances. A new
    replica ramps up to its full share over `slow_start_s`. `care` is the route's policy. A *fork* also matches on
    methods or headers: it has no targets, and the first of its `branches` that matches takes the request.

    A response is released only when the writes before it are confirmed under `hold`. That applies to the
    `held_methods`, and to all others if the route has a `read_hold`, which is that of the other reads.

    A route that `is_published` stands for a published port 80: its replicas see the client's own address and headers,
    and all their output is held like a write's. It `is_lenient` unless an ambiguous path could pass another route of
    its service, which may ask for a password.
    """

    service: ServiceId
    prefix: str
    name: str = ""
    """Domain and path, used as the metrics key."""
    strip_path: bool = False
    targets: tuple[Target, ...] = ()
    turns: tuple[SpecRevision, ...] = ()
    of_revision: dict[SpecRevision, tuple[Target, ...]] = {}
    drain_timeout_s: float = 10.0
    queue_timeout_s: float = 0.0
    queue_max: int = 0
    to_https: bool = False
    has_automatic_redirect: bool = False
    new_path: str = ""
    care: RoutePolicy | None = None
    branches: tuple[Route, ...] = ()
    pages: dict[str, str] = {}
    is_spread: bool = False
    slow_start_s: float = 0.0
    copy_max: int = 0
    has_breaker: bool = False
    methods: frozenset[bytes] = frozenset()
    fields: tuple[Field, ...] = ()
    hold: WriteHold | None = None
    held_methods: frozenset[bytes] = frozenset()
    read_hold: WriteHold | None = None
    is_published: bool = False
    is_lenient: bool = False
    is_shut: bool = False

    def hold_for(self, method: bytes) -> WriteHold | None:
        """Return the hold of a request; None if the route's settings let its response pass."""
        if method in self.held_methods:
            return self.hold
        if self.read_hold is None:
            return None
        return self.read_hold if method in READS else self.hold

    def matches(self, head: RequestHead) -> bool:
        """Return whether `head` meets the method and header conditions; an empty header value matches any."""
        if self.methods and head.method not in self.methods:
            return False
        return all(
            any(name == key.lower() and (not wanted or wanted == value) for key, value in head.fields)
            for name, wanted in self.fields
        )

    def forwarded_target(self, target: str) -> str:
        """Return the origin-form `target` as the workload sees it, after any prefix stripping."""
        if not self.strip_path or not target.lower().startswith(self.prefix.lower() or "/"):
            return target
        rest = target[len(self.prefix) :]
        if self.new_path and (not rest or rest[0] == "?"):
            return self.new_path + rest
        return self.new_path + (rest if rest.startswith("/") else "/" + rest)


class Relays(msgspec.Struct, frozen=True, kw_only=True):
    """Passthrough relays by TCP port, UDP port and TLS server name. `projects` are those with a route for a name.

    The `fallback` gets the TLS connections for all other names, and those without a name.
    """

    ports: dict[int, Relay] = {}
    datagrams: dict[int, Relay] = {}
    names: dict[str, Relay] = {}
    projects: dict[str, set[ProjectName]] = {}
    fallback: Relay | None = None

    def all(self) -> tuple[Relay, ...]:
        """Return all relays."""
        fallback = () if self.fallback is None else (self.fallback,)
        return (*self.ports.values(), *self.datagrams.values(), *self.names.values(), *fallback)

    def is_claimed(self, name: str) -> bool:
        """Return whether some route has `name` as its domain, or a wildcard that covers it."""
        return any(pattern in self.projects for pattern in covering(name))

    def find(self, name: str) -> Relay | None:
        """Return the TLS passthrough relay for `name`: an exact match, else the closest `*.domain`.

        A wildcard does not take a name that only other projects serve more specifically.
        """
        owners: set[ProjectName] | None = None
        for pattern in covering(name):
            if (found := self.names.get(pattern)) is not None:
                return found if owners is None or split_service_id(found.service)[0] in owners else None
            owners = owners or self.projects.get(pattern)
        return None if self.is_claimed(normalize_host(name)) else self.fallback


class _Segment:
    """A node in the path tree: its route, if any, and its children.

    The root has a second tree with the routes that restrict access, in lower case. Many servers ignore case, so such a
    route is `guarded` under every spelling of its path.
    """

    __slots__ = ("children", "guarded", "route")

    def __init__(self) -> None:
        self.route: Route | None = None
        self.children: dict[str, _Segment] = {}
        self.guarded: _Segment | None = None


class RouteTable:
    """All routes of the node; immutable once `build_route_table` has built it."""

    def __init__(self, services: Iterable[RoutedService], revision: int, previous: Self | None) -> None:
        self.revision = revision
        self.by_id = {service.service: service for service in services}
        """The services that the table was built from."""
        self._domains: dict[str, _Segment] = {}
        self._any_domain = _Segment()
        self._claimants: dict[str | None, frozenset[ServiceId]] = {}
        self._projects: dict[str, set[ProjectName]] = {}
        self._wildcards: set[str] = set()
        self._relaying: set[ServiceId] = set()
        if previous is not None:
            self._inherit(previous)

        before = {} if previous is None else previous.by_id
        names: set[str | None] = set()
        for service in self._differences(before):
            names |= self._reclaim(service, before.get(service))
        for name in sorted(names, key=str):
            self._build_domain(name)

        relaying = [self.by_id[service] for service in sorted(self._relaying)]
        self.relays = _relays_of(relaying, self._projects)
        self._fallback = _fallback_route(relaying)

    def _inherit(self, previous: Self) -> None:
        self._domains = previous._domains.copy()
        self._any_domain = previous._any_domain
        self._claimants = previous._claimants.copy()
        self._projects = previous._projects.copy()
        self._wildcards = previous._wildcards.copy()
        self._relaying = previous._relaying.copy()

    def _differences(self, before: dict[ServiceId, RoutedService]) -> set[ServiceId]:
        changed = {name for name, service in self.by_id.items() if before.get(name) is not service}
        return changed | (before.keys() - self.by_id.keys())

    def _reclaim(self, service: ServiceId, old: RoutedService | None) -> set[str | None]:
        """Replace the claims of a service that was `old`, and return the domains that it had or has."""
        new = self.by_id.get(service)
        for name in _domains_of(old):
            self._claimants[name] -= {service}
        for name in _domains_of(new):
            self._claimants[name] = self._claimants.get(name, frozenset()) | {service}

        self._relaying.discard(service)
        if new is not None and (new.tcp or new.udp or new.passes_tls or new.shared_http or new.shared_tls):
            self._relaying.add(service)
        return _domains_of(old) | _domains_of(new)

    def _build_domain(self, name: str | None) -> None:
        """Build a new tree, because earlier tables share the old one. None stands for any domain."""
        claimants = sorted(self._claimants[name])
        tree = _tree_of(sorted((self.by_id[service] for service in claimants), key=_claim_order), name)
        if name is None:
            self._any_domain = tree
        elif claimants:
            self._domains[name] = tree
            self._projects[name] = {split_service_id(service)[0] for service in claimants}
            if name.startswith("*."):
                self._wildcards.add(name)
        else:
            del self._domains[name], self._projects[name], self._claimants[name]
            self._wildcards.discard(name)

    @property
    def services(self) -> tuple[RoutedService, ...]:
        """The services that the table was built from, sorted by ID."""
        return tuple(self.by_id[service] for service in sorted(self.by_id))

    def changed_since(self, earlier: RouteTable) -> set[ServiceId]:
        """Return the services that may be routed differently: the changed ones, and their rivals for a name or port."""
        changed = self._differences(earlier.by_id)
        rivals: set[ServiceId] = set()
        for service in changed:
            for name in _domains_of(earlier.by_id.get(service)) | _domains_of(self.by_id.get(service)):
                rivals.update(self._claimants.get(name, ()))
        return changed | rivals | self._relaying

    @property
    def has_lenient_route(self) -> bool:
        """Whether some requests may go to a route that `is_lenient`."""
        return self._fallback is not None and self._fallback.is_lenient

    def match(self, host: str, path: str, head: RequestHead | None = None) -> Route | None:
        """Return the route for a Host header and a `path` without query, or None; `head` resolves forks.

        An exact domain beats the closest `*.domain`, which beats routes for any domain. Then the longest prefix of
        whole segments wins. A request carries the cookies of its domain, so it never falls from one project's domain
        to a wider one of another project. The cost does not depend on the number of routes.
        """
        name = normalize_host(host)
        found = self.find(name, path)
        if found is not None and found.branches and head is not None:
            branches = (branch for fork in self._reaching(name, path) for branch in fork.branches)
            found = next((branch for branch in branches if branch.matches(head)), None)
        # Another path of a claimed name gets 404. Its requests carry the cookies of that name's project.
        if found is None and self._fallback is not None and not self.relays.is_claimed(name):
            return self._fallback
        return found

    def _reaching(self, host: str, path: str) -> Iterator[Route]:
        """Yield every route that covers `host` and `path` as a fork, best match first."""
        for route in self._covering(host, segments_of(path)):
            yield route if route.branches else msgspec.structs.replace(route, branches=(route,))

    def find(self, host: str, path: str) -> Route | None:
        """Like `match`, for an already normalized `host`, without resolving forks, and without the fallback."""
        segments = segments_of(path)
        tree = self._domains.get(host)
        if tree is None and not self._wildcards:
            return _longest(self._any_domain, segments)
        found = None if tree is None else _longest(tree, segments)
        return found if found is not None else next(self._covering(host, segments), None)

    def _covering(self, host: str, segments: list[str]) -> Iterator[Route]:
        """Yield the routes that a request may take, best match first."""
        owners: set[ProjectName] = set()
        for pattern in covering(host):
            tree = self._any_domain if pattern == ANY_DOMAIN else self._domains.get(pattern)
            if tree is None:
                continue
            for route in reversed(_all_along(tree, segments)):
                if allowed := _for_projects(route, owners):
                    yield allowed
            # Orca's own routes, such as that of a webhook, take no domain from a project's wildcard.
            owners = owners or self._projects.get(pattern, set()) - {OWN_PROJECT}

    def targets(self, only: Collection[ServiceId] | None = None) -> tuple[Target, ...]:
        """Return the distinct targets of all services or `only` of some, in a stable order."""
        found = {target for route in self.routes(only) for target in route.targets}
        found.update(*(relay.targets for relay in self.relays.all() if only is None or relay.service in only))
        return tuple(sorted(found, key=_target_order))

    def routes(self, only: Collection[ServiceId] | None = None) -> tuple[Route, ...]:
        """Return the routes of all services or `only` of some, sorted by domain, with those for any domain last."""
        names: Iterable[str] = self._domains
        if only is not None:
            names = {name for service in only for name in _domains_of(self.by_id.get(service)) if name is not None}

        found: list[Route] = []
        pending = [self._any_domain, *(self._domains[name] for name in sorted(names, reverse=True))]
        while pending:
            segment = pending.pop()
            if segment.route is not None:
                found.extend(segment.route.branches or (segment.route,))
            pending.extend(segment.children[name] for name in sorted(segment.children, reverse=True))
        if self._fallback is not None:
            found.append(self._fallback)
        return tuple(route for route in found if only is None or route.service in only)


def _target_order(target: Target) -> tuple[int, str, int, str, int, str]:
    return (target.distance, target.allocation, target.port, target.host, target.host_port, target.protocol.value)


def _for_projects(route: Route, projects: Collection[ProjectName]) -> Route | None:
    """Return what belongs to Orca itself or to `projects` of a route or fork; all of it if there are none."""
    if not projects:
        return route
    branches = route.branches or (route,)
    own = tuple(branch for branch in branches if split_service_id(branch.service)[0] in {*projects, OWN_PROJECT})
    if len(own) == len(branches):
        return route
    return msgspec.structs.replace(route, branches=own) if own else None


def _all_along(tree: _Segment, segments: list[str]) -> list[Route]:
    """Return every route along `segments`, shortest prefix first. Of two equal ones, that in the same case is last."""
    found = _spelled_along(tree, segments)
    if tree.guarded is None:
        return found
    guarded = _spelled_along(tree.guarded, [segment.lower() for segment in segments])
    return sorted((*guarded, *found), key=lambda route: len(segments_of(route.prefix)))


def _spelled_along(tree: _Segment, segments: list[str]) -> list[Route]:
    found = [] if tree.route is None else [tree.route]
    for segment in segments:
        child = tree.children.get(segment)
        if child is None:
            break
        tree = child
        if tree.route is not None:
            found.append(tree.route)
    return found


def _longest(tree: _Segment, segments: list[str]) -> Route | None:
    if tree.guarded is not None:
        along = _all_along(tree, segments)
        return along[-1] if along else None

    found = tree.route
    for segment in segments:
        child = tree.children.get(segment)
        if child is None:
            break
        tree = child
        if tree.route is not None:
            found = tree.route
    return found


def normalize_host(host: str) -> str:
    """Normalize `host` for lookup: lower case, no port, no trailing dot.

    IPv6 literals keep their brackets and use the RFC 5952 short form.
    """
    name = host.strip().lower()
    if name.startswith("["):
        literal, _, _ = name[1:].partition("]")
        return _ipv6_name(literal)
    if name.count(":") > 1:
        return _ipv6_name(name)
    return name.partition(":")[0].removesuffix(".")


def _ipv6_name(literal: str) -> str:
    try:
        return f"[{ipaddress.IPv6Address(literal).compressed}]"
    except ValueError:
        return f"[{literal}]"


def normalize_prefix(path: str) -> str:
    """Strip `/*` and trailing slashes from a route path: `/api/*` and `/api/` become `/api`."""
    trimmed = path.strip()
    if trimmed.endswith("/*") or trimmed == "*":
        trimmed = trimmed[:-1]
    trimmed = trimmed.strip("/")
    return f"/{trimmed}" if trimmed else ""


def build_route_table(
    services: Iterable[RoutedService], revision: int = 0, previous: RouteTable | None = None
) -> RouteTable:
    """Build the table for `services`, independent of their order.

    If two services claim the same domain and path, the lower service id wins on every node. The API normally rejects
    such specs. A domain whose services are the same objects as in the `previous` table is not built again.
    """
    return RouteTable(services, revision, previous)


def _domain_of(spec: RouteSpec) -> str | None:
    return None if spec.domain is None else normalize_host(spec.domain)


def _domains_of(service: RoutedService | None) -> set[str | None]:
    return set() if service is None else set(map(_domain_of, service.routes))


def _claim_order(service: RoutedService) -> tuple[bool, bool]:
    """Sort first the service that gets a route which is changing hands: the new one, as soon as it can answer."""
    return not service.targets, service.has_former_routes


def _tree_of(services: Iterable[RoutedService], domain: str | None) -> _Segment:
    tree = _Segment()
    for service in services:
        for spec in service.routes:
            if _domain_of(spec) == domain:
                _insert(tree, _route_of(service, spec))
                if service.preview is not None and spec.redirect is None:
                    _insert(tree, _preview_of(service, service.preview, spec))
    return tree


def _relays_of(services: Iterable[RoutedService], projects: dict[str, set[ProjectName]]) -> Relays:
    ports: dict[int, Relay] = {}
    datagrams: dict[int, Relay] = {}
    names: dict[str, Relay] = {}
    fallback: Relay | None = None
    for service in services:
        for one in service.tcp:
            ports.setdefault(one.listen, _relay_of(service, one.port, is_held=service.holds_port(one.listen)))
        if fallback is None and service.shared_tls is not None:
            is_held = service.holds_port(service.shared_tls.listen)
            fallback = _relay_of(_as_published(service), service.shared_tls.port, is_held=is_held)
        for one in service.udp:
            datagrams.setdefault(one.listen, _relay_of(service, one.port, Protocol.UDP))
        for route in service.routes:
            if service.passes_tls and route.domain is not None:
                port = service.main_port if route.port is None else route.port
                # The paths of an encrypted connection are unknown, so it is held unless all of them opt out.
                same_name = (other for other in service.routes if other.domain == route.domain)
                is_held = any((other.rules or service.rules).held_methods for other in same_name)
                relay = _relay_of(service, port, is_held=is_held)
                names.setdefault(normalize_host(route.domain), relay)
    return Relays(ports=ports, datagrams=datagrams, names=names, projects=projects, fallback=fallback)


def _as_published(service: RoutedService) -> RoutedService:
    """Return `service` as its published ports see it. The settings of its routes do not apply to them."""
    targets = service.targets or service.unready_targets
    return msgspec.structs.replace(service, targets=targets, to_https=False, copy_max=0, has_breaker=False)


def _fallback_route(services: Iterable[RoutedService]) -> Route | None:
    """Return the route to the service that publishes port 80."""
    for service in services:
        if service.shared_http is not None:
            hold = None if service.holds_port(service.shared_http.listen) else ()
            spec = RouteSpec(port=service.shared_http.port, rules=RouteRules(timeout_s=_PUBLISHED_TIMEOUT_S, hold=hold))
            is_lenient = all(route.domain is not None for route in service.routes)
            route = _route_of(_as_published(service), spec)
            return msgspec.structs.replace(route, is_published=True, is_lenient=is_lenient)
    return None


def _relay_of(
    service: RoutedService, port: int | None, protocol: Protocol = Protocol.TCP, *, is_held: bool = False
) -> Relay:
    found = [one for one in service.targets if one.port == port and one.protocol is protocol]
    targets = [msgspec.structs.replace(one, speaks_http2=False) for one in found]
    return Relay(
        service=service.service,
        targets=tuple(sorted(targets, key=_target_order)),  # passthrough ignores the application protocol
        queue_timeout_s=service.queue_timeout_s,
        proxy_protocol=service.proxy_protocol,
        hold=service.hold if is_held else None,
        is_spread=not service.is_even and len({one.distance for one in targets}) > 1,
    )


def _route_of(service: RoutedService, spec: RouteSpec) -> Route:
    port = spec.port if spec.port is not None else service.main_port
    reachable = (one for one in service.targets if one.port == port and one.protocol is Protocol.TCP)
    targets = tuple(sorted(reachable, key=_target_order))
    sharing = {t.revision for t in targets if service.weights.get(t.revision, 0) > 0}
    turns = turns_of({revision: service.weights[revision] for revision in sorted(sharing)}) if sharing else ()
    rules = spec.rules or service.rules
    held = () if service.hold is None else rules.held_methods
    read_hold = None
    if service.hold is not None and rules.holds_every_write:
        read_hold = msgspec.structs.replace(service.hold, is_read=True)
    return Route(
        service=service.service,
        prefix=normalize_prefix(spec.path),
        name=(spec.domain or "*") + (normalize_prefix(spec.path) or "/"),
        strip_path=spec.strip_path,
        targets=targets,
        turns=turns,
        of_revision={revision: tuple(t for t in targets if t.revision == revision) for revision in sorted(sharing)},
        drain_timeout_s=service.drain_timeout_s,
        queue_timeout_s=service.queue_timeout_s,
        queue_max=service.queue_max,
        is_shut=service.is_shut,
        to_https=service.to_https,
        has_automatic_redirect=normalize_host(spec.domain or "") in service.automatic_redirects,
        new_path=spec.new_path,
        care=_policy_of(service, spec),
        pages=service.pages,
        is_spread=not service.is_even and len({one.distance for one in targets}) > 1,
        slow_start_s=service.slow_start_s,
        copy_max=service.copy_max,
        has_breaker=service.has_breaker,
        methods=frozenset(method.encode("ascii") for method in spec.methods),
        fields=tuple((name.encode("ascii"), value.encode("ascii")) for name, value in sorted(spec.headers.items())),
        hold=service.hold if held else None,
        read_hold=read_hold,
        held_methods=frozenset(method.encode("ascii") for method in held),
    )


def _preview_of(service: RoutedService, preview: Preview, spec: RouteSpec) -> Route:
    """Build the variant of a route that serves the preview revision."""
    shown = msgspec.structs.replace(
        service, weights={}, targets=tuple(one for one in service.targets if one.revision == preview.revision)
    )
    return _route_of(shown, msgspec.structs.replace(spec, headers={**spec.headers, preview.field: ""}))


def _policy_of(service: RoutedService, spec: RouteSpec) -> RoutePolicy | None:
    if spec.rules is None and spec.redirect is None and service.rules is NO_RULES and service.maintenance is None:
        return None
    own = "" if spec.rules is None else f" {spec.domain or '*'}{spec.path}"
    return compile_policy(service.service + own, spec.rules or service.rules, spec.redirect, service.maintenance)


def _insert(root: _Segment, route: Route) -> None:
    segments = segments_of(route.prefix)
    _insert_at(root, segments, route)
    if segments and route.care is not None and route.care.restricts_access:
        root.guarded = root.guarded or _Segment()
        _insert_at(root.guarded, [segment.lower() for segment in segments], route)


def _insert_at(tree: _Segment, segments: list[str], route: Route) -> None:
    for segment in segments:
        tree = tree.children.setdefault(segment, _Segment())
    present = tree.route
    if present is None and not (route.methods or route.fields):
        tree.route = route
        return
    branches = () if present is None else present.branches or (present,)
    if any((one.methods, one.fields) == (route.methods, route.fields) for one in branches):
        return
    # Most specific first; the unconditional route is the fallback.
    ordered = sorted((*branches, route), key=lambda one: (-len(one.fields), not one.methods))
    tree.route = Route(service=route.service, prefix=route.prefix, branches=tuple(ordered))
