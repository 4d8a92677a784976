"""Accept a gate's connections, and keep track of them."""

import socket
from collections.abc import Awaitable, Callable
from contextlib import ExitStack
from functools import partial
from typing import Final
from weakref import WeakValueDictionary

import structlog
import trio
from msgspec.structs import replace

from node.app_data.replication.permits.local_confirmations import LocalConfirmations
from node.core.ingress.client_address import plain_address
from node.core.tasks.wakeup import Wakeup
from node.ingress.gate.connection import Connection, Shared
from node.ingress.gate.daemon_requests import DaemonRequests
from node.ingress.gate.dialing import Dialer, Path
from node.ingress.gate.flow import Plumbing, reset_on_close
from node.ingress.gate.held_packets import HeldPackets
from node.ingress.gate.links import ACCEPTED, read_request
from node.ingress.gate.messages import FOR_GATES, FOR_HOST, FOR_PACKETS, Destination, Entrance, Load, Table
from node.ingress.gate.occupancy import Occupancy
from node.ingress.gate.receive_buffers import ReceiveBuffers
from node.proxy.holding.confirmation_queue import ConfirmationQueue, Confirmers
from node.proxy.transport.epoll_reactor import Reactor
from node.proxy.transport.next_batch import NextBatch
from orca.model.failover.settings import WriteHold

_log = structlog.get_logger("orca.gate")
ACCEPTS_MAX: Final = 32
"""So many connections are accepted before the other tasks get a turn."""
ACCEPT_PAUSE_S: Final = 0.1
SUCCESSOR_S: Final = 10.0
"""A gate that becomes crowded leaves new clients in the backlog for this long, while its successor starts."""
REQUEST_S: Final = 10.0
STRANGERS_MAX: Final = 256
"""Beyond so many links that have yet to show their key, the oldest is dropped."""


class GateServer:
    """Serves up to `capacity` connections in `nursery`. `changed` is notified when `occupancy` has changed."""

    def __init__(self, daemon: DaemonRequests, local: LocalConfirmations, capacity: int, nursery: trio.Nursery) -> None:
        self.table = Table()
        self.listeners: dict[Entrance, socket.socket] = {}
        self.occupancy = Occupancy(capacity)
        self.changed = Wakeup()
        self._nursery = nursery
        self._dialer = Dialer(lambda: self.table, daemon, self.occupancy)
        self._reactor = Reactor(lambda: None)
        self._shared = Shared(Plumbing(self._reactor), ReceiveBuffers(), nursery, self._on_closed)
        self._confirmers = Confirmers(local.confirms, daemon.confirm, NextBatch(self._reactor).call)
        self._connections: dict[Connection, Path] = {}
        self._queues: WeakValueDictionary[WriteHold, ConfirmationQueue] = WeakValueDictionary()
        self._stops: dict[Entrance, Callable[[], None]] = {}
        self._strangers: dict[trio.CancelScope, None] = {}

        nursery.start_soon(self._reactor.run)
        nursery.start_soon(self._shared.buffers.run)
        nursery.start_soon(self._dialer.addresses.keep_rules, lambda: self.occupancy.total > 0)

    def take_load(self) -> Load:
        """Return the next report for the daemon."""
        return replace(self.occupancy.take_load(), problem=self._dialer.addresses.failure)

    def set_table(self, table: Table) -> None:
        """Use `table` for new connections, and reset those that it makes unsafe or hopeless."""
        if table == self.table:
            return  # The daemon repeats its table as a probe, which must not cost a look at every connection.
        self.table = table
        for connection, path in list(self._connections.items()):
            if path.is_outdated(self.table):
                connection.reset()

    def listen(self, entrance: Entrance, listener: socket.socket) -> None:
        """Accept on `listener`, or release the packets of a queue."""
        self.unlisten(entrance)
        self.listeners[entrance] = listener
        if entrance.kind != FOR_PACKETS:
            scope = trio.CancelScope()
            self._stops[entrance] = scope.cancel
            self._nursery.start_soon(self._keep_accepting, entrance, listener, scope)
        elif entrance.holds:
            standbys = [self._queue_for(hold) for hold in entrance.holds]
            self._stops[entrance] = HeldPackets(listener, entrance.port, standbys, self._reactor).close
        else:
            self._stops[entrance] = listener.close  # the tables last for as long as it is open

    def unlisten(self, entrance: Entrance) -> None:
        """Close a listener. Its connections go on."""
        if self.listeners.pop(entrance, None) is not None:
            self._stops.pop(entrance)()

    def adopt(self, client: socket.socket, destination: Destination, address: str, received: bytes = b"") -> None:
        """Connect a client to a replica, which first gets the bytes that were `received` from it already."""
        reach = partial(self._dialer.reach_any, destination, address)
        if self._admit(client, destination):
            self._nursery.start_soon(self._connect, client, destination, reach, received, b"")

    def join(self, client: socket.socket, replica: socket.socket, path: Path) -> None:
        """Relay between two sockets that are connected already."""

        async def reach() -> tuple[socket.socket, Path]:
            return replica, path

        if self._admit(client, path.destination):
            self._nursery.start_soon(self._connect, client, path.destination, reach, b"", b"")
        else:
            replica.close()

    # Accepting.

    async def _keep_accepting(self, entrance: Entrance, listener: socket.socket, scope: trio.CancelScope) -> None:
        has_waited = False
        with listener, scope:
            while True:
                await trio.lowlevel.wait_readable(listener)
                if self.occupancy.is_crowded and not has_waited:
                    has_waited = True
                    await trio.sleep(SUCCESSOR_S)

                try:
                    for _ in range(ACCEPTS_MAX):
                        client, (address, *_) = listener.accept()
                        self._on_accepted(entrance, client, plain_address(address))
                        if self.occupancy.is_crowded:
                            break
                except BlockingIOError, ConnectionAbortedError:
                    continue
                except OSError as error:
                    _log.warning("cannot accept a connection", port=entrance.port, reason=str(error))
                    await trio.sleep(ACCEPT_PAUSE_S)

    def _on_accepted(self, entrance: Entrance, client: socket.socket, address: str) -> None:
        client.setblocking(False)
        reset_on_close(client)
        if entrance.kind == FOR_GATES:
            self._nursery.start_soon(self._serve_link, client)
            return

        if entrance.kind == FOR_HOST:
            destination = self.table.loopback_ports.get(entrance.host, {}).get(entrance.port)
        else:
            destination = self.table.destination_of(entrance.port, address)

        if destination is None:
            client.close()
        else:
            self.adopt(client, destination, address)

    async def _serve_link(self, link: socket.socket) -> None:
        if len(self._strangers) >= STRANGERS_MAX:
            oldest = next(iter(self._strangers))
            del self._strangers[oldest]
            oldest.cancel()

        try:
            with trio.fail_after(REQUEST_S) as scope:
                self._strangers[scope] = None
                request = await read_request(link, self.table.key)
        except OSError, trio.TooSlowError:
            link.close()
            return
        finally:
            self._strangers.pop(scope, None)

        if self._admit(link, request.destination):
            await self._connect(link, request.destination, partial(self._dialer.reach_local, request), b"", ACCEPTED)

    # Connections.

    def _admit(self, client: socket.socket, destination: Destination) -> bool:
        reset_on_close(client)
        if not self.occupancy.admit(destination.service):
            client.close()
            return False
        self.changed.notify()
        return True

    async def _connect(
        self,
        client: socket.socket,
        destination: Destination,
        reach: Callable[[], Awaitable[tuple[socket.socket, Path]]],
        for_replica: bytes,
        for_client: bytes,
    ) -> None:
        """Establish an admitted connection, or reset its client. Each side first gets the bytes that are for it."""
        try:
            with ExitStack() as on_failure:
                on_failure.callback(self.changed.notify)
                on_failure.callback(self.occupancy.release, destination.service)
                on_failure.enter_context(client)
                replica, path = await reach()
                reset_on_close(on_failure.enter_context(replica))

                await _send_all(replica, for_replica)
                await _send_all(client, for_client)
                if not path.is_outdated(self.table):
                    self._start(client, replica, path)
                    on_failure.pop_all()
        except OSError:
            pass  # The reset tells the client.
        except Exception:  # noqa: BLE001 - a bug in one connection must not close the others
            _log.exception("cannot establish a connection", service=destination.service)

    def _start(self, client: socket.socket, replica: socket.socket, path: Path) -> None:
        queue = None if path.hold is None else self._queue_for(path.hold)
        self._connections[Connection(client, replica, self._shared, queue)] = path
        self.occupancy.on_connected(path.destination.allocation)
        self.changed.notify()

    def _queue_for(self, hold: WriteHold) -> ConfirmationQueue:
        queue = ConfirmationQueue(hold, self._confirmers, self._reactor, self._nursery)
        return self._queues.setdefault(hold, queue)

    def _on_closed(self, connection: Connection) -> None:
        destination = self._connections.pop(connection).destination
        self.occupancy.release(destination.service, destination.allocation)
        self.changed.notify()


async def _send_all(connected: socket.socket, payload: bytes) -> None:
    while payload:
        try:
            payload = payload[connected.send(payload) :]
        except BlockingIOError:
            await trio.lowlevel.wait_writable(connected)
