"""UDP passthrough on ingress ports, for services such as DNS and syslog.

A *session* links one client (address and port) to one replica on one ingress port. It starts with the client's first
datagram, has its own upstream socket and expires after `IDLE_S` without traffic. Beyond `SESSIONS_MAX`, the least
recently used session is evicted. Replicas are chosen as for TCP, but datagrams are dropped while none is ready.

When a replica is drained, the client's next datagram starts a session with another one. The old session stays just long
enough for a pending response, so a drain is quick and loses nothing.
"""

import socket
from typing import Final

import structlog
import trio

from node.proxy.routing.route_table import Target
from node.proxy.shared_state import ProxyState
from node.proxy.transport.datagram_relay import BATCH, datagram_pair, datagram_socket, read_some, relay_datagrams
from node.proxy.transport.udp_port import Client, DatagramPort
from orca.errors import OrcaError
from orca.model.ids import AllocationId

_log = structlog.get_logger("orca.proxy")
IDLE_S: Final = 60.0
"""Long enough for clients that send a NAT keepalive every 30 s."""
RESPONSE_WAIT_S: Final = 2.0
SESSIONS_MAX: Final = 1024
type _Key = tuple[int, Client]


class _Session:
    """One client and one replica; cancelling `scope` ends it. `asked` is the local address the client used."""

    def __init__(self, target: Target, wire: socket.socket, asked: bytes) -> None:
        self.target = target
        self.wire = wire
        self.asked = asked
        self.scope = trio.CancelScope()
        self.is_leaving = False
        self.touch()

    def touch(self) -> None:
        """Record traffic and extend the deadline."""
        self.moved_at = trio.current_time()
        self.scope.deadline = self.moved_at + (RESPONSE_WAIT_S if self.is_leaving else IDLE_S)

    def drain(self) -> None:
        """Start draining: wait only for a response that may be in transit."""
        self.is_leaving = True
        self.scope.deadline = self.moved_at + RESPONSE_WAIT_S


class UdpPassthrough:
    """Forwards datagrams for all ports of one proxy, using the table, counters and dialer in `traffic`."""

    def __init__(self, traffic: ProxyState) -> None:
        self._traffic = traffic
        self._sessions: dict[_Key, _Session] = {}
        """Ordered by last use, oldest first."""

    async def serve(self, port: DatagramPort, number: int) -> None:
        """Forward datagrams from `port`, which services know as `number`, until cancelled."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._follow_table, number)
            while True:
                await trio.lowlevel.wait_readable(port.socket)
                for _ in range(BATCH):
                    received = port.receive()
                    if received is None:
                        break
                    payload, client, asked = received
                    if not self._pass_on(nursery, port, (number, client), payload, asked):
                        self._traffic.counters.datagrams_dropped += 1

    def _pass_on(self, nursery: trio.Nursery, port: DatagramPort, key: _Key, payload: bytes, asked: bytes) -> bool:
        """Send `payload` to the client's replica, or another if that refuses; return False if it was dropped."""
        refused: list[AllocationId] = []
        while True:
            session = self._sessions.pop(key, None)
            if session is None or session.is_leaving:
                session = self._begin(nursery, key[0], refused, asked)
                if session is None:
                    return False
                nursery.start_soon(self._relay_responses, session, port, key)
            self._sessions[key] = session
            try:
                session.wire.send(payload)
            except BlockingIOError:
                return False
            except OSError:
                # The error belongs to the previous datagram; this one was not sent.
                self._refused(session)
                refused.append(session.target.allocation)
                del self._sessions[key]
                continue
            session.touch()
            self._traffic.counters.datagrams += 1
            return True

    def _begin(self, nursery: trio.Nursery, number: int, refused: list[AllocationId], asked: bytes) -> _Session | None:
        """Start a session with a ready replica, or return None if there is none."""
        relay = self._traffic.relays.datagrams.get(number)
        target = None if relay is None else self._traffic.pick_for(relay, refused)
        if target is None:
            return None
        if len(self._sessions) >= SESSIONS_MAX:
            self._sessions.pop(next(iter(self._sessions))).scope.cancel()
        try:
            if not target.needs_mesh:
                return _Session(target, datagram_socket(target.host, target.host_port), asked)
            near, far = datagram_pair()
        except OSError as error:
            _log.warning("proxy_datagrams_failed", reason=str(error))
            return None
        nursery.start_soon(self._reach, target, far)
        return _Session(target, near, asked)

    async def _reach(self, target: Target, wire: socket.socket) -> None:
        """Relay datagrams between `wire` and a replica on another node."""
        try:
            with wire:
                stream = None
                with trio.move_on_after(self._traffic.limits.connect_timeout_s):
                    stream = await self._traffic.pool.dial(target)
                if stream is not None:
                    async with stream:
                        await relay_datagrams(wire, stream)
        except (OSError, trio.BrokenResourceError, OrcaError) as error:
            _log.debug("failed to forward datagrams", target=target.allocation, reason=str(error))

    async def _relay_responses(self, session: _Session, port: DatagramPort, key: _Key) -> None:
        """Relay the replica's responses to the client until the session ends."""
        try:
            with session.wire, self._traffic.serving(session.target.allocation), session.scope:
                while True:
                    await trio.lowlevel.wait_readable(session.wire)
                    for payload in read_some(session.wire):
                        session.touch()
                        if not port.send(payload, key[1], session.asked):
                            self._traffic.counters.datagrams_dropped += 1
        except OSError:
            self._refused(session)
        if self._sessions.get(key) is session:
            del self._sessions[key]

    def _refused(self, session: _Session) -> None:
        """End a session whose replica is no longer listening."""
        session.scope.cancel()
        self._traffic.record_upstream_error(session.target.allocation, has_refused=True)

    async def _follow_table(self, number: int) -> None:
        """Drain sessions whose replica has left the route table."""
        while True:
            await self._traffic.wait_table(None)
            relay = self._traffic.relays.datagrams.get(number)
            for key, session in self._sessions.items():
                if key[0] == number and (relay is None or session.target not in relay.targets):
                    session.drain()
