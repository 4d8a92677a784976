"""Accepts clients and gives each a task; the door through which the node uses the proxy."""

import errno
import os
import socket
import sys
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from importlib import import_module
from ipaddress import ip_network
from typing import Final

import structlog
import trio

from node.proxy.access_log import AccessLog
from node.proxy.callers import Callers
from node.proxy.carriage import EXPIRE_INTERVAL_S, HeadStart
from node.proxy.certificates import CertificateTable
from node.proxy.connection import ClientConnection
from node.proxy.datagrams import Datagrams
from node.proxy.demand import Demand
from node.proxy.door import TlsDoor, first_words
from node.proxy.faults import BadHeadError, ClientGoneError, WireError
from node.proxy.gate import ReadSecret
from node.proxy.inside import Doors
from node.proxy.lane import Lane
from node.proxy.latency import ServiceTraffic
from node.proxy.limits import ProxyLimits
from node.proxy.pairs import connection_pair
from node.proxy.preface import read_preface
from node.proxy.proofs import ProofBoard
from node.proxy.rates import client_key
from node.proxy.relaying import OpenDatagramPort, OpenPort, RelayedPorts, Relaying
from node.proxy.routes import RouteTable, Target
from node.proxy.tls import HTTP2, TlsSocket, quiet_about_names
from node.proxy.traffic import ProxyStats, Traffic
from node.proxy.upstream import Dial, dial_here, dial_through
from node.proxy.uses import Uses
from node.proxy.wires import Connected, Wire, bare_socket, reset_socket
from node.telemetry.spans import Tracer
from orca.model.ids import AllocationId, ServiceId
from orca.sources import Clock, Rng

_log = structlog.get_logger(__name__)
_CLIENT_WENT_AWAY: Final = frozenset({errno.ECONNABORTED, errno.EPROTO})
_ACCEPT_PAUSE_S: Final = 0.1
_ACCEPTS: Final = 64
"""Clients that are admitted before others have their turn."""
_OTHERS_FIRST_S: Final = 0.002
_LOOK_S: Final = 0.02
_LAST_REQUESTS_S: Final = 1.0
"""For requests of those who came last; nobody is accepted meanwhile."""
_HTTP2: Final = "node.proxy.http2.connection"
Admit = Callable[[socket.socket, str, bytes], None]
"""Serves a client, whose address is known, and who has said so much already."""


PassOn = Callable[[Connected, str, bytes], Awaitable[None]]
"""The same, in another process."""


class ProxyServer:
    """The proxy of one node.

    `trusted_networks` (CIDR) are load balancers in front of it: what they say about the
    client in X-Forwarded-* is kept; what anybody else says is replaced. With `hears_prefaces` they say it in front of
    each connection, too (the PROXY protocol). `access_log` is told of each request.
    """

    def __init__(
        self,
        clock: Clock,
        rng: Rng,
        *,
        limits: ProxyLimits | None = None,
        trusted_networks: Sequence[str] = (),
        hears_prefaces: bool = False,
        access_log: AccessLog | None = None,
    ) -> None:
        self.limits = limits if limits is not None else ProxyLimits()
        trusted = [ip_network(network) for network in trusted_networks]
        self._traffic = Traffic(clock, rng, self.limits, trusted)
        self._traffic.access_log = access_log
        self._lane = Lane(self._traffic, self._leave_lane, self._linger)
        self._hears_prefaces = hears_prefaces
        self._relaying = Relaying(self._traffic)
        self._relayed_ports: tuple[Callable[[], Awaitable[None]], ...] = ()
        self._door = TlsDoor(self._traffic, self._admit_secure, self._relaying)
        self._reach: Dial = dial_here
        self._traffic.pool.dial = self._dial
        self._nursery: trio.Nursery | None = None
        self._served_slowly = 0
        self._callers = Callers(clock, self.limits.connections_per_client)
        self._has_room = trio.Event()
        self._stirred = trio.Event()
        self._accepting = trio.CancelScope()
        self._listening: dict[socket.socket, None] = {}
        self._pass_elsewhere: PassOn
        self._is_ahead: Callable[[int], bool] = lambda _: False
        self._elsewhere: set[int] = set()
        """Connections that are only held here."""

    def reach_other_nodes(self, dial: Dial) -> None:
        """Targets on other nodes are reached by `dial` from now on."""
        self._reach = dial_through(dial)

    def ask_inside(self, doors: Doors) -> None:
        """Copies that have a door of their own are asked there; they may come and go."""
        self._traffic.doors = doors

    async def _dial(self, target: Target) -> trio.SocketStream:
        """A connection in HTTP/1.1 to `target`, whatever that speaks. Raises OSError."""
        stream = await self._reach(target)
        if not target.speaks_http2:
            return stream
        assert self._nursery is not None, "a request came before the proxy was started"
        ours, theirs = connection_pair()
        self._nursery.start_soon(self._speak_http2, theirs, stream)
        return ours

    async def _speak_http2(self, near: trio.SocketStream, far: trio.SocketStream) -> None:
        """Stand between the proxy and a copy; no error of it gets past here."""
        wires = [Wire(bare_socket(one), WireError, self.limits.stall_timeout_s) for one in (near, far)]
        try:
            await _load_http2()
            from node.proxy.http2.copy import Http2Copy

            await Http2Copy(*wires).run()
        except Exception:  # noqa: BLE001 - one copy's bad luck must not end every client's connection
            self._traffic.counters.bugs += 1
            _log.exception("proxy_copy_failed")
            for wire in wires:
                wire.reset()

    def show_where_nothing_is(self, page: bytes) -> None:
        """Answer with `page`, HTML, where no service has what was asked for."""
        self._traffic.not_found_page = page

    def tell_of_breakers(self, tell: Callable[[ServiceId, bool], None]) -> None:
        """`tell` hears when requests for a service begin to be refused, as every copy failed, and when that ends."""
        self._traffic.breaker_changed = tell

    @property
    def demand(self) -> Demand:
        """What this node is asked for of what is limited, for others to know."""
        return self._traffic.gate.demand

    def follow(self, tracer: Tracer) -> None:
        """Some requests are followed by `tracer` from now on."""
        self._traffic.tracer = tracer

    def read_secrets(self, read: ReadSecret) -> None:
        """Passwords of services come from `read` from now on."""
        self._traffic.gate.read_secret = read

    def be_one_of_many(self, pass_on: PassOn, is_ahead: Callable[[int], bool]) -> None:
        """Clients that ask for what is served `ELSEWHERE` are given away by `pass_on`.

        Others have the first try when someone comes and this proxy `is_ahead` with so many clients.
        """
        self._pass_elsewhere, self._is_ahead = pass_on, is_ahead
        self._traffic.is_one_of_many = True

    def open_ports_by(
        self, open_port: OpenPort, open_datagram_port: OpenDatagramPort, tell: Callable[[str], None]
    ) -> None:
        """Further ports that services ask for are opened by these; `tell` hears of those that cannot be had."""
        datagrams = Datagrams(self._traffic)
        self._relayed_ports = (
            RelayedPorts(self._traffic, lambda relays: relays.ports, self._accept_at, open_port, tell).run,
            RelayedPorts(self._traffic, lambda relays: relays.datagrams, datagrams.serve, open_datagram_port, tell).run,
        )

    async def serve(
        self,
        listeners: Sequence[trio.SocketListener],
        tls_listeners: Sequence[trio.SocketListener] = (),
        *,
        task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED,
    ) -> None:
        """Accept on all listeners until cancelled; closes them and every connection at its end."""
        for listener in tls_listeners:
            self._traffic.https_port = int(listener.socket.getsockname()[1])
        try:
            with quiet_about_names():
                async with trio.open_nursery() as nursery:
                    self._nursery = nursery
                    nursery.start_soon(self._lane.reactor.run)
                    nursery.start_soon(self._expire_idle)
                    if self._traffic.access_log is not None:
                        nursery.start_soon(self._traffic.access_log.run)
                    nursery.start_soon(self._accept_all, listeners, tls_listeners)
                    task_status.started()
        finally:
            self._nursery = None
            self._lane.close()
            with trio.CancelScope(shield=True):
                await self._traffic.gate.aclose()
            for listener in (*listeners, *tls_listeners):
                listener.socket.close()

    def set_table(self, table: RouteTable) -> None:
        """Route by `table` from now on; requests under way go on as they began."""
        self._traffic.set_table(table)

    def set_certificates(self, table: CertificateTable) -> None:
        """Show the certificates of `table` from now on; connections that are there go on as they began."""
        self._traffic.certificates = table
        self._door.front.set_table(table)

    @property
    def proofs(self) -> ProofBoard:
        """What a public CA is shown that looks whether a domain is ours."""
        return self._traffic.proofs

    async def drain(self, allocation: AllocationId, timeout_s: float) -> int:
        """Wait for the requests in flight to `allocation`, at most `timeout_s`.

        Gives the number that were cut off then. Call it after `set_table` with a table
        without the allocation; else new requests keep it busy until the time is up.
        """
        return await self._traffic.drain(allocation, timeout_s)

    async def wait_unrouted(self, allocation: AllocationId) -> None:
        """Return when the table has no target of `allocation`."""
        await self._traffic.wait_unrouted(allocation)

    def left_out(self) -> tuple[AllocationId, ...]:
        """The copies that get no requests for a while, because theirs failed in a row."""
        return self._traffic.outliers.left_out(self._traffic.clock.now())

    def services(self) -> Mapping[ServiceId, ServiceTraffic]:
        """What each service has answered, to look at."""
        return self._traffic.latencies.all()

    @property
    def uses(self) -> Uses:
        """Who is used, of the services that may sleep."""
        return self._traffic.uses

    def used(self) -> frozenset[ServiceId]:
        """The same, since this was asked last."""
        return self._traffic.uses.take()

    def queues(self) -> Mapping[ServiceId, float]:
        """How much of each service's room for waiting requests is taken, where any is."""
        return self._traffic.queues()

    def stats(self) -> ProxyStats:
        """The counters of this moment; the caller may keep the object."""
        stats = self._traffic.stats()
        stats.connections = self._count()
        return stats

    def check_invariants(self) -> None:
        """Raises AssertionError when the books do not balance."""
        self._traffic.check_invariants()

    async def let_go(self, patience_s: float, keep: Callable[[socket.socket], None]) -> None:
        """Part with all clients so that none of them notices; `serve` only has to be cancelled after it.

        From now on each answer is the last on its connection. The connections that are here have `patience_s`, and
        others are accepted meanwhile. Then `keep` gets every listening socket, to duplicate it if somebody is to go on
        accepting there, and nobody is accepted here any more.
        """
        await self.give_last_answers(patience_s)
        await self.accept_no_more(keep)

    async def give_last_answers(self, patience_s: float) -> None:
        """The first half of `let_go`."""
        self._traffic.ending.set()
        with trio.move_on_after(patience_s):
            await self._wait_idle(self._callers.connected())

    async def accept_no_more(self, keep: Callable[[socket.socket], None]) -> None:
        """The second half of `let_go`."""
        for listening in self._listening:
            keep(listening)
        self._accepting.cancel()
        await trio.sleep(_LOOK_S)  # who was woken already accepts once more
        with trio.move_on_after(_LAST_REQUESTS_S):
            await self._wait_idle(self._callers.connected())
        while self._lane.evict_idle():
            pass

    async def _wait_idle(self, connections: list[socket.socket]) -> None:
        """Return when none of them is open with a request under way."""
        while any(self._is_busy(one.fileno()) for one in connections):  # noqa: ASYNC110 - see `callers`
            await trio.sleep(_LOOK_S)

    def _is_busy(self, fd: int) -> bool:
        return fd >= 0 and fd not in self._elsewhere and not self._lane.is_idle(fd)

    async def _accept_all(
        self, listeners: Sequence[trio.SocketListener], tls_listeners: Sequence[trio.SocketListener]
    ) -> None:
        with self._accepting:
            async with trio.open_nursery() as nursery:
                for keep_open in self._relayed_ports:
                    nursery.start_soon(keep_open)
                for listener in listeners:
                    nursery.start_soon(self._accept_from, listener, self._lane.adopt)
                for listener in tls_listeners:
                    nursery.start_soon(self._accept_from, listener, self._let_in)

    async def _accept_at(self, listener: trio.SocketListener, port: int) -> None:
        """Pass on what comes to a port that a service asked for."""

        def admit(connected: socket.socket, peer: str, received: bytes) -> None:
            assert self._nursery is not None, "a client came before the proxy was started"
            self._nursery.start_soon(self._pass_on, connected, peer, port, received)

        await self._accept_from(listener, admit)

    async def _pass_on(self, connected: socket.socket, peer: str, port: int, received: bytes) -> None:
        with self._held():
            await self._relaying.carry(connected, peer, lambda: self._traffic.relays.ports.get(port), received)

    @contextmanager
    def _held(self) -> Iterator[None]:
        """Count a connection that has a task of its own."""
        self._served_slowly += 1
        try:
            yield
        finally:
            self._served_slowly -= 1
            self._has_room.set()

    async def _accept_from(self, listener: trio.SocketListener, admit: Admit) -> None:
        with socket.socket(fileno=os.dup(listener.socket.fileno())) as listening:
            listening.setblocking(False)
            self._listening[listening] = None
            try:
                await self._keep_accepting(listening, admit)
            finally:
                del self._listening[listening]

    async def _keep_accepting(self, listening: socket.socket, admit: Admit) -> None:
        while True:
            await self._make_room()
            await trio.lowlevel.wait_readable(listening)
            if self._is_ahead(self._count()):
                await trio.sleep(_OTHERS_FIRST_S)
            try:
                self._accept_some(listening, admit)
            except OSError as error:
                # Mostly out of descriptors: trying again at once would only burn the processor.
                _log.warning("proxy_accept_failed", reason=str(error))
                self._evict_idle()
                await trio.sleep(_ACCEPT_PAUSE_S)

    def _accept_some(self, listening: socket.socket, admit: Admit) -> None:
        """Admit those who wait, as long as there is room, and not all of a crowd at once. Raises OSError."""
        at_once = 1 if self._traffic.is_one_of_many else _ACCEPTS  # else whoever wakes first has all of a crowd
        for _ in range(min(at_once, self.limits.connections_max - self._count())):
            try:
                connected, address = listening.accept()
            except BlockingIOError:
                return
            except OSError as error:
                if error.errno not in _CLIENT_WENT_AWAY:
                    raise
                continue
            connected.setblocking(False)
            self._traffic.counters.connections_total += 1
            self._stirred.set()
            peer = _plain_address(str(address[0]))
            if not self._may_come(connected, peer):
                continue
            if self._hears_prefaces and self._traffic.is_trusted(peer):
                assert self._nursery is not None, "a client came before the proxy was started"
                self._nursery.start_soon(self._hear_preface, connected, peer, admit)
            else:
                admit(connected, peer, b"")

    def _may_come(self, connected: socket.socket, peer: str) -> bool:
        """Whether the client may have one more connection."""
        if self._callers.admits(connected, client_key(peer)) or self._traffic.is_trusted(peer):
            return True
        self._traffic.counters.turned_away += 1
        reset_socket(connected)
        return False

    async def _hear_preface(self, connected: socket.socket, peer: str, admit: Admit) -> None:
        """Admit whom a load balancer announces; it is reset when it does not speak the protocol in time."""
        preface, received = None, b""
        try:
            with self._held(), trio.move_on_after(self.limits.header_timeout_s):
                while (preface := read_preface(received)) is None:
                    received += await first_words(connected)
        except (BadHeadError, OSError) as error:
            _log.debug("a trusted proxy did not say who comes", peer=peer, reason=str(error))
        except trio.Cancelled:
            reset_socket(connected)
            raise
        if preface is None:
            reset_socket(connected)
        else:
            admit(connected, preface.client or peer, received[preface.length :])

    def _let_in(self, connected: socket.socket, peer: str, received: bytes) -> None:
        assert self._nursery is not None, "a client came before the proxy was started"
        self._nursery.start_soon(self._door.let_in, connected, peer, received)

    def _admit_secure(self, connected: TlsSocket, peer: str) -> None:
        """A client whose handshake is done: what it speaks was agreed on there."""
        if connected.protocol != HTTP2:
            self._lane.adopt(connected, peer)
            return
        assert self._nursery is not None, "a client came before the proxy was started"
        self._served_slowly += 1
        self._nursery.start_soon(self._serve_http2, connected, peer)

    async def _serve_http2(self, connected: TlsSocket, peer: str) -> None:
        """A connection in HTTP/2; no error of it gets past here."""
        try:
            await _load_http2()
            from node.proxy.http2.connection import Http2Connection

            await Http2Connection(self._traffic, connected, peer, self._lane.adopt).run()
        except Exception:  # noqa: BLE001 - one client's bad luck must not end every other client's connection
            self._traffic.counters.bugs += 1
            _log.exception("proxy_connection_failed", peer=peer)
            connected.close()
        finally:
            self._served_slowly -= 1
            self._has_room.set()

    def _count(self) -> int:
        return len(self._lane.connections) + self._served_slowly + self._door.count

    async def _make_room(self) -> None:
        """Wait until another connection fits; the oldest that is idle gives way."""
        while self._count() >= self.limits.connections_max:
            self._evict_idle()
            if self._count() < self.limits.connections_max:
                return
            self._has_room = trio.Event()
            with trio.move_on_after(EXPIRE_INTERVAL_S):
                await self._has_room.wait()

    def _evict_idle(self) -> None:
        self._traffic.counters.evicted += self._lane.evict_idle()

    def _leave_lane(self, connected: Connected, peer: str, received: bytes, handover: HeadStart) -> None:
        assert self._nursery is not None, "a request came before the proxy was started"
        self._served_slowly += 1
        self._nursery.start_soon(self._serve_slowly, connected, peer, received, handover)

    async def _serve_slowly(self, connected: Connected, peer: str, received: bytes, handover: HeadStart) -> None:
        """One request outside the fast lane; no error of it gets past here."""
        rest: bytes | None = None
        try:
            connection = ClientConnection(self._traffic, connected, peer, received, handover)
            rest = await connection.run()
            if connection.is_elsewhere and rest is not None:
                passed, rest, number = rest, None, connected.fileno()
                self._elsewhere.add(number)
                try:
                    await self._pass_elsewhere(connected, peer, passed)
                finally:
                    self._elsewhere.discard(number)
        except Exception:  # noqa: BLE001 - one client's bad luck must not end every other client's connection
            self._traffic.counters.bugs += 1
            _log.exception("proxy_connection_failed", peer=peer)
        finally:
            self._served_slowly -= 1
            self._has_room.set()
        if rest is not None:
            self._lane.adopt(connected, peer, rest)

    def _linger(self, connected: Connected) -> None:
        assert self._nursery is not None, "a connection ended before the proxy was started"
        wire = Wire(connected, ClientGoneError, self.limits.stall_timeout_s)
        self._nursery.start_soon(wire.close_gently, self.limits.linger_timeout_s)

    async def _expire_idle(self) -> None:
        pool = self._traffic.pool
        while True:
            if self._is_at_rest():
                self._stirred = trio.Event()
                await self._stirred.wait()
            await trio.sleep(EXPIRE_INTERVAL_S)
            pool.expire()
            self._lane.expire(trio.current_time())

    def _is_at_rest(self) -> bool:
        """No connection is open to a client or kept to a copy: none can be open for too long."""
        return not (self._served_slowly or self._lane.connections or self._traffic.pool.has_kept)


async def _load_http2() -> None:
    """Import it beside the loop: it takes 50 ms, and most nodes never need it."""
    if _HTTP2 not in sys.modules:
        await trio.to_thread.run_sync(import_module, _HTTP2)


def _plain_address(host: str) -> str:
    return host.removeprefix("::ffff:") if host.startswith("::ffff:") and "." in host else host
