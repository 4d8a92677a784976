"""Real gate processes on loopback, under a daemon that the test plays."""

import contextlib
import math
import socket

import trio
from msgspec.structs import replace

from node.ingress.gate.messages import FOR_CLIENTS, FOR_GATES, Destination, Entrance, Peer, Replica, Service, Table
from node.ingress.gate.processes import GateProcesses
from orca.errors import NotAvailableError
from orca.model.failover.settings import WriteHold
from tests.support.node.proxy.proxy_world import until

HOLD = WriteHold(project="shop", group="g1", epoch=1, timeout_s=30.0)
KEY = b"k" * 32
CLIENTS = Entrance(kind=FOR_CLIENTS, host="127.0.0.1", port=7000)
GATES = Entrance(kind=FOR_GATES, host="127.0.0.1", port=688)
LOCAL = Replica(allocation="a1", hosts=("127.0.0.1",))


def table_for(port, replica=LOCAL, hold=HOLD, **fields):
    """Return a table whose published port leads to `port` of `replica`."""
    services = {"shop/app": Service(replicas=(replica,), hold=hold)}
    return Table(services=services, ports={7000: Destination(service="shop/app", port=port)}, key=KEY, **fields)


def table_through(port, gate_port, key=KEY):
    peers = {"owner": Peer(host="127.0.0.1", port=gate_port, key=key)}
    return table_for(port, replace(LOCAL, node="owner", hosts=()), peers=peers, nodes=frozenset(peers))


class Daemon:
    """Confirms after `delay_s`, or without one when the test says so."""

    def __init__(self, directory, nursery, delay_s):
        self.directory = directory
        self.delay_s = delay_s
        self.holds = []
        self._nursery = nursery
        self._answers, self._verdicts = trio.open_memory_channel(math.inf)

    async def start(self, table):
        self.processes = GateProcesses(self.directory, self._confirm, self._dial)
        await self._nursery.start(self._run)
        listeners = self.processes.listeners
        for entrance in {CLIENTS, GATES} - listeners.keys():
            listeners[entrance] = socket.create_server(("127.0.0.1", 0), backlog=4096)
        self.port, self.gate_port = (listeners[entrance].getsockname()[1] for entrance in (CLIENTS, GATES))
        await self.apply(table)

    async def apply(self, table):
        self.processes.set_table(table)
        await self.processes.wait_applied()

    async def stop(self):
        self._scope.cancel()
        await until(lambda: not self.processes.listeners)

    def gate_count(self):
        return len(list(self.directory.glob("*.sock")))

    def answer(self, is_stored):
        self._answers.send_nowait(is_stored)

    async def asked(self, count):
        """Wait for that many calls, and long enough that output which was let out would have arrived."""
        await until(lambda: len(self.holds) == count)
        await trio.sleep(0.05)

    async def _run(self, task_status):
        with trio.CancelScope() as self._scope:
            await self.processes.run(task_status=task_status)

    async def _confirm(self, hold):
        self.holds.append(hold)
        if self.delay_s is not None:
            await trio.sleep(self.delay_s)
        elif not await self._verdicts.receive():
            raise NotAvailableError("no standby has it")

    async def _dial(self, request):
        return socket.create_connection(("127.0.0.1", request.destination.port))


@contextlib.asynccontextmanager
async def running_daemon(directory, table, delay_s=None):
    try:
        async with trio.open_nursery() as nursery:
            daemon = Daemon(directory, nursery, delay_s)
            await daemon.start(table)
            yield daemon
            nursery.cancel_scope.cancel()
    finally:
        for path in directory.glob("*.sock"):
            path.unlink()
        assert (directory / "gate.log").read_text() == ""
