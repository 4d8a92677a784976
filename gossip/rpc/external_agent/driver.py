"""Membership backed by a Serf agent's RPC port.

The member list is read at the start and whenever the event stream reports a change, and the differences become events.
After a reconnect this reports the net changes since. Reading thousands of members is expensive, so each read is
followed by a pause of ten times its duration.

While the agent is unreachable the last list is kept, calls raise `NotAvailableError`, and reconnection is retried
indefinitely.
"""

import math
from collections.abc import Callable, Mapping, Sequence
from typing import Final

import msgspec
import trio

from gossip.membership_interface import (
    Finished,
    KeyOperation,
    KeyReport,
    Member,
    MembersChanged,
    MembershipEvent,
    MemberStatus,
    QueryParams,
    QueryReceived,
    QueryResult,
)
from gossip.rpc.driver import RpcClient, connect
from gossip.rpc.external_agent.member_diff import by_name, diff_members
from gossip.rpc.reply_codec import Stats
from gossip.swim_and_serf_messages import Address, CoordinatePayload
from orca.errors import (
    ForbiddenError,
    InvalidRequestError,
    NotAvailableError,
    NotFoundError,
    OrcaError,
    PeerProtocolError,
)
from orca.timing.backoff import Backoff
from orca.timing.clock_rng_ids import Rng

REFRESH_S: Final = 30.0
"""Maximum interval between member list reads, because no event reports that a member is leaving."""
REFRESH_PAUSE_S: Final = 0.05
REFRESH_SHARE: Final = 10.0
RETRY: Final = Backoff(first_s=0.5, max_s=15.0, jitter=(0.5, 1.0))
QUERIES_MAX: Final = 64
"""The limit on concurrent outgoing queries."""
_QUERY_BITS: Final = 40
"""The agent numbers queries from 1 on each connection, so the connection number is stored above these bits."""


class SerfMembership:
    """Implements `gossip.membership_interface.Membership` through the Serf agent at `agent`.

    `run` must be running.
    """

    def __init__(self, agent: Address, auth_key: str, rng: Rng) -> None:
        self._agent = agent
        self._auth_key = auth_key
        self._rng = rng
        self._node = ""
        self._members: dict[str, Member] = {}
        self._listed: tuple[Member, ...] = ()
        self._listed_at = -math.inf
        self._sinks: dict[int, Callable[[MembershipEvent], None]] = {}
        self._next_sink = 0
        self._client: RpcClient | None = None
        self._connection = 0
        self._disconnect_reason = "not connected yet"
        self._has_started = False
        self._has_left = False
        self._questions = 0
        self._reading = trio.Lock()
        self._nursery: trio.Nursery | None = None

    # Read access.

    @property
    def node(self) -> str:
        """The agent's name; empty before `run` has started."""
        return self._node

    @property
    def is_connected(self) -> bool:
        """Whether the agent is currently connected."""
        return self._client is not None

    @property
    def absence(self) -> str:
        """The reason for the current or most recent disconnection."""
        return self._disconnect_reason

    def members(self) -> tuple[Member, ...]:
        """Return the agent's last member list, sorted by name."""
        return self._listed

    def list_age_s(self) -> float:
        """Return the age of that list, or infinity before the first read."""
        return trio.current_time() - self._listed_at

    def subscribe(self, sink: Callable[[MembershipEvent], None]) -> Callable[[], None]:
        """Send future events to `sink`, and return a function that unsubscribes."""
        self._next_sink += 1
        handle = self._next_sink
        self._sinks[handle] = sink

        def leave() -> None:
            self._sinks.pop(handle, None)

        return leave

    # The agent connection.

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Follow the agent until it leaves or the task is cancelled; call `started()` after the first list.

        Raises ForbiddenError if the agent rejects the key, since retrying would not help.
        """
        refusal: ForbiddenError | None = None
        async with trio.open_nursery() as nursery:
            self._nursery = nursery
            try:
                await self._reconnect_loop(task_status)
            except ForbiddenError as error:
                refusal = error  # raised below, outside the nursery that would wrap it
            nursery.cancel_scope.cancel()
        if refusal is not None:
            raise refusal

    async def _reconnect_loop(self, task_status: trio.TaskStatus[None]) -> None:
        """Reconnect with backoff until the agent has left."""
        failures = 0
        while not self._has_left:
            try:
                await self._follow(task_status)
            except ForbiddenError:
                raise
            except OrcaError as error:
                self._disconnect_reason = error.message
                failures = 0 if self._client is not None else failures + 1
            finally:
                self._client = None
            if not self._has_left:
                await trio.sleep(RETRY.delay_s(failures, self._rng.random()))

    async def _follow(self, task_status: trio.TaskStatus[None]) -> None:
        """Follow one connection until it fails."""
        async with connect(self._agent, self._auth_key) as client, client.follow_events() as news:
            self._node = (await client.stats()).get("agent", {}).get("name", "")
            if not self._node:
                raise PeerProtocolError(f"the Serf agent at {self._agent} did not report its name")
            self._connection += 1
            pause_s = await self._refresh(client)
            self._client = client
            if not self._has_started:
                self._has_started = True
                task_status.started()
            refresh_at = trio.current_time() + REFRESH_S
            earliest = trio.current_time() + pause_s
            while True:
                with trio.move_on_at(refresh_at):
                    try:
                        refresh_at = min(refresh_at, self._handle_event(await news.receive(), earliest))
                    except trio.EndOfChannel:
                        return  # leaving the `async with` raises the cause
                if trio.current_time() >= refresh_at:
                    pause_s = await self._refresh(client)
                    earliest = trio.current_time() + pause_s
                    refresh_at = trio.current_time() + REFRESH_S

    def _handle_event(self, news: MembershipEvent, earliest: float) -> float:
        """Publish `news`, or return when to refresh the list if it is a member change."""
        if isinstance(news, MembersChanged):
            return earliest
        if isinstance(news, QueryReceived):
            number = self._connection << _QUERY_BITS | news.query_id
            news = msgspec.structs.replace(news, query_id=number)
        self._publish(news)
        return math.inf

    async def _refresh(self, client: RpcClient) -> float:
        """Read the members, publish the changes, and return the pause before the next read, in seconds."""
        async with self._reading:  # concurrent reads could publish stale changes
            begun = trio.current_time()
            self._replace(by_name(await client.members()))
            return max(REFRESH_PAUSE_S, REFRESH_SHARE * (trio.current_time() - begun))

    def _replace(self, members: dict[str, Member]) -> None:
        before, self._members = self._members, members
        self._listed = tuple(members.values())
        self._listed_at = trio.current_time()
        for change in diff_members(before, members):
            self._publish(change)

    def _publish(self, news: MembershipEvent) -> None:
        for sink in list(self._sinks.values()):
            sink(news)

    def _connected(self) -> RpcClient:
        if self._client is None:
            raise NotAvailableError(f"the Serf agent at {self._agent} is unavailable: {self._disconnect_reason}")
        return self._client

    # Requests.

    async def join(self, addresses: Sequence[str], *, is_replaying: bool = False) -> int:
        """Join through these addresses and return how many responded."""
        client = self._connected()
        joined = await client.join(addresses, is_replaying=is_replaying)
        await self._refresh(client)
        return joined

    async def leave(self) -> None:
        """Leave gracefully. The agent then exits, and `run` returns."""
        await self._connected().leave()
        self._has_left = True
        self._disconnect_reason = "it has left the cluster"
        own = self._members.get(self._node)
        if own is not None:
            self._replace(self._members | {self._node: msgspec.structs.replace(own, status=MemberStatus.LEFT)})

    async def force_leave(self, node: str, *, is_prune: bool = False) -> None:
        """Mark a failed member as left; raise NotFoundError if it is unknown."""
        client = self._connected()
        if node not in self._members:
            raise NotFoundError(f"no member is named {node!r}")  # the agent would report success
        await client.force_leave(node, is_prune=is_prune)
        await self._refresh(client)

    async def change_tags(self, tags: Mapping[str, str], removed: Sequence[str] = ()) -> None:
        """Delete the `removed` tags of this node, then set `tags`."""
        client = self._connected()
        await client.change_tags(tags, removed)
        await self._refresh(client)

    async def send_event(self, name: str, payload: bytes = b"", *, is_coalescable: bool = False) -> None:
        """Broadcast a user event."""
        await self._connected().send_event(name, payload, is_coalescable=is_coalescable)

    async def ask(self, question: QueryParams, sink: Callable[[QueryResult], None]) -> Callable[[], None]:
        """Send a query, passing results to `sink` and `Finished` last. Return a function that cancels it."""
        client = self._connected()
        if self._questions >= QUERIES_MAX:
            raise NotAvailableError(f"too many concurrent queries; the limit is {QUERIES_MAX}")
        assert self._nursery is not None, "connected, but run() is not active"
        stop: Callable[[], None] = await self._nursery.start(self._run_query, client, question, sink)
        return stop

    async def respond(self, query_id: int, payload: bytes) -> None:
        """Respond to an incoming query."""
        client = self._connected()
        connection, number = query_id >> _QUERY_BITS, query_id & ((1 << _QUERY_BITS) - 1)
        if connection != self._connection:
            raise NotFoundError(f"query {query_id} arrived on an agent connection that has since closed")
        await client.respond(number, payload)

    async def change_keys(self, operation: KeyOperation, key: bytes = b"") -> KeyReport:
        """Run a keyring operation on all members."""
        client = self._connected()
        if (await client.stats()).get("serf", {}).get("encrypted") == "false":
            raise InvalidRequestError(
                "the cluster is not encrypted, so it has no keys", hint="start Serf with -encrypt"
            )
        return await client.change_keys(operation, key)

    async def stats(self) -> Stats:
        """Return the agent's statistics, by section."""
        return await self._connected().stats()

    async def coordinate(self, node: str) -> CoordinatePayload | None:
        """Return the Vivaldi coordinate of `node`, or None if the agent does not know it."""
        return await self._connected().coordinate(node)

    async def _run_query(
        self,
        client: RpcClient,
        question: QueryParams,
        sink: Callable[[QueryResult], None],
        *,
        task_status: trio.TaskStatus[Callable[[], None]],
    ) -> None:
        self._questions += 1
        is_asked = False
        reason = ""
        try:
            with trio.CancelScope() as scope:
                async with client.ask(question) as answers:
                    is_asked = True
                    task_status.started(scope.cancel)
                    async for news in answers:
                        sink(news)
        except OrcaError as error:
            if not is_asked:
                raise
            reason = error.message
        finally:
            self._questions -= 1
        if not scope.cancelled_caught:
            sink(Finished(reason=reason))
