"""A gate's open requests to its daemon. They outlast that daemon, and go to the next one."""

import itertools
import math
import socket
from typing import NamedTuple

import trio

from node.ingress.gate.messages import Confirm, DaemonMessage, Destination, Dial, GateMessage, Reply
from node.proxy.holding.confirmation_queue import OnOutcome
from node.proxy.transport.ipc_channel import Channel
from orca.model.failover.settings import WriteHold
from orca.model.ids import NodeId


class _OpenConfirmation(NamedTuple):
    hold: WriteHold
    on_outcome: OnOutcome
    asked_at: float


class DaemonRequests:
    """`channel` leads to the present daemon, if there is one."""

    def __init__(self) -> None:
        self.channel: Channel[DaemonMessage] | None = None
        self._alone_since = -math.inf
        self._numbers = itertools.count()
        self._confirmations: dict[int, _OpenConfirmation] = {}
        self._dials: dict[int, trio.MemorySendChannel[socket.socket | None]] = {}

    @property
    def open_dials(self) -> int:
        """How many connections the daemon has been asked for, and has yet to open."""
        return len(self._dials)

    def attach(self, channel: Channel[DaemonMessage]) -> None:
        """Ask a new daemon for the open confirmations. A later confirmation covers all that an earlier one would."""
        self.channel = channel
        for number, confirmation in self._confirmations.items():
            channel.send(Confirm(number, confirmation.hold))

    def detach(self) -> None:
        """Go on without a daemon."""
        self.channel = None
        self._alone_since = trio.current_time()
        while self._dials:
            _, reply = self._dials.popitem()
            reply.send_nowait(None)

    def send(self, message: GateMessage) -> None:
        """Send `message` if there is a daemon."""
        if self.channel is not None:
            self.channel.send(message)

    def confirm(self, hold: WriteHold, on_outcome: OnOutcome) -> None:
        """Ask for a confirmation. A daemon decides when to give up; see `expire` for the time without one."""
        number = next(self._numbers)
        self._confirmations[number] = _OpenConfirmation(hold, on_outcome, trio.current_time())
        self.send(Confirm(number, hold))

    def renew_permit(self, hold: WriteHold) -> None:
        """Ask for a confirmation that nothing waits for. That renews the lease, and brings the latest permit."""
        self.send(Confirm(next(self._numbers), hold))

    def expire(self) -> None:
        """Fail the confirmations that have had no daemon for their hold's timeout."""
        if self.channel is not None:
            return
        now = trio.current_time()
        for number, confirmation in list(self._confirmations.items()):
            if now - max(confirmation.asked_at, self._alone_since) > confirmation.hold.timeout_s:
                del self._confirmations[number]
                confirmation.on_outcome(False)

    async def dial(self, node: NodeId, destination: Destination, client: str) -> socket.socket:
        """Return a connection through the daemons. Raises OSError."""
        if self.channel is None:
            raise ConnectionRefusedError("the daemon is down")
        number = next(self._numbers)
        self._dials[number], reply = trio.open_memory_channel[socket.socket | None](1)
        self.send(Dial(number=number, node=node, destination=destination, client=client))
        try:
            connected = await reply.receive()
        finally:
            self._dials.pop(number, None)

        if connected is None:
            raise ConnectionRefusedError(f"the daemons have not reached the replica on {node}")
        return connected

    def on_reply(self, reply: Reply, connected: socket.socket | None) -> None:
        """Pass a reply, with its socket, to its request. Close the socket if that was cancelled."""
        if confirmation := self._confirmations.pop(reply.number, None):
            confirmation.on_outcome(reply.is_done)
        elif waiting := self._dials.pop(reply.number, None):
            waiting.send_nowait(connected)
        elif connected is not None:
            connected.close()
