"""Find out whether peers can connect to this node's mesh port.

A node behind a firewall or NAT works over the connections that it opens itself, and so looks healthy. But peers cannot
reach it when they need to: after a restart, in an election, or to send its replicas a request. It therefore asks peers
to dial it, and takes no vote and no new replicas while all of them fail.
"""

import os
from collections.abc import Callable, Sequence
from typing import Final

import trio

from node.core.network.listen_addresses import join_host_port
from node.mesh.driver import Mesh, MeshAddress
from node.mesh.length_prefixed_stream import FrameStream
from node.mesh.rpc import ask_all, exchange
from node.mesh.stream_purpose import Purpose
from orca.errors import NodeUnreachableError
from orca.model.ids import NodeId

DIAL_S: Final = 2.5
"""Long enough to resend a lost SYN."""
CHECK_S: Final = 4.0
INTERVAL_S: Final = 30.0
RETRY_S: Final = 3.0
PEERS_MAX: Final = 3
_CONNECTED: Final = b"connected"
_REASON_CHARACTERS_MAX: Final = 200


class DialBack:
    """Both sides of the check. `peers` returns the live nodes; `report` receives the problem, or "" for none."""

    def __init__(
        self,
        mesh: Mesh,
        address_of: Callable[[NodeId], MeshAddress | None],
        peers: Callable[[], Sequence[NodeId]],
        report: Callable[[str], None],
    ) -> None:
        self._mesh = mesh
        self._address_of = address_of
        self._peers = peers
        self._report = report
        self._problem: str | None = None

    async def serve(self, peer: NodeId, frames: FrameStream) -> None:
        """Dial `peer` at the address that it advertises, and tell it the result."""
        address = self._address_of(peer)
        if address is None:
            raise NodeUnreachableError(f"the address of {peer} is not known yet")
        problem = await dial(address, DIAL_S)
        if address != self._address_of(peer):  # its request has overtaken the gossip about its new address
            raise NodeUnreachableError(f"the address of {peer} has just changed")
        shown = join_host_port(address.host, address.port)
        await frames.send((f"{shown} ({problem})".encode() if problem else _CONNECTED,))

    async def check_at_start(self) -> None:
        """Check before the node publishes its facts. Without those, it is chosen for nothing."""
        self._conclude(await self._ask_peers())

    async def run(self) -> None:
        """Check until cancelled. One failure does not overturn a success: it may have been a brief outage."""
        while True:
            await trio.sleep(INTERVAL_S if self._problem == "" else RETRY_S)
            problem = await self._ask_peers()
            if problem and not self._problem:
                await trio.sleep(RETRY_S)
                problem = await self._ask_peers()
            self._conclude(problem)

    def _conclude(self, problem: str | None) -> None:
        if problem is not None and problem != self._problem:
            self._problem = problem
            self._report(problem)

    async def _ask_peers(self) -> str | None:
        """Return "" if any peer connects, the problem if all that respond fail, and None if none responds."""
        connected = {status.node for status in self._mesh.peers() if status.round_trip_s is not None}
        peers = sorted(self._peers(), key=lambda peer: peer not in connected)[:PEERS_MAX]
        responses = await ask_all(  # a release without this check does not respond
            peers,
            lambda peer: exchange(self._mesh, peer, Purpose.DIAL_BACK, None, CHECK_S),
            CHECK_S,
            until=lambda response: response == _CONNECTED,
        )
        results = responses.values()
        if _CONNECTED in results:
            return ""
        reasons = [result.decode(errors="replace")[:_REASON_CHARACTERS_MAX] for result in results if result]
        return f"peers cannot connect to its mesh port at {min(reasons)}" if reasons else None


async def dial(address: MeshAddress, timeout_s: float) -> str:
    """Try a TCP connection to `address`. Return the error, or an empty string on success."""
    with trio.move_on_after(timeout_s):
        try:
            stream = await trio.open_tcp_stream(address.host, address.port)
        except OSError as error:
            causes = error.__cause__  # one for each address of the host; absent if its name did not resolve
            cause = causes.exceptions[0] if isinstance(causes, BaseExceptionGroup) else None
            return os.strerror(cause.errno) if isinstance(cause, OSError) and cause.errno else str(error)
        stream.socket.close()
        return ""
    return f"no response within {timeout_s:g}s"
