"""The proxy server: accepts connections and is the node's interface to the proxy."""

import errno
import math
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

from node.core.ingress.client_address import plain_address
from node.core.monitoring.trace_spans import Tracer
from node.proxy.access.access_control import AuthAccess, ReadSecret
from node.proxy.access.client_connection_limit import ClientConnectionLimiter
from node.proxy.access.cluster_rate_limit import ClusterRates
from node.proxy.access.rate_limit import client_key
from node.proxy.access_log import AccessLog
from node.proxy.acme_challenges import AcmeChallenges
from node.proxy.errors import BadHeadError, ClientGoneError, TransportError
from node.proxy.holding.confirmations import ConfirmsLocally, IssuePermit
from node.proxy.limits import ProxyLimits
from node.proxy.output_hold import ConfirmWrites
from node.proxy.published_web_ports import PassToGate
from node.proxy.request_metrics import ServiceTraffic
from node.proxy.routing.idle_tracking import ServiceActivity
from node.proxy.routing.route_table import Relays, RouteTable, Target
from node.proxy.routing.sni_table import CertificateTable
from node.proxy.serving.fast_path import FastPath
from node.proxy.serving.fast_path_upstream import EXPIRE_INTERVAL_S, FastPathProgress
from node.proxy.serving.slow_path import ClientConnection
from node.proxy.serving.tcp_passthrough import OpenDatagramPort, OpenPort, PassthroughPorts, TcpPassthrough
from node.proxy.serving.tls_listener import TlsListener, receive_initial
from node.proxy.serving.udp_passthrough import UdpPassthrough
from node.proxy.shared_state import ProxyState, ProxyStats
from node.proxy.transport.buffered_socket import BufferedSocket, Connected, bare_socket, reset_socket
from node.proxy.transport.proxy_protocol import read_proxy_header
from node.proxy.transport.socket_pairs import open_connection_pair
from node.proxy.transport.tls_server_socket import HTTP2, TlsSocket, suppress_sni_tracebacks
from node.proxy.transport.upstream_pool import Dial, dial_local, dial_through
from node.proxy.transport.wasm_direct_calls import InProcessReplicas
from orca.model.ids import AllocationId, ServiceId
from orca.timing.clock_rng_ids import Clock, Rng

_log = structlog.get_logger(__name__)
_CLIENT_WENT_AWAY: Final = frozenset({errno.ECONNABORTED, errno.EPROTO})
_ACCEPT_PAUSE_S: Final = 0.1
_ACCEPTS: Final = 64
"""Connections accepted before yielding to other tasks."""
_WARNING_PAUSE_S: Final = 600.0
_OTHERS_FIRST_S: Final = 0.002
_POLL_S: Final = 0.02
_SLOW_POLL_S: Final = 0.5
_LAST_REQUESTS_S: Final = 1.0
"""Grace period for the last accepted clients after accepting has stopped."""
_HTTP2: Final = "node.proxy.http2.connection"
Admit = Callable[[socket.socket, str, bytes], None]
"""Serves a client, given its socket, address and the bytes already read."""


PassOn = Callable[[Connected, str, bytes], Awaitable[None]]
"""Passes a client to another process, with the same arguments."""


class ProxyServer:
    """The ingress proxy of one node.

    `trusted_networks` (CIDR) are load balancers whose X-Forwarded-* headers are kept; those of other clients are
    replaced. With `hears_prefaces` they must also send a PROXY header. `access_log` receives every request.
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
        self._traffic = ProxyState(clock, rng, self.limits, trusted)
        self._traffic.access_log = access_log
        self._fast_path = FastPath(self._traffic, self._start_slow_path, self._linger)
        self._hears_prefaces = hears_prefaces
        self._relaying = TcpPassthrough(self._traffic)
        self._relayed_ports: tuple[Callable[[], Awaitable[None]], ...] = ()
        self._tls_listener = TlsListener(self._traffic, self._admit_secure, self._relaying)
        self._reach: Dial = dial_local
        self._traffic.pool.dial = self._dial
        self._nursery: trio.Nursery | None = None
        self._served_slowly = 0
        self._next_warning_at = -math.inf
        self._callers = ClientConnectionLimiter(clock, self.limits.connections_per_client)
        self._has_room = trio.Event()
        self._wakeup = trio.Event()
        self._accepting = trio.CancelScope()
        self._using_listeners = trio.CancelScope()
        self._listeners_lock = trio.Lock()
        self._listeners: Sequence[trio.SocketListener] = ()
        self._listening: dict[socket.socket, None] = {}
        self._pass_elsewhere: PassOn
        self._is_ahead: Callable[[int], bool] = lambda _: False
        self._elsewhere: set[int] = set()
        """Descriptors of connections that are only tunnelled to another process."""

    @property
    def confirm_writes(self) -> ConfirmWrites:
        """What a held response waits for. Until it is set, every such response is replaced by an error."""
        return self._traffic.confirmations.confirm_writes

    @confirm_writes.setter
    def confirm_writes(self, confirm: ConfirmWrites) -> None:
        self._traffic.confirmations.confirm_writes = confirm

    def set_local_confirmer(self, confirms_locally: ConfirmsLocally) -> None:
        """Let `confirms_locally` release output without `confirm_writes`."""
        self._traffic.confirmations.confirms_locally = confirms_locally

    def set_permit_issuer(self, issue: IssuePermit) -> None:
        """Use `issue` to get the permits of worker processes. This proxy has none."""

    def set_remote_dialer(self, dial: Dial) -> None:
        """Use `dial` to reach targets on other nodes."""
        self._reach = dial_through(dial)

    def set_gate(self, pass_to_gate: PassToGate) -> None:
        """Give the connections to published ports 80 and 443 to `pass_to_gate`."""
        self._traffic.pass_to_gate = pass_to_gate

    def set_in_process_replicas(self, doors: InProcessReplicas) -> None:
        """Call the replicas in `doors` directly; the mapping may change later."""
        self._traffic.in_process_replicas = doors

    async def _dial(self, target: Target) -> trio.SocketStream:
        """Open an HTTP/1.1 connection to `target`, bridging to HTTP/2 if needed. Raises OSError."""
        stream = await self._reach(target)
        if not target.speaks_http2:
            return stream
        try:
            ours, theirs = await open_connection_pair()
        except BaseException:
            stream.socket.close()
            raise
        assert self._nursery is not None, "request before the proxy was started"
        self._nursery.start_soon(self._bridge_http2, theirs, stream)
        return ours

    async def _bridge_http2(self, near: trio.SocketStream, far: trio.SocketStream) -> None:
        """Run the HTTP/2 bridge to a replica; never raises."""
        # The proxy's side needs no timeout, because the exchange has its own. While that waits for a standby, it may
        # leave a response unread for minutes.
        wires = [
            BufferedSocket(bare_socket(near), TransportError, math.inf),
            BufferedSocket(bare_socket(far), TransportError, self.limits.stall_timeout_s),
        ]
        try:
            await _load_http2()
            from node.proxy.http2.upstream import Http2Upstream

            await Http2Upstream(*wires).run()
        except Exception:  # noqa: BLE001 - a bug in one connection must not close the others
            self._traffic.counters.bugs += 1
            _log.exception("proxy_copy_failed")
            for wire in wires:
                wire.reset()

    def set_not_found_page(self, page: bytes) -> None:
        """Use the HTML `page` for requests that match no route."""
        self._traffic.not_found_page = page

    def set_breaker_callback(self, tell: Callable[[ServiceId, bool], None]) -> None:
        """Call `tell` when a service's circuit breaker opens or closes."""
        self._traffic.breaker_changed = tell

    @property
    def demand(self) -> ClusterRates:
        """The rate limit demand that this node shares with others."""
        return self._traffic.access_control.demand

    def set_tracer(self, tracer: Tracer) -> None:
        """Trace a sample of requests with `tracer`."""
        self._traffic.tracer = tracer

    def set_secret_reader(self, read: ReadSecret) -> None:
        """Use `read` to load the password files of services."""
        self._traffic.access_control.read_secret = read

    def set_auth_access(self, access: AuthAccess) -> None:
        """Use `access` to reach the URLs of `forward_auth`."""
        self._traffic.access_control.auth_access = access

    def run_as_worker(self, pass_on: PassOn, is_ahead: Callable[[int], bool]) -> None:
        """Run as a worker: hand clients of `ELSEWHERE` routes to `pass_on`.

        While `is_ahead` is true for this proxy's client count, other workers get the first chance to accept.
        """
        self._pass_elsewhere, self._is_ahead = pass_on, is_ahead
        self._traffic.is_worker = True

    def set_port_openers(
        self, open_port: OpenPort, open_datagram_port: OpenDatagramPort, tell: Callable[[str], None]
    ) -> None:
        """Set the functions that open ports requested by services; `tell` reports ports that cannot be opened."""
        datagrams = UdpPassthrough(self._traffic)
        self._relayed_ports = (
            PassthroughPorts(self._traffic, lambda relays: relays.ports, self._accept_at, open_port, tell).run,
            PassthroughPorts(
                self._traffic, lambda relays: relays.datagrams, datagrams.serve, open_datagram_port, tell
            ).run,
        )

    async def serve(
        self,
        listeners: Sequence[trio.SocketListener],
        tls_listeners: Sequence[trio.SocketListener] = (),
        *,
        task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED,
    ) -> None:
        """Accept on all listeners until cancelled, then close them and all connections."""
        self._listeners = (*listeners, *tls_listeners)
        try:
            with suppress_sni_tracebacks():
                async with trio.open_nursery() as nursery:
                    self._nursery = nursery
                    self._traffic.confirmations.start(self._fast_path.reactor, nursery)
                    nursery.start_soon(self._fast_path.reactor.run)
                    nursery.start_soon(self._expire_idle)
                    if self._traffic.access_log is not None:
                        nursery.start_soon(self._traffic.access_log.run)
                    await nursery.start(self._use_listeners, listeners, tls_listeners)
                    task_status.started()
        finally:
            self._nursery = None
            self._fast_path.close()
            self._traffic.confirmations.close()
            with trio.CancelScope(shield=True):
                await self._traffic.access_control.aclose()
            self._close_listeners()

    async def replace_listeners(
        self, listeners: Sequence[trio.SocketListener], tls_listeners: Sequence[trio.SocketListener]
    ) -> None:
        """Accept on these listeners from now on. The caller closes the former ones.

        Open connections stay, except those of worker processes, which are restarted.
        """
        if self._nursery is not None and not self._traffic.shutting_down.is_set():
            self._using_listeners.cancel()
            await self._nursery.start(self._use_listeners, listeners, tls_listeners)

    async def _use_listeners(
        self,
        listeners: Sequence[trio.SocketListener],
        tls_listeners: Sequence[trio.SocketListener],
        *,
        task_status: trio.TaskStatus[None],
    ) -> None:
        async with self._listeners_lock:  # until nothing uses the former ones
            self._listeners = (*listeners, *tls_listeners)
            for listener in tls_listeners:
                self._traffic.https_port = int(listener.socket.getsockname()[1])
            self._accepting = trio.CancelScope()
            with trio.CancelScope() as self._using_listeners:
                task_status.started()
                await self._accept_all(listeners, tls_listeners)

    def _close_listeners(self) -> None:
        for listener in self._listeners:
            listener.socket.close()

    def set_table(self, table: RouteTable) -> None:
        """Replace the route table; requests in flight are unaffected."""
        self._traffic.set_table(table)

    @property
    def relays(self) -> Relays:
        """The passthrough ports and names of the current table."""
        return self._traffic.relays

    def set_certificates(self, table: CertificateTable) -> None:
        """Replace the certificate table; open connections are unaffected."""
        self._traffic.certificates = table
        self._tls_listener.front.set_table(table)

    @property
    def acme_challenges(self) -> AcmeChallenges:
        """The pending ACME challenge responses."""
        return self._traffic.acme_challenges

    async def drain(self, allocation: AllocationId, timeout_s: float, *, aborts: bool = True) -> int:
        """Wait up to `timeout_s` for requests to `allocation` to finish, and return how many were aborted.

        Remove the allocation with `set_table` first, or new requests will keep it busy until the timeout.
        """
        return await self._traffic.drain(allocation, timeout_s, aborts=aborts)

    async def wait_unrouted(self, allocation: AllocationId) -> None:
        """Wait until the table has no target for `allocation`."""
        await self._traffic.wait_unrouted(allocation)

    async def wait_table_shared(self) -> None:
        """Wait until every process of the proxy has the current table. This one is the only one."""
        await trio.lowlevel.checkpoint()

    def ejected(self) -> tuple[AllocationId, ...]:
        """Return the replicas currently ejected by outlier detection."""
        return self._traffic.outliers.ejected(self._traffic.clock.now())

    def services(self) -> Mapping[ServiceId, ServiceTraffic]:
        """Return a read-only view of the traffic metrics per service."""
        return self._traffic.metrics.all()

    @property
    def activity(self) -> ServiceActivity:
        """The activity tracker for services that can scale to zero."""
        return self._traffic.activity

    def take_active_services(self) -> frozenset[ServiceId]:
        """Return the services that were active since the last call."""
        return self._traffic.activity.take()

    def queues(self) -> Mapping[ServiceId, float]:
        """Return the used fraction of each service's request queue, omitting empty queues."""
        return self._traffic.queues()

    def stats(self) -> ProxyStats:
        """Return a snapshot of the counters."""
        stats = self._traffic.stats()
        stats.connections = self._count()
        return stats

    def check_invariants(self) -> None:
        """Assert that the in-flight counts are consistent."""
        self._traffic.check_invariants()

    async def shut_down(self, patience_s: float, keep: Callable[[socket.socket], None]) -> None:
        """Shut down without failing any request; the caller then cancels `serve`.

        Each response now closes its connection. Existing connections get `patience_s`, while new ones are still
        accepted. Then `keep` receives each listening socket, to duplicate it for a successor, and accepting stops.
        """
        await self.finish_connections(patience_s)
        await self.stop_accepting(keep)

    async def finish_connections(self, patience_s: float) -> None:
        """Run the first phase of `shut_down`: close each connection after its next response."""
        self._traffic.shutting_down.set()
        with trio.move_on_after(patience_s):
            await self._wait_idle(self._callers.connected())

    async def stop_accepting(self, keep: Callable[[socket.socket], None]) -> None:
        """Run the second phase of `shut_down`: hand off the listeners and stop accepting."""
        for listening in self._listening:
            keep(listening)
        self._accepting.cancel()
        await trio.sleep(_POLL_S)  # a task that was already woken accepts once more
        self._close_listeners()
        with trio.move_on_after(_LAST_REQUESTS_S):
            await self._wait_idle(self._callers.connected())
        while self._fast_path.evict_idle():
            pass

    @property
    def is_busy(self) -> bool:
        """Whether a client is still being served after `shut_down`."""
        return any(self._is_busy(one.fileno()) for one in self._callers.connected())

    async def wait_finished(self) -> None:
        """Wait until the clients that outlasted `shut_down` have been served."""
        while self.is_busy:  # noqa: ASYNC110 - closes are not reported
            await trio.sleep(_SLOW_POLL_S)
        while self._fast_path.evict_idle():
            pass

    async def _wait_idle(self, connections: list[socket.socket]) -> None:
        """Wait until all `connections` are closed or idle."""
        while any(self._is_busy(one.fileno()) for one in connections):  # noqa: ASYNC110 - closes are not reported
            await trio.sleep(_POLL_S)

    def _is_busy(self, fd: int) -> bool:
        return fd >= 0 and fd not in self._elsewhere and not self._fast_path.is_idle(fd)

    async def _accept_all(
        self, listeners: Sequence[trio.SocketListener], tls_listeners: Sequence[trio.SocketListener]
    ) -> None:
        with self._accepting:
            async with trio.open_nursery() as nursery:
                for keep_open in self._relayed_ports:
                    nursery.start_soon(keep_open)
                for listener in listeners:
                    nursery.start_soon(self._accept_from, listener, self._fast_path.adopt)
                for listener in tls_listeners:
                    nursery.start_soon(self._accept_from, listener, self._start_handshake)

    async def _accept_at(self, listener: trio.SocketListener, port: int) -> None:
        """Accept passthrough connections on a port requested by a service."""

        def admit(connected: socket.socket, peer: str, received: bytes) -> None:
            assert self._nursery is not None, "connection before the proxy was started"
            self._nursery.start_soon(self._pass_on, connected, peer, port, received)

        await self._accept_from(listener, admit)

    async def _pass_on(self, connected: socket.socket, peer: str, port: int, received: bytes) -> None:
        with self._held():
            await self._relaying.forward(connected, peer, lambda: self._traffic.relays.ports.get(port), received)

    @contextmanager
    def _held(self) -> Iterator[None]:
        """Count a connection that has its own task."""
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
            await self._wait_for_capacity()
            await trio.lowlevel.wait_readable(listening)
            if self._is_ahead(self._count()):
                await trio.sleep(_OTHERS_FIRST_S)
            try:
                self._accept_some(listening, admit)
            except OSError as error:
                # Usually out of descriptors; retrying immediately would only spin.
                _log.warning("proxy_accept_failed", reason=str(error))
                self._evict_idle()
                await trio.sleep(_ACCEPT_PAUSE_S)

    def _accept_some(self, listening: socket.socket, admit: Admit) -> None:
        """Accept a bounded batch of pending connections, up to the connection limit. Raises OSError."""
        at_once = 1 if self._traffic.is_worker else _ACCEPTS  # or the first worker to wake takes them all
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
            self._wakeup.set()
            peer = plain_address(str(address[0]))
            if not self._within_client_limit(connected, peer):
                continue
            if self._hears_prefaces and self._traffic.is_trusted(peer):
                assert self._nursery is not None, "connection before the proxy was started"
                self._nursery.start_soon(self._read_proxy_header, connected, peer, admit)
            else:
                admit(connected, peer, b"")

    def _within_client_limit(self, connected: socket.socket, peer: str) -> bool:
        """Enforce the per-client connection limit; reset the socket and return False if it is exceeded."""
        if self._callers.admits(connected, client_key(peer)) or self._traffic.is_trusted(peer):
            return True
        self._traffic.counters.turned_away += 1
        reset_socket(connected)
        return False

    async def _read_proxy_header(self, connected: socket.socket, peer: str, admit: Admit) -> None:
        """Read the PROXY header and admit the client; reset the connection if the header is invalid or late."""
        preface, received = None, b""
        try:
            with self._held(), trio.move_on_after(self.limits.header_timeout_s):
                while (preface := read_proxy_header(received)) is None:
                    received += await receive_initial(connected)
        except (BadHeadError, OSError) as error:
            _log.debug("trusted proxy sent no valid PROXY header", peer=peer, reason=str(error))
        except trio.Cancelled:
            reset_socket(connected)
            raise
        if preface is None:
            reset_socket(connected)
        else:
            admit(connected, preface.client or peer, received[preface.length :])

    def _start_handshake(self, connected: socket.socket, peer: str, received: bytes) -> None:
        assert self._nursery is not None, "connection before the proxy was started"
        self._nursery.start_soon(self._tls_listener.accept, connected, peer, received)

    def _admit_secure(self, connected: TlsSocket, peer: str) -> None:
        """Serve a client after its TLS handshake, using the negotiated protocol."""
        if connected.protocol != HTTP2:
            self._fast_path.adopt(connected, peer)
            return
        assert self._nursery is not None, "connection before the proxy was started"
        self._served_slowly += 1
        self._nursery.start_soon(self._serve_http2, connected, peer)

    async def _serve_http2(self, connected: TlsSocket, peer: str) -> None:
        """Serve an HTTP/2 connection; never raises."""
        try:
            await _load_http2()
            from node.proxy.http2.connection import Http2Connection

            await Http2Connection(self._traffic, connected, peer, self._fast_path.adopt).run()
        except Exception:  # noqa: BLE001 - a bug in one connection must not close the others
            self._traffic.counters.bugs += 1
            _log.exception("proxy_connection_failed", peer=peer)
            connected.close()
        finally:
            self._served_slowly -= 1
            self._has_room.set()

    def _count(self) -> int:
        return len(self._fast_path.connections) + self._served_slowly + self._tls_listener.count

    async def _wait_for_capacity(self) -> None:
        """Wait until there is capacity for another connection, evicting the oldest idle one."""
        while self._count() >= self.limits.connections_max:
            self._evict_idle()
            if self._count() < self.limits.connections_max:
                return
            self._warn_of_full_proxy()
            self._has_room = trio.Event()
            with trio.move_on_after(EXPIRE_INTERVAL_S):
                await self._has_room.wait()

    def _warn_of_full_proxy(self) -> None:
        if trio.current_time() >= self._next_warning_at:
            self._next_warning_at = trio.current_time() + _WARNING_PAUSE_S
            _log.warning(
                "the ingress serves as many clients as it can, so new ones wait",
                clients_max=self.limits.connections_max,
                hint="add nodes, or raise this host's memory, limit of open files or net.netfilter.nf_conntrack_max",
            )

    def _evict_idle(self) -> None:
        self._traffic.counters.evicted += self._fast_path.evict_idle()

    def _start_slow_path(self, connected: Connected, peer: str, received: bytes, handover: FastPathProgress) -> None:
        assert self._nursery is not None, "request before the proxy was started"
        self._served_slowly += 1
        self._nursery.start_soon(self._serve_slow_path, connected, peer, received, handover)

    async def _serve_slow_path(
        self, connected: Connected, peer: str, received: bytes, handover: FastPathProgress
    ) -> None:
        """Serve one request on the slow path; never raises."""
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
        except Exception:  # noqa: BLE001 - a bug in one connection must not close the others
            self._traffic.counters.bugs += 1
            _log.exception("proxy_connection_failed", peer=peer)
        finally:
            self._served_slowly -= 1
            self._has_room.set()
        if rest is not None:
            self._fast_path.adopt(connected, peer, rest)

    def _linger(self, connected: Connected) -> None:
        assert self._nursery is not None, "connection closed before the proxy was started"
        wire = BufferedSocket(connected, ClientGoneError, self.limits.stall_timeout_s)
        self._nursery.start_soon(wire.close_gracefully, self.limits.linger_timeout_s)

    async def _expire_idle(self) -> None:
        pool = self._traffic.pool
        while True:
            if self._is_at_rest():
                self._wakeup = trio.Event()
                await self._wakeup.wait()
            await trio.sleep(EXPIRE_INTERVAL_S)
            pool.expire()
            self._fast_path.expire(trio.current_time())

    def _is_at_rest(self) -> bool:
        """Return whether there are no client or pooled connections that could time out."""
        return not (self._served_slowly or self._fast_path.connections or self._traffic.pool.has_idle)


async def _load_http2() -> None:
    """Import HTTP/2 support in a thread: it takes 50 ms, and most nodes never need it."""
    if _HTTP2 not in sys.modules:
        await trio.to_thread.run_sync(import_module, _HTTP2)
