"""From services to a table that says where a request goes: pure, immutable, swapped whole."""

import ipaddress
from collections.abc import Iterable, Iterator

import msgspec

from node.proxy.heads import Field, RequestHead
from node.proxy.paths import segments_of
from node.proxy.rules import Care, prepare
from node.proxy.shares import turns_of
from orca.model.ids import AllocationId, NodeId, ServiceId, SpecRevision
from orca.model.ingress import RelayedPort
from orca.model.route_rules import NO_RULES, RouteRules
from orca.model.spec import Protocol, RouteSpec


class Target(msgspec.Struct, frozen=True, kw_only=True):
    """A ready instance of `revision`: its `port` is at `host`:`host_port` on its own node; `node` None is this one.

    `speaks_http2`: it understands nothing else.
    `distance`: 0 on this node, 1 in its zone, 2 in another; those that are nearer are asked first.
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


class Preview(msgspec.Struct, frozen=True):
    """Requests with the field `field`, in lower case, go to the copies of `revision`, whatever its share is."""

    field: str
    revision: SpecRevision


class RoutedService(msgspec.Struct, frozen=True, kw_only=True):
    """A service with routes and those of its instances that are ready now.

    `rules` hold for routes that have none of their own. While there is `maintenance`, requests get a page that says so,
    or why; `pages` stand in place of the proxy's own, by status or `maintenance`.
    With `is_even` it does not matter how far away a copy is. `copy_max` and `has_breaker` are those of `IngressSpec`.
    `main_port` is meant by routes that name none; None when the service has no port. `weights` says how many
    percent of the requests go to each revision; without any, all targets are equal. While no instance is ready, up
    to `queue_max` requests wait for one, each for `queue_timeout_s`. With `to_https` requests in the clear are sent to
    HTTPS where their domain has a certificate. `tcp`, `udp`, `passes_tls` and `proxy_protocol` are those of
    `IngressSpec`. Of one that `may_sleep` it is noted whether it is used.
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


class Relay(msgspec.Struct, frozen=True, kw_only=True):
    """Where connections go that are passed on as they are; `proxy_protocol` is the version that tells who comes.

    `is_spread`: the targets are at different distances.
    """

    service: ServiceId
    targets: tuple[Target, ...]
    queue_timeout_s: float = 0.0
    proxy_protocol: int = 0
    is_spread: bool = False


class Route(msgspec.Struct, frozen=True, kw_only=True):
    """Where one domain and path prefix goes. No `targets`: the service is known, nobody is ready.

    `prefix` has no slash at its end; the root is the empty string. Where revisions have weights, `turns` says which of
    them takes each of so many requests, and `of_revision` has their targets; otherwise both are empty.

    `is_spread`: its targets are at different distances. A copy that is new gets its full share after `slow_start_s`.

    `care` is what the route asks for beside being reached. A *fork* is where requests part by more than domain and
    path: it has no targets, but `branches`, of which the first whose `methods` and `fields` fit takes the request.
    """

    service: ServiceId
    prefix: str
    name: str = ""
    """Domain and path, under which its answers are counted."""
    strip_path: bool = False
    targets: tuple[Target, ...] = ()
    turns: tuple[SpecRevision, ...] = ()
    of_revision: dict[SpecRevision, tuple[Target, ...]] = {}
    drain_timeout_s: float = 10.0
    queue_timeout_s: float = 0.0
    queue_max: int = 0
    to_https: bool = False
    new_path: str = ""
    care: Care | None = None
    branches: tuple["Route", ...] = ()
    pages: dict[str, str] = {}
    is_spread: bool = False
    slow_start_s: float = 0.0
    copy_max: int = 0
    has_breaker: bool = False
    methods: frozenset[bytes] = frozenset()
    fields: tuple[Field, ...] = ()

    def suits(self, head: RequestHead) -> bool:
        """Whether the route means requests like this one; an empty value of a field stands for any."""
        if self.methods and head.method not in self.methods:
            return False
        return all(
            any(name == key.lower() and (not wanted or wanted == value) for key, value in head.fields)
            for name, wanted in self.fields
        )

    def forwarded_target(self, target: str) -> str:
        """The origin-form `target` as the workload sees it, cut if the route strips."""
        if not self.strip_path or not target.startswith(self.prefix or "/"):
            return target
        rest = target[len(self.prefix) :]
        if self.new_path and (not rest or rest[0] == "?"):
            return self.new_path + rest
        return self.new_path + (rest if rest.startswith("/") else "/" + rest)


class Relays(msgspec.Struct, frozen=True, kw_only=True):
    """What is passed on: by the port of the ingress (TCP, UDP), and by the name that a client of TLS asks for."""

    ports: dict[int, Relay] = {}
    datagrams: dict[int, Relay] = {}
    names: dict[str, Relay] = {}

    def all(self) -> tuple[Relay, ...]:
        """Every one of them."""
        return (*self.ports.values(), *self.datagrams.values(), *self.names.values())

    def find(self, name: str) -> Relay | None:
        """Who ends TLS for `name` itself: its own domain, else the closest `*.domain` above it."""
        found = self.names.get(name)
        _, dot, parent = name.partition(".")
        while found is None and dot:
            found = self.names.get(f"*.{parent}")
            _, dot, parent = parent.partition(".")
        return found


class _Segment:
    """One path segment of the tree: the route that ends here, and what may follow."""

    __slots__ = ("children", "route")

    def __init__(self) -> None:
        self.route: Route | None = None
        self.children: dict[str, _Segment] = {}


class RouteTable:
    """All routes of the node; never changed after `build_route_table` made it."""

    __slots__ = ("_any_domain", "_domains", "_has_wildcards", "_targets", "relays", "revision", "services")

    def __init__(
        self,
        revision: int,
        domains: dict[str, _Segment],
        any_domain: _Segment,
        relays: Relays,
        services: tuple[RoutedService, ...],
    ) -> None:
        self.revision = revision
        self.services = services
        """What it was made from."""
        self.relays = relays
        self._domains = domains
        self._has_wildcards = any(name.startswith("*.") for name in domains)
        self._any_domain = any_domain
        found = {target for route in self.routes() for target in route.targets}
        found.update(*(relay.targets for relay in relays.all()))
        self._targets = tuple(sorted(found, key=_target_order))

    def match(self, host: str, path: str, head: RequestHead | None = None) -> Route | None:
        """The route for a request to `host` (as in a Host field) and `path` (no query); at a fork `head` decides.

        A domain beats `*.domain`, of which the closest beats the others, and both beat any domain; then the longest
        prefix of whole segments wins. None when nothing fits. Costs the length of both, whatever the number of routes.
        """
        name = normalize_host(host)
        found = self.find(name, path)
        if found is None or not found.branches or head is None:
            return found
        return next((one for fork in self._reaching(name, path) for one in fork.branches if one.suits(head)), None)

    def _reaching(self, host: str, path: str) -> Iterator[Route]:
        """Every route that leads to `path` at `host`, the one that `find` gives first; each as a fork."""
        names = [host]
        while (parent := names[-1].removeprefix("*.").partition(".")[2]) != "":
            names.append(f"*.{parent}")
        trees = [self._domains[name] for name in names if name in self._domains]
        for tree in (*trees, self._any_domain):
            for route in reversed(_all_along(tree, segments_of(path))):
                yield route if route.branches else msgspec.structs.replace(route, branches=(route,))

    def find(self, host: str, path: str) -> Route | None:
        """The same for a `host` that is normalized already."""
        segments = segments_of(path)
        tree = self._domains.get(host)
        found = None if tree is None else _longest(tree, segments)
        if found is None and self._has_wildcards:
            found = self._find_wildcard(host, segments)
        return found if found is not None else _longest(self._any_domain, segments)

    def _find_wildcard(self, host: str, segments: list[str]) -> Route | None:
        """The route of the closest `*.domain` above `host` that has one for the path."""
        _, dot, parent = host.partition(".")
        while dot:
            tree = self._domains.get(f"*.{parent}")
            found = None if tree is None else _longest(tree, segments)
            if found is not None:
                return found
            _, dot, parent = parent.partition(".")
        return None

    def targets(self) -> tuple[Target, ...]:
        """Every target that some route leads to, each once, in a fixed order."""
        return self._targets

    def routes(self) -> tuple[Route, ...]:
        """Every route, domains in order, those for any domain last."""
        found: list[Route] = []
        pending = [self._any_domain, *(self._domains[name] for name in sorted(self._domains, reverse=True))]
        while pending:
            segment = pending.pop()
            if segment.route is not None:
                found.extend(segment.route.branches or (segment.route,))
            pending.extend(segment.children[name] for name in sorted(segment.children, reverse=True))
        return tuple(found)


def _target_order(target: Target) -> tuple[int, str, int, str, int, str]:
    return (target.distance, target.allocation, target.port, target.host, target.host_port, target.protocol.value)


def _all_along(tree: _Segment, segments: list[str]) -> list[Route]:
    """Every route on the way through `tree`, the shortest prefix first."""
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
    """`host` as the table knows it: lower case, no port, no dot at the end.

    IPv6 literals keep their brackets and come in the short spelling of RFC 5952.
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
    """`path` of a route without `/*` or slashes at its end: `/api/*` and `/api/` are `/api`."""
    trimmed = path.strip()
    if trimmed.endswith("/*") or trimmed == "*":
        trimmed = trimmed[:-1]
    trimmed = trimmed.strip("/")
    return f"/{trimmed}" if trimmed else ""


def build_route_table(services: Iterable[RoutedService], revision: int = 0) -> RouteTable:
    """The table of `services`, whatever their order.

    Where two services claim one domain and path the lower service id has it, so that
    every node decides alike; the API refuses such specs before they come here.
    """
    domains: dict[str, _Segment] = {}
    any_domain = _Segment()
    ordered = sorted(services, key=lambda one: one.service)
    for service in ordered:
        for spec in service.routes:
            is_any = spec.domain is None
            tree = any_domain if is_any else domains.setdefault(normalize_host(spec.domain or ""), _Segment())
            _insert(tree, _route_of(service, spec))
            if service.preview is not None and spec.redirect is None:
                _insert(tree, _preview_of(service, service.preview, spec))
    return RouteTable(revision, domains, any_domain, _relays_of(ordered), tuple(ordered))


def _relays_of(services: Iterable[RoutedService]) -> Relays:
    ports: dict[int, Relay] = {}
    datagrams: dict[int, Relay] = {}
    names: dict[str, Relay] = {}
    for service in services:
        for one in service.tcp:
            ports.setdefault(one.listen, _relay_of(service, one.port))
        for one in service.udp:
            datagrams.setdefault(one.listen, _relay_of(service, one.port, Protocol.UDP))
        for route in service.routes if service.passes_tls else ():
            if route.domain is not None:
                relay = _relay_of(service, service.main_port if route.port is None else route.port)
                names.setdefault(normalize_host(route.domain), relay)
    return Relays(ports=ports, datagrams=datagrams, names=names)


def _relay_of(service: RoutedService, port: int | None, protocol: Protocol = Protocol.TCP) -> Relay:
    found = [one for one in service.targets if one.port == port and one.protocol is protocol]
    targets = [msgspec.structs.replace(one, speaks_http2=False) for one in found]
    return Relay(
        service=service.service,
        targets=tuple(sorted(targets, key=_target_order)),  # whatever they speak passes as it is
        queue_timeout_s=service.queue_timeout_s,
        proxy_protocol=service.proxy_protocol,
        is_spread=not service.is_even and len({one.distance for one in targets}) > 1,
    )


def _route_of(service: RoutedService, spec: RouteSpec) -> Route:
    port = spec.port if spec.port is not None else service.main_port
    reachable = (one for one in service.targets if one.port == port and one.protocol is Protocol.TCP)
    targets = tuple(sorted(reachable, key=_target_order))
    sharing = {t.revision for t in targets if service.weights.get(t.revision, 0) > 0}
    turns = turns_of({revision: service.weights[revision] for revision in sorted(sharing)}) if sharing else ()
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
        to_https=service.to_https,
        new_path=spec.new_path,
        care=_care(service, spec),
        pages=service.pages,
        is_spread=not service.is_even and len({one.distance for one in targets}) > 1,
        slow_start_s=service.slow_start_s,
        copy_max=service.copy_max,
        has_breaker=service.has_breaker,
        methods=frozenset(method.encode("ascii") for method in spec.methods),
        fields=tuple((name.encode("ascii"), value.encode("ascii")) for name, value in sorted(spec.headers.items())),
    )


def _preview_of(service: RoutedService, preview: Preview, spec: RouteSpec) -> Route:
    """The same route for those who ask for the revision that is tried out."""
    shown = msgspec.structs.replace(
        service, weights={}, targets=tuple(one for one in service.targets if one.revision == preview.revision)
    )
    return _route_of(shown, msgspec.structs.replace(spec, headers={**spec.headers, preview.field: ""}))


def _care(service: RoutedService, spec: RouteSpec) -> Care | None:
    if spec.rules is None and spec.redirect is None and service.rules is NO_RULES and service.maintenance is None:
        return None
    own = "" if spec.rules is None else f" {spec.domain or '*'}{spec.path}"
    return prepare(service.service + own, spec.rules or service.rules, spec.redirect, service.maintenance)


def _insert(tree: _Segment, route: Route) -> None:
    for segment in segments_of(route.prefix):
        tree = tree.children.setdefault(segment, _Segment())
    present = tree.route
    if present is None and not (route.methods or route.fields):
        tree.route = route
        return
    branches = () if present is None else present.branches or (present,)
    if any((one.methods, one.fields) == (route.methods, route.fields) for one in branches):
        return
    # Who asks for more comes first: the route without conditions takes what is left.
    ordered = sorted((*branches, route), key=lambda one: (-len(one.fields), not one.methods))
    tree.route = Route(service=route.service, prefix=route.prefix, branches=tuple(ordered))
