"""The gate's process: `python -m node.ingress.gate PATH DESCRIPTOR BUILD CONNECTIONS_MAX`.

`DESCRIPTOR` listens for daemons at `PATH`. The gate exits when that file is deleted, as it is with the data directory.
A daemon of an earlier release may start this module after an upgrade, so its path and arguments must stay as they are.
"""

import os
import resource
import socket
import sys
from typing import Final, assert_never

import trio

from node.app_data.replication.permits.exact_check import ExactCheck
from node.app_data.replication.permits.local_confirmations import LocalConfirmations
from node.ingress.gate.daemon_requests import DaemonRequests
from node.ingress.gate.dialing import Path
from node.ingress.gate.messages import (
    Adopt,
    Applied,
    DaemonMessage,
    Finish,
    Grant,
    Hello,
    Join,
    Listen,
    Reply,
    Table,
    Unlisten,
)
from node.ingress.gate.server import GateServer
from node.proxy.transport.ipc_channel import Channel

CHECK_S: Final = 1.0
REPORT_S: Final = 0.1
"""The least time between two reports of the load."""
DESCRIPTORS_EACH: Final = 2.2
"""Two for a connection, and a reserve for listeners, pipes and the links that have yet to show their key."""


class GateProcess:
    """Does what its present daemon says."""

    def __init__(self, build: str, capacity: int, nursery: trio.Nursery) -> None:
        self._build = build
        self._daemon = DaemonRequests()
        self._local = LocalConfirmations(ExactCheck().has_changed, self._daemon.renew_permit)
        self._server = GateServer(self._daemon, self._local, capacity, nursery)
        self._is_finishing = False

    async def serve_daemons(self, control: socket.socket) -> None:
        """Serve one daemon after another. A new one displaces the last, whose forked child may keep its end open."""
        await trio.lowlevel.wait_readable(control)
        while True:
            connected, _ = control.accept()
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._serve, Channel(connected, DaemonMessage))
                await trio.lowlevel.wait_readable(control)
                nursery.cancel_scope.cancel()

    async def wait_until_unneeded(self, path: str) -> None:
        """Return once the gate has no more work, or no daemon can find it."""
        server = self._server
        while os.access(path, os.F_OK):
            await trio.sleep(CHECK_S)
            self._daemon.expire()
            self._local.drop_expired()
            may_exit = self._is_finishing or self._daemon.channel is None
            if may_exit and not (server.listeners or server.occupancy.total):
                return

    async def _serve(self, channel: Channel[DaemonMessage]) -> None:
        server = self._server
        self._is_finishing = False
        for entrance, listener in server.listeners.items():
            channel.send(Listen(entrance), listener.dup())
        channel.send(server.take_load())
        channel.send(Hello(build=self._build, pid=os.getpid(), table=server.table))
        self._daemon.attach(channel)

        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(channel.write)
                nursery.start_soon(self._report_load)
                while (message := await channel.receive()) is not None:
                    self._obey(message, channel)
                nursery.cancel_scope.cancel()
        finally:
            self._daemon.detach()
            channel.close()

    def _obey(self, message: DaemonMessage, channel: Channel[DaemonMessage]) -> None:
        server = self._server
        match message:
            case Reply():
                self._daemon.on_reply(message, channel.take_socket() if message.has_socket else None)
            case Grant():
                self._local.add(message.permit, channel.take_socket())
            case Table():
                server.set_table(message)
                channel.send(server.take_load())  # so that a drain knows of the last connections
                channel.send(Applied())
            case Listen():
                server.listen(message.entrance, channel.take_socket())
            case Unlisten():
                server.unlisten(message.entrance)
            case Adopt():
                server.adopt(channel.take_socket(), message.destination, message.client, message.received)
            case Join():
                path = Path(message.destination, message.node, message.hold)
                server.join(channel.take_socket(), channel.take_socket(), path)
            case Finish():
                self._is_finishing = True
            case _:
                assert_never(message)

    async def _report_load(self) -> None:
        changed = self._server.changed
        while True:
            heard = changed.count
            self._daemon.send(self._server.take_load())
            await trio.sleep(REPORT_S)
            await changed.wait(heard)


async def run_gate(path: str, descriptor: int, build: str, connections_max: int) -> None:
    """Run the gate until it is no longer needed."""
    _, descriptors_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (descriptors_max, descriptors_max))
    capacity = min(connections_max, int(descriptors_max / DESCRIPTORS_EACH))

    with socket.socket(fileno=descriptor) as control:
        async with trio.open_nursery() as nursery:
            process = GateProcess(build, capacity, nursery)
            nursery.start_soon(process.serve_daemons, control)
            await process.wait_until_unneeded(path)
            nursery.cancel_scope.cancel()


if __name__ == "__main__":
    trio.run(run_gate, sys.argv[1], int(sys.argv[2]), sys.argv[3], int(sys.argv[4]))
