"""Build the API view of routes from desired state, observed state and proxy health. No I/O."""

from collections.abc import Collection, Iterator, Mapping

from consensus.state.cluster import ClusterState, ServiceRecord
from consensus.state.queries.services.served_specs import served_spec
from node.core.secrets.credential_masking import KnownValues
from node.ingress.route_builder import routed_service
from node.proxy.routing.route_table import Target
from orca.model.ids import AllocationId, NodeId, SpecRevision
from orca.model.ingress.routes import RouteCopyView, RouteView
from orca.model.nodes.facts import NodeFacts
from orca.model.replicas.allocation import Allocation, AllocationStatus, DesiredStatus
from orca.model.spec.ingress import HttpsMode
from orca.model.spec.route_rules import RateSpec, RouteRules
from orca.model.spec.service import Protocol, RouteSpec
from orca.model.units import format_bytes, format_duration


def route_views(
    state: ClusterState,
    statuses: Mapping[AllocationId, AllocationStatus],
    own: NodeId,
    alive: Mapping[NodeId, NodeFacts],
    failing: Collection[AllocationId] = (),
) -> tuple[RouteView, ...]:
    """Return every route of every service as seen by node `own`, whose proxy has ejected the `failing` replicas."""
    found = [
        view
        for record in state.services.values()
        if served_spec(record).routes
        for view in _of_service(state, record, statuses, own, alive, failing)
    ]
    return tuple(sorted(found, key=_order))


def _order(view: RouteView) -> tuple[bool, bool, str, int, str, int]:
    domain = view.domain or ""
    return (not domain, domain.startswith("*"), domain, -len(view.path), view.path, -len(view.conditions))


def _of_service(
    state: ClusterState,
    record: ServiceRecord,
    statuses: Mapping[AllocationId, AllocationStatus],
    own: NodeId,
    alive: Mapping[NodeId, NodeFacts],
    failing: Collection[AllocationId],
) -> Iterator[RouteView]:
    routed = routed_service(state, record, statuses, own, alive)
    placed = sorted(state.allocation_table.of_service(record.id).values(), key=lambda one: (one.slot, one.revision))
    shut = "requests wait for an update" if routed.is_shut else ""
    for spec in served_spec(record).routes:
        port = routed.main_port if spec.port is None else spec.port
        targets = [one for one in routed.targets if one.port == port and one.protocol is Protocol.TCP]
        shares = _shares(targets, routed.weights)
        replicas = tuple(
            RouteCopyView(
                allocation=one.id,
                slot=one.slot,
                revision=one.revision,
                node=one.node,
                node_name=state.nodes[one.node].name if one.node in state.nodes else "",
                percent=shares.get(one.id) if routed.weights else None,
                reason=_why_not(one, statuses.get(one.id), shares, alive, failing, own),
            )
            for one in placed
            if one.desired is DesiredStatus.RUNNING
        )
        yield RouteView(
            domain=spec.domain,
            path=spec.path,
            service=record.id,
            conditions=(*spec.methods, *(f"{name}: {value or '*'}" for name, value in spec.headers.items())),
            state=shut
            or _state(record, spec, has_target=bool(shares), is_failing=all(one in failing for one in shares)),
            rules=tuple(_describe_rules(record, spec)),
            copies=() if spec.redirect is not None else replicas,
        )


def _shares(targets: list[Target], weights: Mapping[SpecRevision, int]) -> dict[AllocationId, float]:
    """Return each target's percentage of the traffic; equal if there are no weights or all are 0."""
    sharing = [one for one in targets if weights.get(one.revision, 0) > 0] or targets
    whole = {one.revision: weights.get(one.revision, 0) for one in sharing}
    total = sum(whole.values())
    if not total:
        return {one.allocation: 100 / len(sharing) for one in sharing}
    count = {revision: sum(one.revision == revision for one in sharing) for revision in whole}
    return {one.allocation: 100 * whole[one.revision] / total / count[one.revision] for one in sharing}


def _why_not(
    replica: Allocation,
    status: AllocationStatus | None,
    shares: Mapping[AllocationId, float],
    alive: Mapping[NodeId, NodeFacts],
    failing: Collection[AllocationId],
    own: NodeId,
) -> str:
    if replica.id in shares:
        return "temporarily ejected after consecutive failures" if replica.id in failing else ""
    if status is None or not status.is_ready:
        return "not ready" + (f": {status.reason}" if status is not None and status.reason else "")
    if replica.node != own and replica.node not in alive:
        return "its node is not responding"
    return "its revision currently gets no traffic"


def _state(record: ServiceRecord, spec: RouteSpec, *, has_target: bool, is_failing: bool) -> str:
    if spec.redirect is not None:
        how = "" if spec.redirect.is_permanent else " (temporary)"
        return f"redirected to {spec.redirect.to}{how}"
    if record.maintenance is not None:
        why = f": {record.maintenance.message}" if record.maintenance.message else ""
        return f"under maintenance by {record.maintenance.actor}{why}"
    if has_target:
        is_open = is_failing and served_spec(record).ingress.has_breaker
        return "all replicas are failing: 503 until one recovers" if is_open else ""
    if not record.replicas:
        return "stopped: 503" if record.is_stopped else "scaled to zero: 503"
    return f"no replica is ready: requests wait up to {format_duration(served_spec(record).ingress.queue_timeout_s)}"


def _describe_rules(record: ServiceRecord, spec: RouteSpec) -> Iterator[str]:
    """Yield a short description of each rule that applies to the route."""
    if served_spec(record).ingress.https is HttpsMode.REDIRECT:
        yield "HTTPS only"
    elif (spec.domain or "").lower() in served_spec(record).ingress.automatic_redirects:
        yield "automatic HTTPS"
    if spec.strip_path:
        yield f"{spec.path} becomes {spec.new_path or '/'}"
    if served_spec(record).ingress.copy_max:
        yield f"{served_spec(record).ingress.copy_max} concurrent per replica"
    if served_spec(record).ingress.has_breaker:
        yield "breaker"
    rules = spec.rules or served_spec(record).ingress.rules
    yield from _describe_access_rules(rules)
    if rules.timeout_s is not None:
        yield f"timeout {format_duration(rules.timeout_s)}"
    for is_so, words in (
        (rules.sticky, "sticky"),
        (rules.compress, "gzip"),
        (rules.security_headers, "security headers"),
        (rules.request_headers, "request headers"),
        (rules.response_headers, "response headers"),
    ):
        if is_so:
            yield words


def _describe_access_rules(rules: RouteRules) -> Iterator[str]:
    if rules.allow:
        yield f"only from {', '.join(rules.allow[:3])}{'…' if len(rules.allow) > 3 else ''}"
    if rules.deny:
        yield f"not from {', '.join(rules.deny[:3])}{'…' if len(rules.deny) > 3 else ''}"
    if rules.rate is not None:
        yield f"{_rate(rules.rate)} per client"
    if rules.total_rate is not None:
        yield f"{_rate(rules.total_rate)} in total"
    if rules.client_max is not None:
        yield f"{rules.client_max} concurrent per client"
    if rules.body_bytes_max is not None:
        yield f"bodies up to {format_bytes(rules.body_bytes_max)}"
    if rules.users is not None:
        yield "password"
    if rules.ask is not None:
        yield f"auth via {KnownValues().mask_setting(rules.ask.url)}"


def _rate(rate: RateSpec) -> str:
    text = format_duration(rate.per_s)
    return f"{rate.requests}/{text[1:] if text in ('1s', '1m', '1h') else text}"
