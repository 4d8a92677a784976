"""Compatibility with adjacent releases.

Recorded messages still decode. Of the releases before 0.7.0, only those are kept that outlast a daemon: what is also
stored (state, commands, statuses, events, firewall rules), and what a gate says, which runs on through upgrades.

Additions of a newer release are ignored or stop this one, by the rules in `orca.version`.
"""

from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any, get_args

import msgspec
import pytest
import trio
from trio.testing import memory_stream_pair

from consensus.raft import decode_message as decode_raft
from consensus.state.apply import apply
from consensus.state.cluster import ClusterState
from consensus.state.commands import CreateJoinToken, decode_command
from consensus.state.commands.base import SCHEMA
from consensus.state.snapshot import decode_snapshot, encode_snapshot
from gossip.swim_and_serf_messages import Address
from node.cluster.membership.tags import mesh_of, node_of
from node.cluster.pki.join_protocol import JoinParameters, request_join
from node.cluster.pki.local_key_store import NodeKeys
from node.cluster.pki.messages import JoinResponse, decode_message
from node.core.network.framing import PROTOCOL_VERSION, FrameReader, encode_frame
from node.ingress.gate.messages import DaemonMessage, GateMessage
from node.mesh.session import Accepted, Ended, Established, Limits, Priority, Received, Writable
from node.mesh.session.control_messages import Hello
from orca.errors import PeerProtocolError
from orca.model.access.join_token import parse_join_token
from orca.model.ids import LogIndex, NodeId, RequestId
from orca.model.nodes.facts import NodeAddresses
from orca.model.units import Instant, WallMs
from orca.version import VERSION
from tests.recorded.recordings import PEERS, READERS, Piece, covers, load, meaning
from tests.support.node.cluster.pki.cluster import Member, SetClock
from tests.unit.node.mesh.session.pair import End as Side
from tests.unit.node.mesh.session.pair import Pair

RELEASES = {path.stem: load(path) for path in sorted(PEERS.glob("*.json"))}
PEER_RELEASES = [release for release in RELEASES if ("mesh", "dialler") in RELEASES[release]]
"""Those whose nodes may meet this one. The other recordings have only what outlasts a daemon."""


def pieces_of(*kinds: str) -> list[Any]:
    """All pieces of these kinds, as parameters of a test."""
    return [
        pytest.param(piece, id=f"{release} {kind} {name}")
        for release, pieces in RELEASES.items()
        for (kind, name), piece in pieces.items()
        if kind in kinds
    ]


STRICT = {"command", "state", "facts", "status_fact"}
"""Kinds that are read by a rule of their own."""
MESSAGES = [kind for kind in READERS if kind not in STRICT and not kind.endswith("Reply")]
MAPS = {"failed_gpus", "labels", "tags", "unheld_networks", "unready"}
"""In responses, the keys of these are data and not fields."""


@pytest.fixture(params=PEER_RELEASES)
def peer(request: pytest.FixtureRequest) -> dict[tuple[str, str], Piece]:
    return RELEASES[request.param]


def test_there_is_a_recording_of_the_present_release() -> None:
    assert VERSION in RELEASES, "record it with `python -m tests.recorded`"


# Pieces


def without_redirects(value: Any) -> Any:
    """What an older gate's message means to one that takes no redirected calls, because the kernel holds those."""
    if not isinstance(value, dict):
        return value
    dropped = {"is_call", "addresses"} if value.get("type") == "Table" else {"is_call"}
    return {key: without_redirects(one) for key, one in value.items() if key not in dropped}


@pytest.mark.parametrize("piece", pieces_of(*READERS))
def test_messages_of_an_older_release_decode_the_same(piece: Piece) -> None:
    means = without_redirects(piece.means) if piece.kind in {"to_gate", "from_gate", "gate_link"} else piece.means
    if piece.kind == "snapshot_inventory":  # 0.7.0 sends this field, but does not read it
        means = {key: value for key, value in means.items() if key != "reads_extensions"}
    assert covers(meaning(READERS[piece.kind](piece.content)), means), "re-record only what was never released"


def with_more(value: Any) -> Any:
    """What a newer release might say: fields that nobody knows yet, in every object."""
    if isinstance(value, dict):
        known = {key: one if key in MAPS else with_more(one) for key, one in value.items()}
        return {**known, "of_a_newer_release": 1}
    return [with_more(one) for one in value] if isinstance(value, list) else value


@pytest.mark.parametrize("piece", pieces_of(*MESSAGES))
def test_fields_of_a_newer_release_are_left_out_of_messages(piece: Piece) -> None:
    raw = msgspec.msgpack.decode(piece.content)
    added = {"of_a_newer_release": {"deep": [1]}}
    # A backup request is a pair of a log index and the message.
    newer = [raw[0], raw[1] | added] if piece.kind == "backup_request" else raw | added
    assert meaning(READERS[piece.kind](msgspec.msgpack.encode(newer))) == meaning(READERS[piece.kind](piece.content))


@pytest.mark.parametrize("piece", pieces_of(*(kind for kind in READERS if kind.endswith("Reply"))))
def test_fields_of_a_newer_release_are_ignored_in_responses_at_any_depth(piece: Piece) -> None:
    newer = msgspec.json.encode(with_more(msgspec.json.decode(piece.content)))
    assert meaning(READERS[piece.kind](newer)) == meaning(READERS[piece.kind](piece.content))


@pytest.mark.parametrize("piece", pieces_of("command"))
def test_command_with_a_field_of_a_newer_release_stops_this_one(piece: Piece) -> None:
    newer = {**msgspec.msgpack.decode(piece.content), "of_a_newer_release": 1}
    with pytest.raises(PeerProtocolError, match=r"does not know.*of_a_newer_release.*update this node"):
        decode_command(msgspec.msgpack.encode(newer))
    renamed = {**msgspec.msgpack.decode(piece.content), "type": "of_a_newer_release"}
    with pytest.raises(PeerProtocolError, match=r"of_a_newer_release.*update this node"):
        decode_command(msgspec.msgpack.encode(renamed))


def test_kind_of_message_that_this_release_does_not_know_is_named() -> None:
    with pytest.raises(PeerProtocolError, match="FromTheFuture"):
        decode_raft(msgspec.msgpack.encode({"type": "FromTheFuture", "term": 1, "epoch": 0}))


@pytest.mark.parametrize("release", RELEASES)
def test_state_and_commands_of_an_older_release_still_apply(release: str) -> None:
    peer = RELEASES[release]
    state = decode_snapshot(peer["state", "snapshot"].content)
    assert decode_snapshot(encode_snapshot(state)) == state
    assert state.nodes[NodeId("n-1")].labels == {"disk": "ssd"}
    assert state.revoked[NodeId("n-2")].reason == "gone"
    begun = ClusterState()
    for number, ((kind, _), piece) in enumerate(peer.items(), 1):
        if kind == "command":
            apply(begun, LogIndex(number), decode_command(piece.content))
    assert begun.nodes[NodeId("n-1")].addresses.mesh == "10.0.0.1:6881"


def test_tags_of_an_older_release_lead_to_its_mesh(peer: dict[tuple[str, str], Piece]) -> None:
    member = Told({**peer["tags", "own"].means, "of_a_newer_release": "1"})
    assert node_of(member) == "n-1"
    assert mesh_of(member) == ("10.0.0.1", 6881)


class Told:
    """A member, as gossip has it."""

    node = "n-1"
    address = Address("10.0.0.1", 7946)

    def __init__(self, tags: dict[str, str]) -> None:
        self.tags = tags


@pytest.mark.parametrize("release", [release for release in RELEASES if ("node_fact", "witness") in RELEASES[release]])
def test_witness_of_an_older_release_takes_no_work_and_is_not_taken_for_broken(release: str) -> None:
    facts = READERS["node_fact"](RELEASES[release]["node_fact", "witness"].content)
    assert facts.is_witness
    assert not facts.accepts_work
    assert not facts.refuses_unexpectedly


# The gate


@pytest.mark.parametrize(("kind", "messages"), [("to_gate", DaemonMessage), ("from_gate", GateMessage)])
def test_every_message_of_the_gate_is_recorded(kind: str, messages: Any) -> None:
    recorded = {piece.name for piece in RELEASES[VERSION].values() if piece.kind == kind}
    assert recorded == {message.__name__ for message in get_args(messages.__value__)}, "add it to `gate_messages.py`"


@pytest.mark.parametrize("release", [release for release in RELEASES if ("from_gate", "Hello") in RELEASES[release]])
def test_table_of_an_older_gate_still_holds_output_and_bans_clients(release: str) -> None:
    table = READERS["from_gate"](RELEASES[release]["from_gate", "Hello"].content).table
    destination = table.destination_of(6379, "203.0.113.7")
    assert destination.is_held
    assert table.services[destination.service].hold.epoch == 5
    assert table.destination_of(6379, "198.51.100.9") is None


# The mesh


def hear(side: Side, said: bytes) -> None:
    """What a recorded peer said, in pieces as a network cuts it, to one that opens a stream as soon as it may."""
    for start in range(0, len(said), 7):
        side.do(Received(data=said[start : start + 7]))
        if side.session.is_established and not side.streams:
            assert side.open(Priority.BULK, b"asked") is not None
        if side.session.has_output:
            side.do(Writable(bytes_max=1 << 16))


@pytest.mark.parametrize("role", ["dialler", "listener"])
def test_session_with_an_older_peer_completes(peer: dict[tuple[str, str], Piece], role: str) -> None:
    side = Side(is_dialler=role == "listener", limits=Limits(), now=Instant(0.0))
    hear(side, peer["mesh", role].content)
    (established,) = (one for one in side.effects if isinstance(one, Established))
    assert established.version == PROTOCOL_VERSION
    accepted = [(one.subject, one.priority) for one in side.effects if isinstance(one, Accepted)]
    assert accepted[0] == (b"subject", Priority.BULK)
    assert {bytes(half.received) for half in side.streams.values()} >= {b"answered", b"asked"}
    assert sum(isinstance(effect, Ended) for effect in side.effects) == 2
    if role == "dialler":
        assert side.closed is not None
        assert (side.closed.message, side.closed.is_ours) == ("the peer is stopping", False)
    else:
        assert side.closed is None


def test_nodes_of_two_releases_speak_the_newest_version_that_both_know() -> None:
    newer = Limits().hello(b"b")
    newer = msgspec.structs.replace(newer, version=PROTOCOL_VERSION + 1, least=PROTOCOL_VERSION)
    pair = Pair(hello_of_b=newer)
    pair.settle()
    for side in pair.ends:
        assert [one.version for one in side.effects if isinstance(one, Established)] == [PROTOCOL_VERSION]
    number = pair.a.open(subject=b"still talks")
    assert number is not None
    pair.settle()
    assert pair.b.streams[number].subject == b"still talks"


def test_release_that_has_nothing_in_common_with_this_one_is_rejected_with_both_ranges() -> None:
    foreign = Hello(version=PROTOCOL_VERSION + 5, least=PROTOCOL_VERSION + 4)
    pair = Pair(hello_of_b=foreign)
    pair.settle()
    for side, other in (pair.ends, pair.ends[::-1]):
        assert side.closed is not None
        assert "upgrade the older node" in side.closed.message, other
        assert f"{PROTOCOL_VERSION + 4} to {PROTOCOL_VERSION + 5}" in side.closed.message


# Joining


@pytest.mark.parametrize(("schema", "is_admitted"), [(8, True), (7, False)], ids=["0.7.0", "0.6.0"])
async def test_joiner_is_admitted_unless_it_is_too_old(peer, schema, is_admitted) -> None:
    """The recorded request has a made-up schema, so it gets that of a release."""
    (request,) = FrameReader().feed(peer["join", "joiner"].content)
    request = msgspec.msgpack.encode(msgspec.msgpack.decode(request) | {"schema": schema})
    setting = peer["join", "joiner"].means
    member = Member(at_ms=setting["wall_ms"])
    member.state.schema = 8  # the cluster still has nodes of 0.7.0
    token = parse_join_token(setting["token"])
    made = CreateJoinToken(
        request_id=RequestId("t"),
        at_ms=WallMs(setting["wall_ms"]),
        actor="ann",
        token=token.id,
        secret_hash=token.secret_hash,
        expires_at_ms=WallMs(setting["wall_ms"] + 1000),
    )
    assert not member.state_machine.apply(made).error
    near, far = memory_stream_pair()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(member.join_server.serve, far, "10.0.0.9")
        await near.send_all(encode_frame(request))
        frames = [one async for one in received(near, 2)]
    response = decode_message(frames[1])
    if is_admitted:
        assert isinstance(response, JoinResponse)
        assert member.state.nodes[NodeId("n-new")].name == "newcomer"
    else:
        assert "upgrade every node to 0.7.0 first" in response.message
        assert "n-new" not in member.state.nodes
        assert member.state.join_tokens[token.id].uses_left == 1


async def received(stream: trio.abc.ReceiveStream, count: int) -> AsyncIterator[bytes]:
    reader, found = FrameReader(), 0
    while found < count:
        for frame in reader.feed(await stream.receive_some()):
            found += 1
            yield frame


async def test_member_of_an_older_release_lets_this_one_in(peer: dict[tuple[str, str], Piece]) -> None:
    setting = peer["join", "joiner"].means
    keys = NodeKeys(
        node=NodeId("n-new"),
        tls_key=bytes.fromhex(setting["tls_key"]),
        wrap_key=bytes.fromhex(setting["wrap_key"]),
    )
    order = JoinParameters(
        token=parse_join_token(setting["token"]), keys=keys, name="newcomer", schema=SCHEMA, release=VERSION
    )
    near, far = memory_stream_pair()
    await far.send_all(peer["join", "member"].content)
    clock, leaf = SetClock(setting["wall_ms"]), bytes.fromhex(setting["leaf"])
    answer = await request_join(near, leaf, order, NodeAddresses(), peer="it", clock=clock)
    assert answer.cluster == "c-test"
    assert answer.gossip_keys


def test_recording_is_small_enough_to_be_kept() -> None:
    sizes = {path.name: path.stat().st_size for path in Path(PEERS).iterdir()}
    assert max(sizes.values()) < 200_000, sizes
