"""Entry point of a proxy worker, which gets its routes, certificates and listeners from the node.

It exits when the channel closes, so it never outlives the node.
"""

import itertools
import math
import os
import random
import signal
import socket
import sys
from pathlib import Path
from typing import Final

import msgspec
import structlog
import trio

from node.app_data.replication.permits.exact_check import ExactCheck
from node.app_data.replication.permits.local_confirmations import LocalConfirmations
from node.app_data.replication.permits.permit import Permit
from node.core.clock.real_clock import SystemClock
from node.core.monitoring.logging import configure_logging
from node.core.monitoring.trace_spans import Tracer
from node.proxy.byte_relay import run_tunnel
from node.proxy.errors import ClientGoneError, TransportError
from node.proxy.routing.route_table import RoutedService, Target, build_route_table
from node.proxy.routing.sni_table import Chain, build_certificate_table
from node.proxy.server import ProxyServer
from node.proxy.setup import make_single_proxy
from node.proxy.transport.buffered_socket import BufferedSocket, Connected, bare_socket, is_secure
from node.proxy.transport.ipc_channel import Channel
from node.proxy.transport.socket_pairs import open_connection_pair
from node.proxy.transport.tls_server_socket import TlsSocket
from node.proxy.workers.accept_balancing import AcceptBalancer
from node.proxy.workers.messages import (
    AddChallenge,
    Begin,
    Certificates,
    Confirm,
    Confirmed,
    ConnectionsFinished,
    Dial,
    Dialed,
    Drain,
    Drained,
    FinishConnections,
    Grant,
    NodeMessage,
    PassedOn,
    PassedSpan,
    Report,
    RoutesApplied,
    Serve,
    Services,
    StopAccepting,
    for_worker,
)
from orca.errors import NotAvailableError
from orca.model.failover.settings import WriteHold
from orca.model.ids import ServiceId

_log = structlog.get_logger("orca.proxy")
REPORT_S: Final = 1.0
QUIET_REPORT_S: Final = 5.0
"""Report interval when idle, which serves as a heartbeat."""
_SECURE_STALL_S: Final = 3600.0
_SECURE_IDLE_S: Final = 86_400.0
"""The longest timeout of a route. The node's process applies the actual one."""
_SHUTDOWN_S: Final = 2.0
"""Time for the node to finish TLS connections tunnelled through this worker; it needs at most a second."""


class WorkerProcess:
    """A worker's state; executes the node's commands."""

    def __init__(self, channel: Channel[NodeMessage], begin: Begin, counts: int, nursery: trio.Nursery) -> None:
        clock, rng = SystemClock(), random.Random()
        self._channel = channel
        self._nursery = nursery
        self._proxy: ProxyServer = make_single_proxy(
            begin.config, Path(begin.directory), clock, rng, processes=begin.workers
        )
        self._proxy.set_not_found_page(begin.not_found_page)
        self._tracer = None if begin.share is None else Tracer(clock, rng, begin.share)
        if self._tracer is not None:
            self._proxy.set_tracer(self._tracer)
        self._proxy.set_remote_dialer(self._dial)
        self._proxy.set_gate(lambda client, sockets: channel.send(client, *sockets))
        self._proxy.confirm_writes = self._confirm_writes
        self._permits = LocalConfirmations(ExactCheck().has_changed, self._renew_permit)
        self._proxy.set_local_confirmer(self._permits.confirms)
        self._proxy.run_as_worker(self._pass_on, AcceptBalancer(counts, begin.place, begin.workers).is_ahead)
        self._services: dict[ServiceId, RoutedService] = {}
        self._table = build_route_table(())
        self._chains: dict[bytes, Chain] = {}
        self._numbers = itertools.count()
        self._dials: dict[int, tuple[trio.Event, list[socket.socket | str]]] = {}
        self._confirmations: dict[int, trio.MemorySendChannel[bool]] = {}
        self._tunnels = 0
        self._tunnel_ended = trio.Event()
        self._is_shutting_down = False

    async def handle(self, order: NodeMessage) -> None:
        """Execute `order`, or start a task for it."""
        match order:
            case Services():
                self._route(order)
            case Certificates():
                self._update_certificates(order)
            case AddChallenge():
                self._proxy.acme_challenges.add(order.proof)
            case Serve():
                found = self._channel.take_sockets(order.plain + order.secure)
                listeners = [trio.SocketListener(trio.socket.from_stdlib_socket(one)) for one in found]
                await self._nursery.start(self._proxy.serve, listeners[: order.plain], listeners[order.plain :])
                self._nursery.start_soon(self._report)
            case Drain():
                self._nursery.start_soon(self._drain, order)
            case Dialed():
                self._connected(order)
            case Confirmed():
                self._on_confirmed(order)
            case Grant():
                self._permits.add(msgspec.msgpack.decode(order.permit, type=Permit), self._channel.take_socket())
            case FinishConnections():
                self._nursery.start_soon(self._finish_connections, order.patience_s)
            case StopAccepting():
                self._nursery.start_soon(self._shut_down, math.inf if order.is_reload else _SHUTDOWN_S)
            case Begin():
                raise AssertionError("Begin was received twice")

    def _route(self, order: Services) -> None:
        for name in order.gone:
            self._services.pop(name, None)
        self._services |= {one.service: for_worker(one) for one in order.changed}
        if order.number:
            self._table = build_route_table(self._services.values(), order.revision, self._table)
            self._proxy.set_table(self._table)
            self._channel.send(RoutesApplied(number=order.number))

    def _update_certificates(self, order: Certificates) -> None:
        self._chains |= {one.pem: one for one in order.chains}
        for pem in order.gone:
            del self._chains[pem]
        if order.is_last:
            self._proxy.set_certificates(build_certificate_table(self._chains.values(), order.anonymous))

    async def _drain(self, order: Drain) -> None:
        cut_off = await self._proxy.drain(order.allocation, order.timeout_s, aborts=order.aborts)
        self._channel.send(Drained(number=order.number, cut_off=cut_off))

    async def _finish_connections(self, patience_s: float) -> None:
        await self._proxy.finish_connections(patience_s)
        self._channel.send(ConnectionsFinished())

    async def _shut_down(self, timeout_s: float) -> None:
        self._is_shutting_down = True
        with trio.move_on_after(timeout_s):
            await self._proxy.stop_accepting(lambda _: None)
            self._channel.send(ConnectionsFinished())
            await self._proxy.wait_finished()
            while self._tunnels:
                await self._tunnel_ended.wait()
        self._nursery.cancel_scope.cancel()

    async def _dial(self, target: Target) -> trio.SocketStream:
        """Ask the node for a connection to a remote replica. Raises OSError."""
        number = next(self._numbers)
        answer = self._dials[number] = (trio.Event(), [])
        self._channel.send(Dial(number=number, target=target))
        try:
            await answer[0].wait()
        finally:
            del self._dials[number]
        (found,) = answer[1]
        if isinstance(found, str):
            raise OSError(found)
        return trio.SocketStream(trio.socket.from_stdlib_socket(found))

    def _connected(self, order: Dialed) -> None:
        found = order.reason or self._channel.take_sockets(1)[0]
        if order.number in self._dials:
            is_there, answer = self._dials[order.number]
            answer.append(found)
            is_there.set()
        elif isinstance(found, socket.socket):
            found.close()  # The request was cancelled.

    async def _confirm_writes(self, hold: WriteHold) -> None:
        """Ask the node for a confirmation; the node decides when to give up. Raises NotAvailableError."""
        number = next(self._numbers)
        self._confirmations[number], reply = trio.open_memory_channel[bool](1)
        self._channel.send(Confirm(number=number, hold=hold))
        try:
            is_stored = await reply.receive()
        finally:
            del self._confirmations[number]
        if not is_stored:
            raise NotAvailableError(f"the writes of {hold.project} were not confirmed")

    def _on_confirmed(self, reply: Confirmed) -> None:
        if (waiting := self._confirmations.get(reply.number)) is not None:  # unless nothing waits for it
            waiting.send_nowait(reply.is_stored)

    def _renew_permit(self, hold: WriteHold) -> None:
        """Ask for a confirmation that nothing waits for. That renews the lease, and brings the latest permit."""
        self._channel.send(Confirm(number=next(self._numbers), hold=hold))

    async def _pass_on(self, connected: Connected, peer: str, received: bytes) -> None:
        """Pass a client to the node's process; TLS connections are tunnelled through this worker."""
        if not isinstance(connected, TlsSocket):
            self._channel.send(PassedOn(peer=peer, received=received, is_secure=is_secure(connected)), connected)
            return
        ours, theirs = map(bare_socket, await open_connection_pair())
        self._channel.send(PassedOn(peer=peer, received=received, is_secure=True), theirs)
        client, inner = (
            BufferedSocket(connected, ClientGoneError, _SECURE_STALL_S),
            BufferedSocket(ours, TransportError, _SECURE_STALL_S),
        )
        is_clean = False
        self._tunnels += 1
        try:
            is_clean = await run_tunnel(client, inner, _SECURE_IDLE_S)
        finally:
            for wire in (client, inner):
                if is_clean or self._is_shutting_down:
                    wire.close()
                else:
                    wire.reset()
            self._tunnels -= 1
            self._tunnel_ended.set()
            self._tunnel_ended = trio.Event()

    async def _report(self) -> None:
        """Send reports until cancelled."""
        last, told_at = None, -QUIET_REPORT_S
        while True:
            self._permits.drop_expired()
            stats = self._proxy.stats()
            if stats != last or trio.current_time() - told_at >= QUIET_REPORT_S:
                last, told_at = stats, trio.current_time()
                self._channel.send(
                    Report(
                        stats=stats,
                        services=dict(self._proxy.services()),
                        queues=dict(self._proxy.queues()),
                        left_out=self._proxy.ejected(),
                        spans=() if self._tracer is None else tuple(map(PassedSpan.of, self._tracer.take())),
                    )
                )
            await trio.sleep(REPORT_S)


async def work(bare: socket.socket, counts: int) -> None:
    """Serve until the node exits or stops this worker; `counts` is the descriptor from `shared_counts`."""
    channel: Channel[NodeMessage] = Channel(bare, NodeMessage)
    begin = await channel.receive()
    if begin is None:
        return
    assert isinstance(begin, Begin), f"expected Begin, got {begin}"
    configure_logging(begin.log_format)
    try:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(channel.write)
            own = WorkerProcess(channel, begin, counts, nursery)
            while (order := await channel.receive()) is not None:
                await own.handle(order)
            nursery.cancel_scope.cancel()
    finally:
        channel.close()


if __name__ == "__main__":
    os.setsid()
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGUSR2):
        signal.signal(number, signal.SIG_IGN)  # systemd signals all; the node drains, then stops us
    trio.run(work, socket.socket(fileno=int(sys.argv[1])), int(sys.argv[2]))
