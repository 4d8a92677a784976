"""Let nodes ask each other about the login codes and dashboard sessions that they have issued."""

from typing import Final

import msgspec

from node.api.dashboard.sessions import SessionAnswer, SessionQuestion, Sessions
from node.feature import Feature
from node.mesh.driver import Mesh
from node.mesh.message_decoder import reader
from node.mesh.rpc import Rpc
from node.mesh.stream_purpose import Purpose
from orca.model.ids import NodeId

TIMEOUT_S: Final = 3.0


def session_lookup_feature(mesh: Mesh, sessions: Sessions) -> Feature:
    """Connect `sessions` to those of the other nodes."""

    async def answer(_peer: NodeId, question: SessionQuestion) -> SessionAnswer:
        return sessions.answer(question)

    read_question = reader(msgspec.msgpack.Decoder(SessionQuestion), "session lookup", is_secret=True)
    read_answer = reader(msgspec.msgpack.Decoder(SessionAnswer), "session")
    rpc = Rpc(mesh, Purpose.SESSIONS, answer, read_question, read_answer, timeout_s=TIMEOUT_S)

    sessions.connect(mesh.node, rpc.call)
    return Feature(mesh_handlers={Purpose.SESSIONS: rpc.serve})
