"""The Serf RPC server on trio: connections, their output queues, and calls to the backend.

It is disabled without a key and binds to loopback by default, because the key lets a client make this node leave and
the protocol sends it in plaintext.

As in Serf, a client's requests run sequentially. Its output goes through a bounded queue that one task drains. The
backend publishes synchronously and cannot wait for a slow client, so when the queue fills the connection is closed and
counted in `drops`.
"""

import errno
import math
from collections import Counter, deque
from collections.abc import Callable
from typing import Final, NamedTuple, assert_never

import trio

from gossip.membership_interface import Finished, KeyOperation, Member, MembershipEvent, QueryResult
from gossip.rpc.backend_interface import LogLine, RpcBackend
from gossip.rpc.protocol import INVALID_QUERY, encode_reply_header
from gossip.rpc.reply_codec import (
    encode_coordinate,
    encode_joined,
    encode_key_report,
    encode_member,
    encode_members_head,
    encode_stats,
    key_report_error,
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
    key_bytes,
)
from gossip.rpc.server.filters import member_selector
from gossip.rpc.server.session import Close, Perform, Send, Session
from gossip.serf.effects import KeyReport
from gossip.swim_and_serf_messages import Address
from orca.errors import AddressInUseError, InvalidConfigError, InvalidRequestError, NotFoundError, OrcaError

RPC_PORT: Final = 7373
CONNECTIONS_MAX: Final = 32
AUTH_TIMEOUT_S: Final = 10.0
"""Time allowed to authenticate."""
WRITE_S: Final = 30.0
"""Time allowed for a client to accept one chunk of output."""
QUEUE_BYTES_MAX: Final = 1024 * 1024
"""Limit on queued records per client; a reply may exceed it."""
QUERIES_MAX: Final = 32
"""The limit on concurrent queries per connection."""
_RECEIVE_BYTES: Final = 64 * 1024
_MEMBERS_PER_TURN: Final = 256
"""Members encoded before yielding to other tasks; a few milliseconds."""


class RpcServer:
    """The node's Serf RPC server. Raises InvalidConfigError without a key.

    If `port` is 0, a free one is chosen and reported by `run`.
    """

    def __init__(self, backend: RpcBackend, *, auth_key: str, host: str = "127.0.0.1", port: int = RPC_PORT) -> None:
        if not auth_key.strip():
            raise InvalidConfigError(
                "the Serf RPC port needs an auth key, or any client could make this node leave the cluster"
            )
        self.drops: Counter[str] = Counter()
        self._backend = backend
        self._auth_key = auth_key
        self._host = host
        self._port = port
        self._connections = 0

    async def run(self, *, task_status: trio.TaskStatus[Address] = trio.TASK_STATUS_IGNORED) -> None:
        """Serve until cancelled; call `started()` with the address once listening.

        Raises AddressInUseError if the port is in use.
        """
        try:
            listeners = await trio.open_tcp_listeners(self._port, host=self._host)
        except OSError as error:
            if error.errno == errno.EADDRINUSE:
                raise AddressInUseError(f"Serf RPC port {self._port} on {self._host} is already in use") from error
            raise InvalidConfigError(f"cannot open the Serf RPC port on {self._host}: {error}") from error
        host, port, *_ = listeners[0].socket.getsockname()
        task_status.started(Address(host, port))
        await trio.serve_listeners(self._serve, listeners)

    async def _serve(self, stream: trio.SocketStream) -> None:
        if self._connections >= CONNECTIONS_MAX:
            self.drops["connections"] += 1
            await trio.aclose_forcefully(stream)
            return
        self._connections += 1
        try:
            stream.setsockopt(trio.socket.SOL_SOCKET, trio.socket.SO_KEEPALIVE, True)
            connection = _Connection(self._backend, stream, Session(self._auth_key))
            await connection.run()
            if connection.drop_cause:
                self.drops[connection.drop_cause] += 1
        finally:
            self._connections -= 1
            await trio.aclose_forcefully(stream)


class _QueuedOutput(NamedTuple):
    """Queued output. Records count towards the queue limit; replies do not."""

    data: bytes
    is_record: bool


class _Connection:
    """One client connection."""

    def __init__(self, backend: RpcBackend, stream: trio.SocketStream, session: Session) -> None:
        self.drop_cause = ""
        self._backend = backend
        self._stream = stream
        self._session = session
        self._queue: deque[_QueuedOutput] = deque()
        self._reply_bytes = 0
        self._record_bytes = 0
        self._has_more = trio.Event()
        self._has_replied = trio.Event()
        self._scope = trio.CancelScope()
        self._leave_news: Callable[[], None] | None = None
        self._leave_log: Callable[[], None] | None = None
        self._queries: dict[int, Callable[[], None]] = {}

    async def run(self) -> None:
        """Serve the client until it disconnects or is dropped."""
        try:
            with self._scope:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(self._write)
                    await self._read()
                    # Flush pending replies, such as a final error.
                    with trio.move_on_after(AUTH_TIMEOUT_S):
                        await self._drain()
                    nursery.cancel_scope.cancel()
        finally:
            self._unsubscribe()

    # Reading and writing.

    async def _read(self) -> None:
        """Process requests until the connection ends."""
        with trio.move_on_after(AUTH_TIMEOUT_S) as greeting:
            while True:
                try:
                    data = await self._stream.receive_some(_RECEIVE_BYTES)
                except trio.BrokenResourceError, trio.ClosedResourceError:
                    return
                if not data:
                    return
                turns = self._session.receive(data)
                if self._session.is_authenticated:
                    greeting.deadline = math.inf
                for turn in turns:
                    match turn:
                        case Send(data=reply):
                            self._put(reply)
                            self._sync_subscriptions()
                        case Perform(seq=seq, request=request):
                            await self._perform(seq, request)
                        case Close(cause=cause):
                            self.drop_cause = cause
                            return
                await self._drain()
        self.drop_cause = "no_greeting"

    async def _write(self) -> None:
        while True:
            while not self._queue:
                self._has_more = trio.Event()
                await self._has_more.wait()
            data, is_record = self._queue[0]
            for start in range(0, len(data), _RECEIVE_BYTES):
                try:
                    with trio.fail_after(WRITE_S):
                        await self._stream.send_all(data[start : start + _RECEIVE_BYTES])
                except trio.TooSlowError:
                    self._end("slow_reader")
                    return
                except trio.BrokenResourceError, trio.ClosedResourceError:
                    self._scope.cancel()
                    return
            self._queue.popleft()
            if is_record:
                self._record_bytes -= len(data)
            else:
                self._reply_bytes -= len(data)
            if not self._reply_bytes:
                self._has_replied.set()

    def _put(self, reply: bytes) -> None:
        self._reply_bytes += len(reply)
        if self._has_replied.is_set():
            self._has_replied = trio.Event()
        self._enqueue(_QueuedOutput(reply, is_record=False))

    def _put_record(self, record: bytes) -> None:
        if not record or self._scope.cancel_called:
            return
        self._record_bytes += len(record)
        if self._record_bytes > QUEUE_BYTES_MAX:
            self._end("slow_reader")
            return
        self._enqueue(_QueuedOutput(record, is_record=True))

    def _enqueue(self, waiting: _QueuedOutput) -> None:
        self._queue.append(waiting)
        self._has_more.set()

    async def _drain(self) -> None:
        """Wait until all replies are written, before reading the next request."""
        while self._reply_bytes:
            await self._has_replied.wait()

    def _end(self, cause: str) -> None:
        self.drop_cause = cause
        self._unsubscribe()
        self._scope.cancel()

    # Streams.

    def _sync_subscriptions(self) -> None:
        """Subscribe to or unsubscribe from the backend to match the client's streams."""
        if self._session.wants_events and self._leave_news is None:
            self._leave_news = self._backend.subscribe(self._on_event)
        elif not self._session.wants_events and self._leave_news is not None:
            self._leave_news()
            self._leave_news = None
        if self._session.wants_log and self._leave_log is None:
            self._leave_log = self._backend.subscribe_log(self._on_log_line)
        elif not self._session.wants_log and self._leave_log is not None:
            self._leave_log()
            self._leave_log = None

    def _unsubscribe(self) -> None:
        for leave in (self._leave_news, self._leave_log, *self._queries.values()):
            if leave is not None:
                leave()
        self._leave_news = self._leave_log = None
        self._queries.clear()

    def _on_event(self, news: MembershipEvent) -> None:
        for record in self._session.records(news):
            self._put_record(record)

    def _on_log_line(self, line: LogLine) -> None:
        self._put_record(self._session.log_record(line))

    # Requests.

    async def _perform(self, seq: int, request: Request) -> None:
        try:
            if isinstance(request, SendQuery):
                await self._run_query(seq, request)
                return
            error, body = await self._outcome(request)
        except NotFoundError as failure:
            error, body = INVALID_QUERY if isinstance(request, Respond) else failure.message, _empty_body(request)
        except OrcaError as failure:
            error, body = failure.message, _empty_body(request)
        self._put(encode_reply_header(seq, error) + body)

    async def _outcome(self, request: Request) -> tuple[str, bytes]:
        """Execute `request` and return the reply's error and body."""
        error, body = "", b""
        match request:
            case ListMembers() | FilterMembers():
                body = await self._members(request)
            case SendEvent(name=name, payload=payload, is_coalescable=is_coalescable):
                await self._backend.send_event(name, payload, is_coalescable=is_coalescable)
            case Join(addresses=addresses, is_replaying=is_replaying):
                body = encode_joined(await self._backend.join(addresses, is_replaying=is_replaying))
            case ForceLeave(node=node, is_prune=is_prune):
                await self._backend.force_leave(node, is_prune=is_prune)
            case LeaveCluster():
                await self._backend.leave()
            case ChangeTags(tags=tags, removed=removed):
                await self._backend.change_tags(tags, removed)
            case ChangeKeys():
                report = await self._change_keys(request)
                error, body = key_report_error(report), encode_key_report(report)
            case Respond(query_id=query_id, payload=payload):
                await self._backend.respond(query_id, payload)
            case ReadStats():
                body = encode_stats(await self._backend.stats())
            case ReadCoordinate(node=node):
                body = encode_coordinate(await self._backend.coordinate(node))
            case SendQuery() | Handshake() | Auth() | FollowEvents() | FollowLog() | StopStream():
                raise AssertionError("handled before dispatch")
            case _:
                assert_never(request)
        return error, body

    async def _members(self, request: ListMembers | FilterMembers) -> bytes:
        is_wanted = member_selector(request) if isinstance(request, FilterMembers) else _match_all
        members = self._backend.members()
        parts: list[bytes] = []
        for start in range(0, len(members), _MEMBERS_PER_TURN):
            turn = members[start : start + _MEMBERS_PER_TURN]
            parts += [encode_member(member) for member in turn if is_wanted(member)]
            await trio.lowlevel.checkpoint()
        return encode_members_head(len(parts)) + b"".join(parts)

    async def _change_keys(self, request: ChangeKeys) -> KeyReport:
        try:
            key = key_bytes(request.key)
        except ValueError as error:
            raise InvalidRequestError(str(error)) from error
        return await self._backend.change_keys(request.operation, key)

    async def _run_query(self, seq: int, request: SendQuery) -> None:
        if len(self._queries) >= QUERIES_MAX:
            words = f"too many concurrent queries on this connection; the limit is {QUERIES_MAX}"
            self._put(encode_reply_header(seq, words))
            return
        # Results may arrive before the backend returns; buffer them so that the reply goes first.
        early: list[QueryResult] = []
        is_answered = is_finished = False

        def take(news: QueryResult) -> None:
            nonlocal is_finished
            if not is_answered:
                early.append(news)
                return
            if isinstance(news, Finished):
                is_finished = True
                self._queries.pop(seq, None)
            self._put_record(self._session.query_record(seq, news))

        try:
            stop = await self._backend.ask(request.question, take)
        except OrcaError as failure:
            self._put(encode_reply_header(seq, failure.message))
            return
        self._put(encode_reply_header(seq))
        is_answered = True
        for news in early:
            take(news)
        if is_finished:
            stop()
        else:
            self._queries[seq] = stop


def _match_all(_: Member) -> bool:
    return True


def _empty_body(request: Request) -> bytes:
    """Return the body to send with an error, for commands whose clients expect one anyway."""
    match request:
        case ListMembers() | FilterMembers():
            return encode_members_head(0)
        case Join():
            return encode_joined(0)
        case ChangeKeys(operation=operation):
            return encode_key_report(_empty_key_report(operation))
        case ReadStats():
            return encode_stats({})
        case ReadCoordinate():
            return encode_coordinate(None)
        case _:
            return b""


def _empty_key_report(operation: KeyOperation) -> KeyReport:
    return KeyReport(operation=operation, expected=0, answered=0, failures={}, silent=(), keys={}, primary_keys={})
