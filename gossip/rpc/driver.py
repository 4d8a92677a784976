"""A trio client for a Serf agent's RPC port, with concurrent requests and streams on one connection.

    async with connect(Address("127.0.0.1", 7373), key) as agent:
        await agent.send_event("deploy", b"web")
        async with agent.follow_events("member-failed") as events:
            async for change in events: ...

Streams are bounded channels. One task reads the whole connection and never waits for a consumer: a stream whose
consumer falls behind is ended, and its `async with` block raises on exit. Errors are those of
`gossip.membership_interface`, plus `ForbiddenError` for a wrong key, `NodeUnreachableError` for a missing or
unresponsive agent, and `PeerProtocolError` for an invalid response.
"""

import contextlib
from collections.abc import AsyncGenerator, Callable, Mapping, Sequence
from typing import Any, Final

import trio

from gossip.codec.go_msgpack import CodecError
from gossip.membership_interface import (
    Acked,
    Finished,
    KeyOperation,
    KeyReport,
    Member,
    MembershipEvent,
    QueryParams,
    Responded,
)
from gossip.rpc import protocol
from gossip.rpc.client_session import OPEN_MAX, ClientSession, Record, Reply
from gossip.rpc.protocol import Fields
from gossip.rpc.reply_codec import (
    Stats,
    decode_coordinate,
    decode_event,
    decode_joined,
    decode_key_report,
    decode_log,
    decode_member,
    decode_query_result,
    decode_stats,
    member_values,
)
from gossip.rpc.requests import (
    Auth,
    ChangeKeys,
    ChangeTags,
    FilterMembers,
    FollowEvents,
    FollowLog,
    ForceLeave,
    Handshake,
    Join,
    LeaveCluster,
    ListMembers,
    ReadCoordinate,
    ReadStats,
    Request,
    Respond,
    SendEvent,
    SendQuery,
    StopStream,
    Streaming,
    command_of,
    key_text,
)
from gossip.swim_and_serf_messages import Address, CoordinatePayload
from orca.errors import (
    ForbiddenError,
    InvalidRequestError,
    NodeUnreachableError,
    NotAvailableError,
    NotFoundError,
    OrcaError,
    PeerProtocolError,
)

LOCAL_TIMEOUT_S: Final = 10.0
"""Timeout for requests that the agent handles locally, and for connecting and writing."""
CLUSTER_TIMEOUT_S: Final = 60.0
"""Timeout for requests that involve other members: joins, key operations and leaving."""
RECORDS_BUFFERED: Final = 1024
"""Records buffered per stream; the same as Serf's own monitor."""
_RECEIVE_BYTES: Final = 64 * 1024
_REQUESTS_QUEUED: Final = 16
_MEMBERS_PER_TURN: Final = 256
"""Members decoded before yielding to other tasks; a few milliseconds."""


class _Call:
    """A request that is waiting for its reply."""

    def __init__(self) -> None:
        self.is_over = trio.Event()
        self.reply: Reply | None = None


class _Stream[T]:
    """The sending side of a stream's channel."""

    def __init__(self, decode: Callable[[Fields], T | None], is_wanted: Callable[[T], bool] = lambda _: True) -> None:
        self._send, self.receiver = trio.open_memory_channel[T](RECORDS_BUFFERED)
        self._decode = decode
        self._is_wanted = is_wanted
        self.failure: OrcaError | None = None

    def take(self, fields: Fields) -> None:
        """Decode and enqueue one record; raise CodecError if it is invalid."""
        item = self._decode(fields)
        if item is None:
            self._send.close()
            return
        if not self._is_wanted(item):
            return
        try:
            self._send.send_nowait(item)
        except trio.WouldBlock:
            self.end(
                NotAvailableError(f"the stream was closed because its reader fell {RECORDS_BUFFERED} records behind")
            )
        except trio.BrokenResourceError, trio.ClosedResourceError:
            pass  # the consumer is gone, and the stream is about to be stopped

    def end(self, failure: OrcaError | None) -> None:
        """Close the stream because of `failure`."""
        self.failure = self.failure or failure
        self._send.close()


class RpcClient:
    """A connection to an agent, valid inside the `connect` block."""

    def __init__(self, stream: trio.SocketStream, nursery: trio.Nursery, agent: Address) -> None:
        self._stream = stream
        self._nursery = nursery
        self._agent = agent
        self._session = ClientSession()
        self._calls: dict[int, _Call] = {}
        self._streams: dict[int, _Stream[Any]] = {}
        self._failure: OrcaError | None = None
        self._outbox, self._outgoing = trio.open_memory_channel[bytes](_REQUESTS_QUEUED)

    # Cluster requests.

    async def members(self) -> tuple[Member, ...]:
        """Return all members that the agent knows (`members`)."""
        return await self._members(ListMembers())

    async def members_filtered(
        self, tags: Mapping[str, str] | None = None, *, status: str = "", node: str = ""
    ) -> tuple[Member, ...]:
        """Return the members whose tags, status and name match these anchored expressions (`members-filtered`).

        An agent closes the connection on an invalid expression, which raises `NodeUnreachableError`.
        """
        return await self._members(FilterMembers(tags=tags or {}, status=status, node=node))

    async def join(self, addresses: Sequence[str], *, is_replaying: bool = False) -> int:
        """Join through these addresses and return how many responded (`join`)."""
        reply = await self._request(Join(addresses=tuple(addresses), is_replaying=is_replaying), CLUSTER_TIMEOUT_S)
        return self._read(decode_joined, reply)

    async def leave(self) -> None:
        """Leave gracefully, after which the agent exits (`leave`)."""
        await self._request(LeaveCluster(), CLUSTER_TIMEOUT_S)

    async def force_leave(self, node: str, *, is_prune: bool = False) -> None:
        """Mark a failed member as left (`force-leave`)."""
        await self._request(ForceLeave(node=node, is_prune=is_prune))

    async def change_tags(self, tags: Mapping[str, str], removed: Sequence[str] = ()) -> None:
        """Delete the agent's `removed` tags, then set `tags` (`tags`)."""
        await self._request(ChangeTags(tags=tags, removed=tuple(removed)))

    async def send_event(self, name: str, payload: bytes = b"", *, is_coalescable: bool = False) -> None:
        """Broadcast a user event (`event`)."""
        await self._request(SendEvent(name=name, payload=payload, is_coalescable=is_coalescable))

    async def respond(self, query_id: int, payload: bytes) -> None:
        """Respond to a query received on one of this connection's event streams (`respond`)."""
        await self._request(Respond(query_id=query_id, payload=payload))

    async def change_keys(self, operation: KeyOperation, key: bytes = b"") -> KeyReport:
        """Change or list the keys of all members (`install-key`, `use-key`, `remove-key`, `list-keys`)."""
        request = ChangeKeys(operation=operation, key=key_text(key))
        reply = await self._call(request, CLUSTER_TIMEOUT_S)
        report = self._read(lambda fields: decode_key_report(operation, fields), reply)
        if reply.error and not report.expected:
            raise self._reply_error(request, reply.error)  # no member was queried
        return report

    async def stats(self) -> Stats:
        """Return the agent's statistics, by section (`stats`)."""
        return self._read(decode_stats, await self._request(ReadStats()))

    async def coordinate(self, node: str) -> CoordinatePayload | None:
        """Return the coordinate of `node`, or None if the agent does not know it (`get-coordinate`)."""
        return self._read(decode_coordinate, await self._request(ReadCoordinate(node=node)))

    # Streams.

    @contextlib.asynccontextmanager
    async def follow_events(self, kinds: str = "*") -> AsyncGenerator[trio.MemoryReceiveChannel[MembershipEvent]]:
        """Stream future events that match `kinds`, such as `member-join,user:deploy` (`stream`, `stop`).

        An agent delays member changes by a second to coalesce them.
        """
        stream: _Stream[MembershipEvent] = _Stream(decode_event)
        async with self._following(FollowEvents(kinds=kinds), stream) as channel:
            yield channel

    @contextlib.asynccontextmanager
    async def follow_log(self, level: str = "info") -> AsyncGenerator[trio.MemoryReceiveChannel[str]]:
        """Stream the agent's recent and future log lines (`monitor`, `stop`)."""
        async with self._following(FollowLog(level=level), _Stream(decode_log)) as channel:
            yield channel

    @contextlib.asynccontextmanager
    async def ask(self, question: QueryParams) -> AsyncGenerator[trio.MemoryReceiveChannel[Acked | Responded]]:
        """Send a query and stream the results until it times out (`query`)."""

        def decode(fields: Fields) -> Acked | Responded | None:
            news = decode_query_result(fields)
            return None if isinstance(news, Finished) else news

        # At the deadline, an agent sometimes sends records that name no node.
        stream: _Stream[Acked | Responded] = _Stream(decode, lambda result: bool(result.node))
        async with self._following(SendQuery(question=question), stream) as channel:
            yield channel

    @contextlib.asynccontextmanager
    async def _following[T](
        self, request: Streaming, stream: _Stream[T]
    ) -> AsyncGenerator[trio.MemoryReceiveChannel[T]]:
        reply = await self._request(request, stream=stream)
        try:
            with stream.receiver:
                yield stream.receiver
        finally:
            self._streams.pop(reply.seq, None)
            self._session.forget_stream(reply.seq)
            if not isinstance(request, SendQuery):
                self._stop(reply.seq)
        if stream.failure is not None:
            raise _clone_error(stream.failure)

    def _stop(self, seq: int) -> None:
        """Ask the agent to stop stream `seq`, without waiting for the reply."""
        if self._failure is None:
            _, data = self._session.begin(StopStream(seq=seq))
            self._nursery.start_soon(self._outbox.send, data)

    # The connection.

    async def handshake(self, auth_key: str) -> None:
        """Send `handshake`, and `auth` if there is a key. Called by `connect`."""
        await self._request(Handshake(version=protocol.RPC_VERSION))
        if auth_key:
            await self._request(Auth(key=auth_key))

    async def run(self) -> None:
        """Read and write until the connection closes or the task is cancelled. Started by `connect`."""
        self._nursery.start_soon(self._write)
        while self._failure is None:
            try:
                data = await self._stream.receive_some(_RECEIVE_BYTES)
            except (trio.BrokenResourceError, trio.ClosedResourceError) as error:
                self._fail(NodeUnreachableError(f"lost the connection to the Serf agent at {self._agent}: {error}"))
                return
            if not data:
                self._fail(NodeUnreachableError(f"the Serf agent at {self._agent} closed the connection"))
                return
            try:
                for incoming in self._session.receive(data):
                    self._dispatch(incoming)
            except CodecError as error:
                self._fail(self._unreadable(error))

    def close(self) -> None:
        """Fail all pending requests and streams. Called by `connect`."""
        self._fail(NotAvailableError(f"the connection to the Serf agent at {self._agent} was closed"))

    async def _write(self) -> None:
        async for data in self._outgoing:
            if self._failure is not None:
                continue  # keep draining, so that no sender blocks on the queue
            try:
                with trio.fail_after(LOCAL_TIMEOUT_S):
                    await self._stream.send_all(data)
            except (trio.BrokenResourceError, trio.ClosedResourceError, trio.TooSlowError) as error:
                self._fail(NodeUnreachableError(f"cannot write to the Serf agent at {self._agent}: {error!r}"))

    def _dispatch(self, incoming: Reply | Record) -> None:
        if isinstance(incoming, Reply):
            call = self._calls.get(incoming.seq)
            if call is not None:
                call.reply = incoming
                call.is_over.set()
            elif self._session.forget_stream(incoming.seq):
                self._stop(incoming.seq)  # the caller has since given up
        elif (stream := self._streams.get(incoming.seq)) is not None:
            stream.take(incoming.fields)

    def _fail(self, failure: OrcaError) -> None:
        if self._failure is None:
            self._failure = failure
            for call in self._calls.values():
                call.is_over.set()
            for stream in self._streams.values():
                stream.end(failure)

    async def _members(self, request: ListMembers | FilterMembers) -> tuple[Member, ...]:
        values = self._read(member_values, await self._request(request))
        found: list[Member] = []
        for start in range(0, len(values), _MEMBERS_PER_TURN):
            part = values[start : start + _MEMBERS_PER_TURN]
            found += self._decoded(lambda values: [decode_member(value) for value in values], part)
            await trio.lowlevel.checkpoint()
        return tuple(sorted(found, key=lambda member: member.node))

    async def _request[T](
        self, request: Request, timeout_s: float = LOCAL_TIMEOUT_S, *, stream: _Stream[T] | None = None
    ) -> Reply:
        reply = await self._call(request, timeout_s, stream=stream)
        if reply.error:
            raise self._reply_error(request, reply.error)
        return reply

    async def _call[T](self, request: Request, timeout_s: float, *, stream: _Stream[T] | None = None) -> Reply:
        if self._failure is not None:
            raise _clone_error(self._failure)
        if self._session.open_count >= OPEN_MAX:
            raise NotAvailableError(f"too many open requests and streams to the Serf agent; the limit is {OPEN_MAX}")
        seq, data = self._session.begin(request)
        call = self._calls[seq] = _Call()
        if stream is not None:
            self._streams[seq] = stream
        is_sent = False
        try:
            with trio.move_on_after(timeout_s):
                await self._outbox.send(data)
                is_sent = True
                await call.is_over.wait()
        finally:
            del self._calls[seq]
            if not is_sent:
                self._session.withdraw(seq)
            if call.reply is None or call.reply.error:
                self._streams.pop(seq, None)
        if call.reply is not None:
            return call.reply
        if self._failure is not None:
            raise _clone_error(self._failure)
        raise NodeUnreachableError(
            f"the Serf agent at {self._agent} did not respond to `{command_of(request)}` within {timeout_s:g} s"
        )

    def _read[T](self, decode: Callable[[Fields], T], reply: Reply) -> T:
        return self._decoded(decode, reply.fields)

    def _decoded[S, T](self, decode: Callable[[S], T], value: S) -> T:
        """Return `decode(value)`, converting a CodecError to PeerProtocolError."""
        try:
            return decode(value)
        except CodecError as error:
            raise self._unreadable(error) from error

    def _unreadable(self, error: CodecError) -> PeerProtocolError:
        return PeerProtocolError(f"invalid response from the Serf agent at {self._agent} ({error.cause}): {error}")

    def _reply_error(self, request: Request, words: str) -> OrcaError:
        text = f"the Serf agent at {self._agent} rejected `{command_of(request)}`: {' '.join(words.split())}"
        match words:
            case protocol.AUTH_REQUIRED | protocol.INVALID_AUTH:
                return ForbiddenError(text, hint="use the key from the agent's configuration (rpc_auth)")
            case protocol.UNSUPPORTED_VERSION | protocol.UNSUPPORTED_COMMAND | protocol.HANDSHAKE_REQUIRED:
                return PeerProtocolError(text)
            case protocol.INVALID_QUERY:
                return NotFoundError(text)
            case _ if isinstance(request, Join):
                return NodeUnreachableError(text)
            case _:
                return InvalidRequestError(text)


def _clone_error(failure: OrcaError) -> OrcaError:
    """Clone `failure`, so that each caller gets its own traceback."""
    return type(failure)(failure.message, hint=failure.hint)


@contextlib.asynccontextmanager
async def connect(agent: Address, auth_key: str = "") -> AsyncGenerator[RpcClient]:
    """Connect to the Serf agent's RPC port at `agent`.

    Raises NodeUnreachableError if it does not respond, and ForbiddenError for a wrong key.
    """
    try:
        with trio.fail_after(LOCAL_TIMEOUT_S):
            stream = await trio.open_tcp_stream(*agent)
    except (OSError, trio.TooSlowError) as error:
        raise NodeUnreachableError(
            f"cannot connect to a Serf agent at {agent}: {error!r}", hint="check that it is running with this -rpc-addr"
        ) from error
    raised: Exception | None = None
    try:
        async with trio.open_nursery() as nursery:
            client = RpcClient(stream, nursery, agent)
            nursery.start_soon(client.run)
            try:
                await client.handshake(auth_key)
                yield client
            except Exception as error:  # noqa: BLE001 - raised below, outside the nursery that would wrap it
                raised = error
            finally:
                client.close()
            nursery.cancel_scope.cancel()
    finally:
        await trio.aclose_forcefully(stream)
    if raised is not None:
        raise raised
