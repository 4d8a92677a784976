"""Any node serves requests for any replica by forwarding once. The remote node authorizes the caller itself."""

import contextlib
from collections.abc import AsyncGenerator, AsyncIterator, Callable

import msgspec
import pytest
import trio
import trio.testing

from node.api.authentication import ClientAuth
from node.api.caller import Caller, Peer, PeerKind
from node.api.forwarded_identity import BYTES_MAX, ForwardedIdentity, decode_identity, encode_identity, verify_identity
from node.api.peer_client import RESPONSE_TIMEOUT_S, Connector, describe_unreachable
from node.api.server import Api
from node.workloads.replica_selector import PlacedReplica
from orca.client import Credentials, ExecOutput, NodeAddress, NodeClient
from orca.errors import ForbiddenError, NodeUnreachableError, NotFoundError, PeerProtocolError, UnauthorizedError
from orca.model.access.roles_and_ca_states import ApiRole, Author, TokenGrant
from orca.model.deploys.requests import DeployRequest
from orca.model.events import EventKind, NodeEvent
from orca.model.ids import AllocationId, LogIndex, NodeId, ProjectName, SecretId, StateRevision, TokenId
from orca.model.monitoring.views import LogRecord
from orca.model.nodes.members import MemberState, MemberView
from orca.model.observation import NodeSilence
from orca.model.units import WallMs
from tests.support.node.api.fake_node import NODE, REPLICA, WEB, FakeControl, event, spec
from tests.support.node.api.raw import Told, make_api

OTHER = NodeId("n-other")
REMOTE_ID = AllocationId("cccccccccccc")
ADMIN = Caller(actor="unix:0", origin="local", role=ApiRole.ADMIN)


class Pair:
    """Two nodes that reach each other over streams in memory, and a client of the first."""

    def __init__(self, nursery: trio.Nursery) -> None:
        self.here, self.there = FakeControl(), FakeControl(OTHER)
        self.there.copy = REMOTE_ID
        self.there.access = self.here.access
        self.told, self.told_there = Told(), Told()
        self.is_down = False
        self.is_mute = False
        self.subjects: list[bytes] = []
        self._nursery = nursery
        self.api, trail = make_api(self.here, told=self.told, connect=self._connector(NODE, lambda: self.api_there))
        self.api_there, trail_there = make_api(
            self.there, told=self.told_there, connect=self._connector(OTHER, lambda: self.api)
        )
        nursery.start_soon(trail.run)
        nursery.start_soon(trail_there.run)
        self.here.placements = (self.placed(REMOTE_ID, OTHER),)
        self.there.placements = (self.placed(REPLICA, NODE),)
        self.here.membership.nodes = (self.member(OTHER, "n2"),)
        self.there.membership.nodes = (self.member(NODE, "n1"),)

    @staticmethod
    def placed(allocation: AllocationId, node: NodeId) -> PlacedReplica:
        return PlacedReplica(allocation=allocation, service=WEB, slot=1, node=node, is_started=True)

    @staticmethod
    def member(node: NodeId, name: str, state: MemberState = MemberState.ALIVE) -> MemberView:
        return MemberView(
            name=name, id=node, address="10.0.0.2:7946", state=state, state_age_ms=90_000, heard_age_ms=12_000
        )

    def _connector(self, own: NodeId, target: Callable[[], Api]) -> Connector:
        @contextlib.asynccontextmanager
        async def connect(node: NodeId, subject: bytes) -> AsyncGenerator[trio.abc.Stream]:
            if self.is_down or node not in {NODE, OTHER}:
                raise NodeUnreachableError(f"{node} does not answer at 10.0.0.2:6881")
            self.subjects.append(subject)
            client, server = trio.testing.memory_stream_pair()
            if not self.is_mute:
                self._nursery.start_soon(target().serve_node, own, server, subject)
            try:
                yield client
            finally:
                await trio.aclose_forcefully(client)

        return connect

    def client(self, token: str = "") -> NodeClient:
        async def connect() -> trio.abc.Stream:
            client, server = trio.testing.memory_stream_pair()
            door = ClientAuth(self.api.trust, Peer(kind=PeerKind.TCP, address="127.0.0.1", port=1))
            self._nursery.start_soon(self.api.serve_connection, server, door)
            return client

        return NodeClient(NodeAddress(label="here"), credentials=Credentials(token=token), connect=connect)


@pytest.fixture
async def pair(nursery: trio.Nursery) -> AsyncIterator[Pair]:
    made = Pair(nursery)
    for control in (made.here, made.there):
        await control.deploy(DeployRequest(specs=(spec("web"),)), by=Author(actor="test"))
        control.calls.clear()
    yield made
    nursery.cancel_scope.cancel()


async def lines(client: NodeClient, **query: object) -> list[LogRecord]:
    async with client.logs(**query) as records:  # type: ignore[arg-type]
        return [record async for record in records]


# Logs


async def test_any_node_returns_logs_of_all_replicas(pair: Pair) -> None:
    found = await lines(pair.client(), service=WEB)
    assert [(one.allocation, one.text) for one in found] == [
        (REPLICA, "line 0"), (REMOTE_ID, "line 0"), (REPLICA, "line 1"), (REMOTE_ID, "line 1"), (REPLICA, "line 2"),
        (REMOTE_ID, "line 2"),
    ]  # fmt: skip
    assert {one.allocation for one in await lines(pair.client(), allocation=REMOTE_ID)} >= {REMOTE_ID}


async def test_unreachable_node_is_reported_with_the_age_of_its_data(pair: Pair) -> None:
    pair.is_down = True
    found = await lines(pair.client(), service=WEB)
    assert [one.text for one in found if one.allocation == REPLICA] == ["line 0", "line 1", "line 2"]
    (missing,) = [one for one in found if one.stream == "orca"]
    assert (missing.allocation, missing.slot) == (REMOTE_ID, 1)
    assert missing.text == (
        "logs unavailable: n2 (n-other) is unreachable: n-other does not answer at 10.0.0.2:6881; last seen 12s ago"
    )


async def test_node_declared_dead_is_not_contacted(pair: Pair) -> None:
    pair.here.membership.nodes = (pair.member(OTHER, "n2", MemberState.FAILED),)
    found = await lines(pair.client(), service=WEB)
    assert any("reports the node as failed" in one.text for one in found)
    assert not pair.subjects


async def test_unresponsive_node_times_out(pair: Pair, autojump_clock: trio.testing.MockClock) -> None:
    pair.is_mute = True
    began_at = trio.current_time()
    found = await lines(pair.client(), service=WEB)
    assert trio.current_time() - began_at <= RESPONSE_TIMEOUT_S + 0.5
    assert [one.stream for one in found].count("orca") == 1
    stats = await pair.client().stats(service=WEB)
    assert [bool(one.problem) for one in stats.stats] == [True, False]
    reply = await pair.client().events(is_everywhere=True)
    assert [one.node for one in reply.silent] == [OTHER]
    assert trio.current_time() - began_at <= 3 * (RESPONSE_TIMEOUT_S + 0.5)


async def test_log_follow_continues_when_a_node_leaves_and_returns(
    pair: Pair, autojump_clock: trio.testing.MockClock
) -> None:
    pair.is_down = True
    async with pair.client().logs(service=WEB, follow=True) as records:
        seen: list[LogRecord] = []
        with trio.fail_after(90):
            while len(seen) < 4:
                seen.append(await anext(records))
            assert [one.stream for one in seen].count("orca") == 1
            await trio.sleep(60)  # an outage is told once
            pair.is_down = False
            while len(seen) < 7:
                seen.append(await anext(records))
        assert [one.text for one in seen if one.allocation == REMOTE_ID and one.stream != "orca"] == [
            "line 0",
            "line 1",
            "line 2",
        ]


async def test_closing_a_log_follow_closes_it_on_the_remote_node(pair: Pair) -> None:
    async with pair.client().logs(service=WEB, follow=True) as records:
        for _ in range(6):
            await anext(records)
        assert (pair.here.open_logs, pair.there.open_logs) == (1, 1)
    with trio.fail_after(20):
        while pair.here.open_logs or pair.there.open_logs:
            await trio.testing.wait_all_tasks_blocked()


# Figures, commands


async def test_stats_come_from_all_nodes_and_missing_ones_are_marked(pair: Pair) -> None:
    stats = (await pair.client().stats()).stats
    assert {(one.allocation, one.cpu_milli, one.problem) for one in stats} == {
        (REPLICA, 5, ""),
        (REMOTE_ID, 5, ""),
    }
    pair.is_down = True
    stats = (await pair.client().stats()).stats
    (missing,) = [one for one in stats if one.problem]
    assert (missing.allocation, missing.slot) == (REMOTE_ID, 1)
    assert "last seen 12s ago" in missing.problem


async def test_remote_exec_works_and_is_audited_once(pair: Pair) -> None:
    async with pair.client().exec(REMOTE_ID, ("cat",), stdin=True, env={"A": "1"}) as channel:
        assert await channel.receive() == (ExecOutput.STDERR, b"cat")
        await channel.send(b"there")
        assert await channel.receive() == (ExecOutput.STDOUT, b"there")
        await channel.resize(10, 20)
        assert await channel.receive() == (ExecOutput.STDOUT, b"10x20")
        await channel.close_stdin()
        assert await channel.exit_code() == 0
    assert [call[0] for call in pair.there.calls] == ["exec"]
    assert not pair.here.calls
    await pair.told.wait(1)
    assert [(one.action, one.subject) for one in pair.told.audit_events] == [("exec", "web.2: cat")]
    assert not pair.told_there.audit_events
    async with pair.client().exec(REMOTE_ID, ("exit", "7")) as channel:
        assert await channel.exit_code() == 7


async def test_remote_exec_failure_is_reported_with_its_reason(pair: Pair) -> None:
    pair.is_down = True
    async with pair.client().exec(REMOTE_ID, ("cat",)) as channel:
        with pytest.raises(NodeUnreachableError, match="does not answer at"):
            await channel.receive()
    with pytest.raises(NotFoundError):
        async with pair.client().exec(AllocationId("dddddddddddd"), ("cat",)):
            pass


# Secrets


async def test_worker_delegates_secret_encryption_and_reports_if_no_member_responds(pair: Pair) -> None:
    pair.here.secrets.elsewhere = (OTHER,)
    reply = await pair.client().set_secrets({SecretId("shop/db"): b"hunter2"})
    assert reply.changed == ("shop/db",)
    assert (pair.here.secrets.values, pair.there.secrets.values) == ({}, {"shop/db": b"hunter2"})
    assert (await pair.client().rotate_data_key()).secrets == 1
    pair.is_down = True
    with pytest.raises(NodeUnreachableError, match="is a worker and cannot reach a member"):
        await pair.client().set_secrets({SecretId("shop/db"): b"other"})
    assert pair.here.secrets.values == {}


# Events


def decided(node: NodeId, sequence: int, at_ms: int, index: int) -> NodeEvent:
    return NodeEvent(
        sequence=sequence,
        at_ms=WallMs(at_ms),
        node=node,
        kind=EventKind.SERVICE_DEPLOYED,
        message=f"entry {index}",
        log_index=LogIndex(index),
    )


async def test_events_of_all_nodes_are_one_history(pair: Pair) -> None:
    own = msgspec.structs.replace(event(3), at_ms=WallMs(25))
    theirs = msgspec.structs.replace(event(2), node=OTHER, at_ms=WallMs(22), message="theirs")
    await pair.here.publish(decided(NODE, 1, 10, 7), decided(NODE, 2, 20, 8), own)
    await pair.there.publish(decided(OTHER, 1, 21, 8), theirs)
    reply = await pair.client().events(is_everywhere=True)
    assert [one.message for one in reply.events] == ["entry 7", "entry 8", "theirs", "event 3"]
    assert not reply.silent
    pair.is_down = True
    reply = await pair.client().events(is_everywhere=True)
    assert [one.message for one in reply.events] == ["entry 7", "entry 8", "event 3"]
    assert [describe_unreachable(one) for one in reply.silent] == [
        "n2 (n-other) is unreachable: n-other does not answer at 10.0.0.2:6881; last seen 12s ago"
    ]


async def test_events_of_all_nodes_are_followed_and_an_outage_is_reported_once(
    pair: Pair, autojump_clock: trio.testing.MockClock
) -> None:
    await pair.here.publish(decided(NODE, 1, 10, 7))
    await pair.there.publish(decided(OTHER, 1, 11, 7))
    page = await pair.client().events(is_everywhere=True)
    silences: list[NodeSilence] = []
    async with pair.client().follow_events(later=page.later, told=silences.append) as events:
        await pair.here.publish(decided(NODE, 2, 20, 8))
        assert (await anext(events)).message == "entry 8"
        await pair.there.publish(decided(OTHER, 2, 21, 8), decided(OTHER, 3, 30, 9))
        assert (await anext(events)).message == "entry 9"
        pair.is_down = True
        pair.subjects.clear()
        pair.here.membership.nodes = (pair.member(OTHER, "n2", MemberState.LEFT),)
        await pair.here.publish(decided(NODE, 3, 40, 10))
        assert (await anext(events)).message == "entry 10"
    assert not silences


# For whom


async def test_remote_node_validates_the_token_against_its_own_state(pair: Pair) -> None:
    token = pair.here.access.add("ci", ApiRole.VIEWER)
    assert len((await pair.client(token.text).stats()).stats) == 2
    pair.there.access = FakeControl().access  # there the token was revoked already
    pair.api_there, _ = make_api(pair.there)
    stats = (await pair.client(token.text).stats()).stats
    assert [one.problem.partition("is unreachable: ")[2][:26] for one in stats if one.problem] == [
        "access denied for token:ci"
    ]


async def test_call_is_forwarded_at_most_once(pair: Pair) -> None:
    """Two nodes that each consider the replica to be the other's ask each other no more than once."""
    pair.here.placements = (pair.placed(REMOTE_ID, OTHER),)
    pair.there.placements = (pair.placed(REMOTE_ID, NODE), pair.placed(REPLICA, NODE))
    pair.there.copy = AllocationId("eeeeeeeeeeee")
    await lines(pair.client(), service=WEB)
    await pair.client().stats()
    assert len(pair.subjects) == 2
    with pytest.raises(AssertionError, match="only once"):
        encode_identity(msgspec.structs.replace(ADMIN, is_relayed=True), StateRevision(1))


def test_forwarded_identity_names_the_caller_and_cannot_add_permissions() -> None:
    caller = Caller(
        actor="token:ci",
        origin="tcp:10.0.0.9:1",
        role=ApiRole.ADMIN,
        token=TokenId("cixx"),
    )
    passport = decode_identity(encode_identity(caller, StateRevision(7)))
    assert passport.revision == 7
    grant = TokenGrant(token=TokenId("cixx"), name="ci", role=ApiRole.VIEWER, projects=(ProjectName("shop"),))
    admitted = verify_identity(passport, OTHER, grant)
    assert (admitted.role, admitted.projects, admitted.is_relayed) == (ApiRole.VIEWER, ("shop",), True)
    assert admitted.origin == "tcp:10.0.0.9:1 via node:n-other"
    with pytest.raises(UnauthorizedError, match=r"token:ci: .*revoked"):
        verify_identity(passport, OTHER, None)
    with pytest.raises(UnauthorizedError):
        verify_identity(passport, OTHER, msgspec.structs.replace(grant, token=TokenId("zzzz")))
    with pytest.raises(ForbiddenError, match="without its token ID"):
        verify_identity(msgspec.structs.replace(passport, token=None), OTHER, None)
    assert verify_identity(decode_identity(encode_identity(ADMIN, StateRevision(1))), OTHER, None).role is ApiRole.ADMIN


@pytest.mark.parametrize(
    "subject", [b"", b"\xc1", b"\x80", b"x" * (BYTES_MAX + 1), msgspec.msgpack.encode({"actor": 1})]
)
def test_invalid_forwarded_identity_is_rejected(subject: bytes) -> None:
    with pytest.raises(PeerProtocolError):
        decode_identity(subject)


def test_unknown_forwarded_identity_fields_are_ignored() -> None:
    raw = msgspec.to_builtins(decode_identity(encode_identity(ADMIN, StateRevision(1))))
    assert isinstance(decode_identity(msgspec.msgpack.encode({**raw, "newer": 1})), ForwardedIdentity)
