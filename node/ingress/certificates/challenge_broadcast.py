"""Publish an ACME challenge response on all live nodes, since the domain may resolve to any of them."""

from collections.abc import Callable, Iterable
from typing import Final

import msgspec
import structlog
import trio

from node.core.ingress.acme_challenge import ChallengeResponse
from node.mesh.driver import Mesh
from node.mesh.length_prefixed_stream import FrameStream
from node.mesh.message_decoder import reader
from node.mesh.rpc import exchange
from node.mesh.stream_purpose import Purpose
from node.proxy.acme_challenges import AcmeChallenges
from orca.errors import OrcaError
from orca.model.ids import NodeId

_log = structlog.get_logger("orca.proxy")
RESPONSE_TIMEOUT_S: Final = 3.0
"""An unresponsive node is skipped: a dead node must not block issuance."""
ACK: Final = b"\x01"
read_proof: Final = reader(msgspec.msgpack.Decoder(ChallengeResponse), "ACME challenge response")


class ChallengeBroadcast:
    """Broadcast server and client. `others` returns the other live nodes; `board` holds the local responses."""

    def __init__(self, mesh: Mesh, board: AcmeChallenges, *, others: Callable[[], Iterable[NodeId]]) -> None:
        self._mesh = mesh
        self._board = board
        self._others = others

    async def publish(self, proof: ChallengeResponse) -> None:
        """Publish `proof` and return once every live node has confirmed or timed out."""
        self._board.add(proof)
        payload = msgspec.msgpack.encode(proof)
        async with trio.open_nursery() as nursery:
            for node in self._others():
                nursery.start_soon(self._send, node, payload)

    async def _send(self, node: NodeId, payload: bytes) -> None:
        try:
            await exchange(self._mesh, node, Purpose.PROOFS, payload, RESPONSE_TIMEOUT_S)
        except OrcaError as error:
            _log.warning("failed to publish ACME challenge response on peer", peer=node, reason=error.message)

    async def serve(self, peer: NodeId, frames: FrameStream) -> None:
        """Publish a challenge response for `peer`, which the mesh has authenticated."""
        self._board.add(read_proof(await frames.receive(), peer))
        await frames.send((ACK,))
