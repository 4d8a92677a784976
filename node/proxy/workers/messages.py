"""Messages between the node and its proxy workers; sockets are passed alongside them."""

import msgspec

from node.core.ingress.acme_challenge import ChallengeResponse
from node.core.monitoring.trace_spans import Span
from node.proxy.published_web_ports import ForGate
from node.proxy.request_metrics import ServiceTraffic
from node.proxy.routing.route_policy import ELSEWHERE
from node.proxy.routing.route_table import RoutedService, Target
from node.proxy.routing.sni_table import Chain
from node.proxy.shared_state import ProxyStats
from orca.config import LogFormat, ProxySection
from orca.model.failover.settings import WriteHold
from orca.model.ids import AllocationId, ServiceId
from orca.model.spec.route_rules import NO_RULES, RouteRules


class Begin(msgspec.Struct, frozen=True, kw_only=True, tag="Begin"):
    """The node's first message: the worker's configuration.

    `directory` is the node's data directory, `not_found_page` the custom 404 page and `share` the fraction of requests
    to trace. The worker is number `place` of `workers`.
    """

    config: ProxySection
    directory: str
    place: int = 0
    workers: int = 1
    not_found_page: bytes = b""
    share: float | None = None
    log_format: LogFormat = LogFormat.HUMAN


class Serve(msgspec.Struct, frozen=True, kw_only=True, tag="Serve"):
    """Start accepting. Carries `plain` plaintext listeners followed by `secure` TLS listeners."""

    plain: int
    secure: int


class Services(msgspec.Struct, frozen=True, kw_only=True, tag="Services"):
    """Route changes. They take effect, and are acknowledged, at the next message with a `number`."""

    changed: tuple[RoutedService, ...] = ()
    gone: tuple[ServiceId, ...] = ()
    revision: int = 0
    number: int = 0


class Certificates(msgspec.Struct, frozen=True, kw_only=True, tag="Certificates"):
    """Chains to add, and the PEM of those to remove. They take effect at the message with `is_last`."""

    chains: tuple[Chain, ...] = ()
    gone: tuple[bytes, ...] = ()
    anonymous: Chain | None = None
    is_last: bool = False


class AddChallenge(msgspec.Struct, frozen=True, kw_only=True, tag="Show"):
    """Serve an ACME challenge response."""

    proof: ChallengeResponse


class Drain(msgspec.Struct, frozen=True, kw_only=True, tag="Drain"):
    """Report when no requests to the replica are in flight, or after `timeout_s`. `aborts` cuts off the rest."""

    number: int
    allocation: AllocationId
    timeout_s: float
    aborts: bool = True


class Dialed(msgspec.Struct, frozen=True, kw_only=True, tag="Dialed"):
    """The reply to `Dial`: carries the connection, or a `reason` for the failure."""

    number: int
    reason: str = ""


class Confirmed(msgspec.Struct, frozen=True, kw_only=True, tag="Confirmed"):
    """The reply to `Confirm`: whether a standby has the writes."""

    number: int
    is_stored: bool


class Grant(msgspec.Struct, frozen=True, kw_only=True, tag="Grant"):
    """Carries the token of an encoded `permit`, with which the worker confirms unchanged data itself."""

    permit: bytes


class FinishConnections(msgspec.Struct, frozen=True, kw_only=True, tag="GiveLastAnswers"):
    """Close each connection after its next response, and report when the current clients are done."""

    patience_s: float


class StopAccepting(msgspec.Struct, frozen=True, kw_only=True, tag="AcceptNoMore"):
    """Stop accepting, finish the remaining clients and exit. In a reload they may take until the channel closes."""

    is_reload: bool = False


class RoutesApplied(msgspec.Struct, frozen=True, kw_only=True, tag="Taken"):
    """The routes with this number are in effect."""

    number: int


class Drained(msgspec.Struct, frozen=True, kw_only=True, tag="Drained"):
    """The replica is drained; `cut_off` requests were aborted."""

    number: int
    cut_off: int


class ConnectionsFinished(msgspec.Struct, frozen=True, kw_only=True, tag="LastAnswersGiven"):
    """The current clients have finished their requests, or the timeout has passed."""


class Dial(msgspec.Struct, frozen=True, kw_only=True, tag="Dial"):
    """Request a connection to a replica on another node."""

    number: int
    target: Target


class Confirm(msgspec.Struct, frozen=True, kw_only=True, tag="Confirm"):
    """Ask the node to confirm everything that was written so far under `hold`."""

    number: int
    hold: WriteHold


class PassedOn(msgspec.Struct, frozen=True, kw_only=True, tag="PassedOn"):
    """Carries a client that the node must serve itself; `received` is the data already read."""

    peer: str
    received: bytes
    is_secure: bool


class PassedSpan(msgspec.Struct, frozen=True):
    """A span with its `trace` id as bytes, because msgpack integers are too small for it."""

    trace: bytes
    rest: Span

    @classmethod
    def of(cls, span: Span) -> PassedSpan:
        """Wrap `span` for sending."""
        return cls(span.trace.to_bytes(16), msgspec.structs.replace(span, trace=0))

    def span(self) -> Span:
        """Return the original span."""
        return msgspec.structs.replace(self.rest, trace=int.from_bytes(self.trace))


class Report(msgspec.Struct, frozen=True, kw_only=True, tag="Report"):
    """A worker's statistics, sent up to once a second."""

    stats: ProxyStats
    services: dict[ServiceId, ServiceTraffic]
    queues: dict[ServiceId, float]
    left_out: tuple[AllocationId, ...]
    spans: tuple[PassedSpan, ...] = ()


type NodeMessage = (
    Begin
    | Serve
    | Services
    | Certificates
    | AddChallenge
    | Drain
    | Dialed
    | Confirmed
    | Grant
    | FinishConnections
    | StopAccepting
)
"""Messages from the node."""
type WorkerMessage = RoutesApplied | Drained | ConnectionsFinished | Dial | Confirm | PassedOn | ForGate | Report
"""Messages from a worker."""


def for_worker(service: RoutedService) -> RoutedService:
    """Return the worker's version of `service`.

    Routes with node-wide state are marked `ELSEWHERE`, so that one process sees all their requests.
    """
    is_whole = bool(service.copy_max or service.has_breaker or service.may_sleep)
    if not is_whole and service.rules is NO_RULES and all(one.rules is None for one in service.routes):
        return service
    routes = tuple(
        msgspec.structs.replace(one, rules=msgspec.structs.replace(one.rules or service.rules, ask=ELSEWHERE))
        if is_whole or _is_counted(one.rules or service.rules)
        else one
        for one in service.routes
    )
    return msgspec.structs.replace(service, routes=routes)


def _is_counted(rules: RouteRules) -> bool:
    limits = (rules.rate, rules.total_rate, rules.client_max, rules.users, rules.ask)
    return any(one is not None for one in limits)
