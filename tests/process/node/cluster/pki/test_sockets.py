"""Joining over real sockets, with a man in the middle and a flood of invalid tokens.

`ORCA_WRONG_TOKENS` is how many wrong tokens come.
"""

import os
import random
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from functools import partial
from pathlib import Path

import msgspec
import pytest
import trio

from consensus.state.commands import RemoveNode
from node.cluster.pki.cluster_ca import CERTIFICATE_MS, make_request
from node.cluster.pki.join_client import join_cluster
from node.cluster.pki.join_throttle import ADDRESS_BURST
from node.cluster.pki.late_renewal import renew_expired
from node.cluster.pki.local_key_store import KeyStore, make_keys
from node.cluster.pki.messages import ErrorResponse, Message, Offer, decode_message, encode_message
from node.cluster.pki.tls_credentials import NodeCredentials
from node.mesh.driver import Mesh, MeshAddress
from node.mesh.length_prefixed_stream import FrameStream
from node.store.data_directory import DataDirectory
from node.store.lmdb_environment import Environment
from node.store.node_identity import read_identity
from orca.config import GossipSection, NodeConfig
from orca.errors import ForbiddenError, OrcaError, ProposalLostError
from orca.model.access.join_token import JoinOptions, JoinToken
from orca.model.access.roles_and_ca_states import NodeRole
from orca.model.ids import ClusterId, NodeId
from orca.model.nodes.facts import NodeAddresses
from tests.support.consensus.desired_state import CountingIds
from tests.support.node.cluster.pki.cluster import CLUSTER, Member, certify, order
from tests.unit.node.cluster.pki.test_join_protocol import join, joining_context

TOKENS = int(os.environ.get("ORCA_WRONG_TOKENS", "200"))
AT_ONCE = 8
CONFIG = NodeConfig(gossip=GossipSection(host="127.0.0.1"))


@asynccontextmanager
async def listening(member: Member) -> AsyncIterator[MeshAddress]:
    """The mesh of `member`, at which others join."""
    mesh = Mesh(member.keys.node, random.Random(1), address_of=lambda _: None, credentials=member.credentials)
    async with trio.open_nursery() as nursery:
        yield await nursery.start(partial(mesh.run, {}, "127.0.0.1", 0, join=member.join_server.serve))
        nursery.cancel_scope.cancel()


async def enter(member: Member, path: Path, address: MeshAddress, token: JoinToken) -> None:
    """`orca join --join-only`."""
    options = JoinOptions(peers=(f"127.0.0.1:{address.port}",), token=token.text())
    with DataDirectory.open(path / "data") as directory, Environment.open(directory) as environment:
        await join_cluster(CONFIG, options, environment, member.clock, CountingIds(), "newcomer")


class Middle:
    """Takes the joiner's connection with a certificate of its own, and passes on what `change` makes of the offer."""

    def __init__(self, member: MeshAddress, change: Callable[[Message], Message]) -> None:
        self.stranger = Member(ClusterId("c-middle"))
        self.heard: list[Message] = []
        self._member = member
        self._change = change

    async def serve(self, joiner: FrameStream, member: FrameStream) -> None:
        offered = decode_message(await member.receive())
        await joiner.send((encode_message(self._change(offered)),))
        while payloads := await joiner.receive_some():
            self.heard += map(decode_message, payloads)
            await member.send(payloads)
            await joiner.send((await member.receive(),))

    async def run(self, *, task_status: trio.TaskStatus[MeshAddress]) -> None:
        (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
        task_status.started(MeshAddress("127.0.0.1", listener.socket.getsockname()[1]))
        await trio.serve_listeners(self._guarded, [listener])

    async def _guarded(self, near: trio.SocketStream) -> None:
        context = self.stranger.credentials.server_context()
        async with near, await trio.open_tcp_stream(*self._member) as far:
            joiner = trio.SSLStream(near, context, server_side=True, https_compatible=True)
            member = trio.SSLStream(far, joining_context(), https_compatible=True)
            with suppress(OrcaError, trio.BrokenResourceError):  # the joiner goes, as it should
                await self.serve(FrameStream(joiner), FrameStream(member))


def as_it_is(said: Message) -> Message:
    return said


def with_own_authority(said: Message) -> Message:
    assert isinstance(said, Offer)
    return msgspec.structs.replace(said, authorities=(Member(ClusterId("c-middle")).authority.certificate,))


@pytest.mark.parametrize(
    ("change", "words"),
    [
        (as_it_is, "presents CA {ca} but has no certificate from it"),
        (with_own_authority, "the token is for CA {ca}"),
    ],
)
async def test_man_in_the_middle_is_detected_and_learns_nothing(
    tmp_path: Path, change: Callable[[Message], Message], words: str
) -> None:
    member = Member()
    token = member.make_token()
    before = member.image()
    async with listening(member) as address, trio.open_nursery() as nursery:
        middle = Middle(address, change)
        between = await nursery.start(middle.run)
        with trio.fail_after(20), pytest.raises(ForbiddenError) as refused:
            await enter(member, tmp_path, between, token)
        assert words.format(ca=token.fingerprint) in refused.value.message
        assert "Nothing was sent" in refused.value.message
        assert middle.heard == []
        assert member.image() == before
        with DataDirectory.open(tmp_path / "data") as directory, Environment.open(directory) as environment:
            assert KeyStore(environment).own() is None
            assert read_identity(environment) is None
        with trio.fail_after(20):
            await enter(member, tmp_path, address, token)  # past it the same token lets the same directory in
        assert "newcomer" in {one.name for one in member.state.nodes.values()}
        nursery.cancel_scope.cancel()


async def test_wrong_token_flood_is_limited_and_blocks_no_valid_join(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.cluster.pki.join_protocol.SEND_TIMEOUT_S", 60.0)  # every response is counted
    member = Member()
    token = member.make_token()
    proposed = len(member.replica.proposed)
    answers: list[ErrorResponse] = []
    left = iter(range(TOKENS))
    async with listening(member) as address:

        async def attack(host: str) -> None:
            for _ in left:
                answers.extend(await show_wrong_token(member, address, token, host))

        async with trio.open_nursery() as nursery:
            for number in range(AT_ONCE):
                nursery.start_soon(attack, f"127.6.6.{number + 1}")
            with trio.fail_after(30):
                while len(answers) < TOKENS // 2:  # noqa: ASYNC110 - in the middle of it
                    await trio.sleep(0.01)
            assert len(member.replica.proposed) == proposed, "no wrong token comes to the log"
            with trio.fail_after(20):
                await enter(member, tmp_path, address, token)
    assert {one.code for one in answers} == {"forbidden", "not_available"}
    looked_at = sum(one.code == "forbidden" for one in answers)
    attempts = member.join_server.attempts
    assert looked_at == attempts.failures
    assert len(answers) - looked_at == attempts.refused, "those that were not looked at are counted as well"
    assert looked_at <= AT_ONCE * (ADDRESS_BURST + 10)


async def show_wrong_token(member: Member, address: MeshAddress, token: JoinToken, host: str) -> list[ErrorResponse]:
    """One connection from `host`, and what it is told; nothing when it is turned away before."""
    wrong: dict[str, object] = {"type": "join", "token": token.id, "secret": "a" * 26, "csr": b"", "wrap_key": b""}
    wrong |= {"node": NodeId("n-x"), "name": "x", "addresses": {}, "schema": 1, "release": ""}
    wrong["wall_ms"] = member.clock.wall()
    async with await trio.open_tcp_stream(*address, local_address=host) as stream:
        frames = FrameStream(trio.SSLStream(stream, joining_context(), https_compatible=True))
        with suppress(OrcaError):
            await frames.receive()
            await frames.send((msgspec.msgpack.encode(wrong),))
            answer = decode_message(await frames.receive())
            return [answer] if isinstance(answer, ErrorResponse) else []
    return []


async def test_join_whose_response_was_lost_is_retried_as_the_same_node(tmp_path: Path) -> None:
    member = Member()
    token = member.make_token()
    member.replica.lose_answer = ProposalLostError("the leader changed; the change may still happen")
    async with listening(member) as address:
        with trio.fail_after(20):
            await enter(member, tmp_path, address, token)
    assert member.state.join_tokens[token.id].uses_left == 0
    assert sorted(one.name for one in member.state.nodes.values()) == ["founder", "newcomer"]


async def test_expired_worker_renews_with_its_own_key_unless_it_was_removed() -> None:
    member = Member()
    joiner = order(member.make_token(role=NodeRole.WORKER))
    await join(member, joiner)
    node = joiner.keys.node
    member.clock.wall_ms += 2 * CERTIFICATE_MS
    renewed = certify(member.authority, member.keys, member.clock.wall_ms)
    own = member.credentials.own = msgspec.structs.replace(member.credentials.own, certificate=renewed)
    worker = NodeCredentials(CLUSTER, joiner.keys, own, state=lambda: member.state, clock=member.clock, is_current=bool)

    async def renew(keys):
        return await renew_expired(worker, member.state, make_request(CLUSTER, node, keys.tls_key))

    async with listening(member) as address:
        nodes = member.state.nodes
        addresses = NodeAddresses(mesh=f"127.0.0.1:{address.port}")
        nodes[member.keys.node] = msgspec.structs.replace(nodes[member.keys.node], addresses=addresses)
        with pytest.raises(OrcaError, match="not its own"):
            await renew(make_keys(node))
        assert member.credentials.authorize(await renew(joiner.keys)) == node

        member.state_machine.apply(RemoveNode(request_id="r", at_ms=member.clock.wall(), actor="ann", node=node))
        with pytest.raises(OrcaError, match="only a node of this cluster"):
            await renew(joiner.keys)
