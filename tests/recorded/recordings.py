"""The items of a recording, and the decoder for each kind."""

from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path
from typing import Any, Final

import msgspec

from consensus.feed.messages import decode_feed
from consensus.raft import decode_message as decode_raft
from consensus.state.commands import decode_command
from consensus.state.snapshot import decode_snapshot
from gossip.facts.frames import decode_frame
from node.api.dashboard.sessions import SessionAnswer, SessionQuestion
from node.api.forwarded_identity import decode_identity
from node.app_data.backups.repository import peer_rpc as backup_rpc
from node.app_data.history.rpc import HistoryReply, Query
from node.app_data.replication.messages import read_inventory, read_offer
from node.app_data.volumes.sent_files import messages as sent_files
from node.cluster.pki.messages import decode_message as decode_trust
from node.cluster.replication.quorum_recovery import read_log_status
from node.cluster.secrets import log_secrets, peer_rpc
from node.ingress.certificates import signer
from node.ingress.certificates.challenge_broadcast import read_proof
from node.ingress.gate.links import LinkRequest
from node.ingress.gate.messages import DaemonMessage, GateMessage
from node.mesh.message_decoder import reader
from node.monitoring.doctor.driver import read_report
from node.network import port_restrictions
from node.proxy.routing.drain_messages import read_drain_request
from node.workloads.inspection import messages as inspection
from node.workloads.own_files import transfer as own_files
from node.workloads.singletons import messages as leases
from orca.model.deploys.requests import ChangeReply
from orca.model.failover.settings import WriteHold
from orca.model.ids import NodeId
from orca.model.monitoring.views import EventsReply
from orca.model.nodes.facts import NodeFacts
from orca.model.nodes.members import NodesReply
from orca.model.replicas.allocation import AllocationStatus
from orca.model.services.views import ServicesReply, StatusReply

PEERS: Final = Path(__file__).parent / "peers"
POOLS: Final = Path(__file__).parent / "pools"
JOURNALS: Final = Path(__file__).parent / "journals"
REDIS: Final = Path(__file__).parent / "redis"
PEER: Final = NodeId("n-1")
"""Who said what is recorded."""
_REPLIES: Final = (StatusReply, ServicesReply, EventsReply, NodesReply, ChangeReply)


class Piece(msgspec.Struct, frozen=True, kw_only=True):
    """Bytes in hex, and as values of JSON what they meant to the release that said them (None: see its test)."""

    kind: str
    name: str
    data: str
    means: Any = None

    @property
    def content(self) -> bytes:
        return bytes.fromhex(self.data)


def _json_reader(kind: type[msgspec.Struct]) -> Callable[[bytes], Any]:
    return lambda content: msgspec.json.decode(content, type=kind)


def _said(read: Callable[[bytes, NodeId], Any], content: bytes) -> Any:
    return read(content, PEER)


READERS: Final[Mapping[str, Callable[[bytes], Any]]] = {
    "raft": decode_raft,
    "feed": decode_feed,
    "trust": decode_trust,
    "facts": decode_frame,
    "node_fact": lambda content: msgspec.msgpack.decode(content, type=NodeFacts),
    "status_fact": lambda content: msgspec.msgpack.decode(content, type=AllocationStatus),
    "command": decode_command,
    "state": decode_snapshot,
    "passport": decode_identity,
    **{
        kind: partial(_said, read)
        for kind, read in {
            "secrets_asked": peer_rpc.read_request,
            "secrets_given": peer_rpc.read_response,
            "log_secrets_request": log_secrets.read_request,
            "log_secrets_response": log_secrets.read_response,
            "leaves_asked": signer.read_request,
            "leaves_given": signer.read_response,
            "leases_asked": leases.read_request,
            "leases_given": leases.read_response,
            "doctor": read_report,
            "standing": read_log_status,
            "farewell": read_drain_request,
            "proof": read_proof,
            "snapshot_offer": read_offer,
            "snapshot_inventory": read_inventory,
            "confirmation": reader(msgspec.msgpack.Decoder(WriteHold), "confirmation"),
            "history_query": reader(msgspec.msgpack.Decoder(Query), "history query"),
            "history_response": reader(msgspec.msgpack.Decoder(HistoryReply), "history reply"),
            "backup_request": backup_rpc.read_request,
            "backup_result": backup_rpc.read_result,
            "to_gate": reader(msgspec.msgpack.Decoder(DaemonMessage), "message to a gate"),
            "from_gate": reader(msgspec.msgpack.Decoder(GateMessage), "message from a gate"),
            "gate_link": reader(msgspec.msgpack.Decoder(LinkRequest), "request of a gate"),
            "inspection_request": reader(msgspec.msgpack.Decoder(inspection.Request), "inspection"),
            "inspection_result": reader(msgspec.msgpack.Decoder(inspection.Inspection), "inspection result"),
            "files_review_request": sent_files._read_request,
            "files_review_response": sent_files._read_response,
            "own_files_request": own_files._read_request,
            "own_files_offer": own_files._read_offer,
            "firewall_request": reader(msgspec.msgpack.Decoder(port_restrictions._Request), "firewall request"),
            "firewall_response": reader(msgspec.msgpack.Decoder(port_restrictions._Response), "firewall rules"),
            "session_question": reader(msgspec.msgpack.Decoder(SessionQuestion), "session lookup"),
            "session_answer": reader(msgspec.msgpack.Decoder(SessionAnswer), "session"),
        }.items()
    },
    **{kind.__name__: _json_reader(kind) for kind in _REPLIES},
}


def meaning(read: Any) -> Any:
    """What was read, as values of JSON."""
    return msgspec.json.decode(msgspec.json.encode(read))


def covers(now: Any, then: Any) -> bool:
    """Whether `now` says all that was said then; it may say more."""
    if isinstance(now, dict) and isinstance(then, dict):
        return all(key in now and covers(now[key], value) for key, value in then.items())
    if isinstance(now, list) and isinstance(then, list):
        return len(now) >= len(then) and all(map(covers, now, then, strict=False))
    return bool(now == then)


def load(release: Path) -> dict[tuple[str, str], Piece]:
    """The pieces of one recording."""
    pieces = msgspec.json.decode(release.read_bytes(), type=list[Piece])
    return {(piece.kind, piece.name): piece for piece in pieces}


def save(release: Path, pieces: list[Piece]) -> None:
    """Write a recording, a piece a line."""
    lines = ",\n".join(msgspec.json.encode(piece).decode() for piece in pieces)
    release.write_text(f"[\n{lines}\n]\n")
