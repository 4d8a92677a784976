"""Embedded gossip as a `Membership` and as the RPC server's backend.

The gossip driver also publishes its notifications to `take`, and `tell` submits events to the machine. Requests use
their own range of handles, so their results reach the right waiter without affecting the node's own requests.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

import trio

from gossip.driver import resolve_seed
from gossip.effects import LogMessage
from gossip.machine import Gossip
from gossip.membership_interface import (
    Acked,
    EventReceived,
    Finished,
    KeyOperation,
    KeyReport,
    Member,
    MembershipEvent,
    QueryParams,
    QueryReceived,
    QueryResult,
    Responded,
)
from gossip.rpc.backend_interface import LogLine
from gossip.rpc.embedded.membership_conversion import change_of, line_of, member_of, stats_of
from gossip.serf import (
    EventRequested,
    ForceLeaveRequested,
    KeyCommandEnded,
    KeyCommandRequested,
    LeaveRequested,
    Left,
    QueryAcked,
    QueryClosed,
    QueryEnded,
    QueryKey,
    QueryRequested,
    QueryResponseReceived,
    RespondRequested,
    Stage,
    StatusChanged,
    TagsChanged,
    UserEventReceived,
)
from gossip.serf import QueryReceived as SerfQueryReceived
from gossip.serf.events import JoinStarted
from gossip.swim import JoinEnded, JoinRequested
from gossip.swim_and_serf_messages import Address, CoordinatePayload
from orca.errors import InvalidRequestError, NodeUnreachableError, NotAvailableError, NotFoundError, OrcaError

GOSSIP_PORT: Final = 7946
FIRST_HANDLE: Final = 1 << 40
"""The node's own requests use lower handles."""
PENDING_QUERIES_MAX: Final = 1024
"""Incoming queries that can still get a response; the oldest is evicted first."""
REQUEST_TIMEOUT_S: Final = 60.0
"""Timeout for a join, leave or key command. The machine has a shorter deadline for each."""

SubmitEvent = Callable[[object], None]
"""Steps a local event; raises an error from `orca.errors` if it is invalid."""


class _Call:
    """A request that is waiting for its result."""

    def __init__(self) -> None:
        self.is_over = trio.Event()
        self.news: Any = None

    def end(self, news: object) -> None:
        self.news = news
        self.is_over.set()


class GossipMembership:
    """An `RpcBackend` over the gossip `machine`.

    `reserved_tags` belong to the node and cannot be changed through this interface.
    """

    def __init__(
        self,
        machine: Gossip,
        tell: SubmitEvent,
        *,
        version: str,
        is_encrypted: bool,
        reserved_tags: Sequence[str] = (),
        default_port: int = GOSSIP_PORT,
    ) -> None:
        self._machine = machine
        self._submit = tell
        self._version = version
        self._is_encrypted = is_encrypted
        self._reserved_tags = frozenset(reserved_tags)
        self._default_port = default_port
        self._handle = FIRST_HANDLE
        self._calls: dict[int, _Call] = {}
        self._questions: dict[int, Callable[[QueryResult], None]] = {}
        self._left = trio.Event()
        self._pending: dict[int, QueryKey] = {}
        self._next_query = 0
        self._sinks: dict[int, Callable[[MembershipEvent], None]] = {}
        self._log_sinks: dict[int, Callable[[LogLine], None]] = {}

    # Read access.

    @property
    def node(self) -> str:
        """The local member's name."""
        return self._machine.swim.node

    def members(self) -> tuple[Member, ...]:
        """Return all members, sorted by name."""
        return tuple(map(member_of, self._machine.serf.members()))

    def subscribe(self, sink: Callable[[MembershipEvent], None]) -> Callable[[], None]:
        """Send future events to `sink`, and return a function that unsubscribes."""
        return _put(self._sinks, self._next_handle(), sink)

    def subscribe_log(self, sink: Callable[[LogLine], None]) -> Callable[[], None]:
        """Send future gossip log lines to `sink`, and return a function that unsubscribes."""
        return _put(self._log_sinks, self._next_handle(), sink)

    async def stats(self) -> Mapping[str, Mapping[str, str]]:
        """Return the sections of `serf info`."""
        return stats_of(self._machine, self._version, is_encrypted=self._is_encrypted)

    async def coordinate(self, node: str) -> CoordinatePayload | None:
        """Return the coordinate of `node`, or None before its first ack."""
        return self._machine.serf.coordinate(node)

    # Notifications.

    def take(self, news: object) -> None:
        """Handle one notification from the driver without blocking, ignoring irrelevant ones."""
        match news:
            case StatusChanged():
                self._publish(change_of(news))
            case UserEventReceived():
                self._publish(
                    EventReceived(
                        ltime=news.ltime, name=news.name, payload=news.payload, is_coalescable=news.is_coalescable
                    )
                )
            case SerfQueryReceived():
                self._on_query(news)
            case QueryAcked(handle=handle, node=node):
                self._on_query_result(handle, Acked(node))
            case QueryResponseReceived(handle=handle, node=node, payload=payload):
                self._on_query_result(handle, Responded(node, payload))
            case QueryEnded(handle=handle):
                sink = self._questions.pop(handle, None)
                if sink is not None:
                    sink(Finished())
            case JoinEnded(handle=handle) | KeyCommandEnded(handle=handle) if handle in self._calls:
                self._calls[handle].end(news)
            case Left():
                self._left.set()
            case LogMessage():
                for take in list(self._log_sinks.values()):
                    take(line_of(news))
            case _:
                pass

    def _publish(self, news: MembershipEvent) -> None:
        for sink in list(self._sinks.values()):
            sink(news)

    def _on_query(self, news: SerfQueryReceived) -> None:
        self._next_query += 1
        self._pending[self._next_query] = news.key
        while len(self._pending) > PENDING_QUERIES_MAX:
            del self._pending[next(iter(self._pending))]
        self._publish(
            QueryReceived(query_id=self._next_query, ltime=news.key.ltime, name=news.name, payload=news.payload)
        )

    def _on_query_result(self, handle: int, news: QueryResult) -> None:
        sink = self._questions.get(handle)
        if sink is not None:
            sink(news)

    # Requests.

    async def join(self, addresses: Sequence[str], *, is_replaying: bool = False) -> int:
        """Join through these addresses and return how many responded, at least one."""
        found: list[Address] = []
        reasons: list[str] = []
        for address in addresses:
            try:
                found += await resolve_seed(address, self._default_port)
            except OrcaError as error:
                reasons.append(error.message)
        if found:
            handle = self._next_handle()
            events: list[object] = [JoinRequested(handle=handle, addresses=tuple(found))]
            if not is_replaying:
                events.append(JoinStarted(ignores_old=True))  # after the join starts, before any response
            ended: JoinEnded = await self._request(handle, *events)
            if ended.joined:
                return ended.joined
            reasons += [f"{address}: {why}" for address, why in ended.failures]
        raise NodeUnreachableError(f"failed to join: {'; '.join(reasons) or 'no address was given'}")

    async def leave(self) -> None:
        """Leave gracefully, and return once the other members have been notified."""
        if self._machine.serf.stage is not Stage.LEFT:
            self._submit(LeaveRequested())
            with trio.move_on_after(REQUEST_TIMEOUT_S):
                await self._left.wait()
                return
            raise NotAvailableError(f"the graceful leave did not finish within {REQUEST_TIMEOUT_S:g} s")

    async def force_leave(self, node: str, *, is_prune: bool = False) -> None:
        """Mark a failed member as left."""
        self._submit(ForceLeaveRequested(node=node, is_prune=is_prune))

    async def change_tags(self, tags: Mapping[str, str], removed: Sequence[str] = ()) -> None:
        """Delete the `removed` tags of this node, then set `tags`."""
        reserved = sorted(self._reserved_tags.intersection((*tags, *removed)))
        if reserved:
            raise InvalidRequestError(f"these tags are reserved by the node: {', '.join(reserved)}")
        own = self._machine.serf.member(self.node)
        assert own is not None, "the local node is not in the member table"
        kept = {tag: value for tag, value in own.tags.items() if tag not in removed}
        self._submit(TagsChanged(tags=kept | dict(tags)))

    async def send_event(self, name: str, payload: bytes = b"", *, is_coalescable: bool = False) -> None:
        """Broadcast a user event."""
        self._submit(EventRequested(name=name, payload=payload, is_coalescable=is_coalescable))

    async def ask(self, question: QueryParams, sink: Callable[[QueryResult], None]) -> Callable[[], None]:
        """Send a query, passing results to `sink` and `Finished` last. Return a function that cancels it."""
        handle = self._next_handle()
        self._questions[handle] = sink
        try:
            self._submit(
                QueryRequested(
                    handle=handle,
                    name=question.name,
                    payload=question.payload,
                    filters=question.filters,
                    wants_ack=question.wants_ack,
                    relay_factor=question.relay_factor,
                    timeout_s=question.timeout_s,
                )
            )
        except OrcaError:
            del self._questions[handle]
            raise

        def stop() -> None:
            if self._questions.pop(handle, None) is not None:
                self._submit(QueryClosed(handle=handle))

        return stop

    async def respond(self, query_id: int, payload: bytes) -> None:
        """Respond to an incoming query; raise NotFoundError if it has ended."""
        key = self._pending.get(query_id)
        if key is None:
            raise NotFoundError(f"query {query_id} is not pending on this node")
        try:
            self._submit(RespondRequested(key=key, payload=payload))
        except NotAvailableError as error:
            del self._pending[query_id]
            raise NotFoundError(error.message) from error
        del self._pending[query_id]

    async def change_keys(self, operation: KeyOperation, key: bytes = b"") -> KeyReport:
        """Run a keyring operation on all members."""
        handle = self._next_handle()
        ended: KeyCommandEnded = await self._request(
            handle, KeyCommandRequested(handle=handle, operation=operation, key=key)
        )
        return ended.report

    def _next_handle(self) -> int:
        self._handle += 1
        return self._handle

    async def _request(self, handle: int, *events: object) -> Any:
        """Submit `events` and wait for the result with `handle`."""
        call = self._calls[handle] = _Call()
        try:
            for event in events:
                self._submit(event)
            with trio.move_on_after(REQUEST_TIMEOUT_S):
                await call.is_over.wait()
                return call.news
        finally:
            del self._calls[handle]
        raise NotAvailableError(f"the members did not respond within {REQUEST_TIMEOUT_S:g} s")


def _put(sinks: dict[int, Callable[[Any], None]], handle: int, sink: Callable[[Any], None]) -> Callable[[], None]:
    sinks[handle] = sink

    def leave() -> None:
        sinks.pop(handle, None)

    return leave
