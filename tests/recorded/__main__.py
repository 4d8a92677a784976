"""`python -m tests.recorded`: record what this release says."""

from collections.abc import Iterable, Iterator
from typing import Any

import msgspec
import trio
from trio.testing import memory_stream_pair

from consensus.feed.messages import Committed, Current, Follow, SnapshotBegun, SnapshotPart, encode_feed
from consensus.feed.messages import SnapshotPosition as FeedPlace
from consensus.log_store_interface import Entry, SnapshotMeta
from consensus.raft import Message as RaftMessage
from consensus.raft import encode_message as encode_raft
from consensus.raft import messages as raft
from consensus.raft.request_ids_and_rejections import ProposalId, ReadId, RejectReason
from consensus.state.commands import (
    AdmitNode,
    ChangeSettings,
    Command,
    CreateApiToken,
    LabelNode,
    LeaseRef,
    RemoveNode,
    ScaleService,
    WrapDataKey,
    encode_command,
)
from consensus.state.commands.base import SCHEMA
from consensus.state.snapshot import encode_snapshot
from consensus.subgroup import RecoveryStatus
from gossip.facts import frames as facts
from node.api.caller import Caller
from node.api.forwarded_identity import encode_identity
from node.cluster.membership.tags import own_tags
from node.cluster.pki import messages as trust
from node.cluster.pki.join_protocol import request_join
from node.cluster.secrets.peer_rpc import SecretRequest, SecretResponse
from node.core.ingress.acme_challenge import ChallengeResponse, ChallengeType
from node.ingress.certificates.signer import LeafRequest, LeafResponse
from node.mesh.driver import MeshAddress
from node.mesh.session import Abort, End, Leave, Ping, Priority, Send
from node.proxy.routing.drain_messages import DrainRequest
from node.workloads.singletons import messages as leases
from orca.errors import ForbiddenError, to_body
from orca.model.access.roles_and_ca_states import ApiRole
from orca.model.deploys.requests import ChangeAction, ChangeReply, ServiceChange
from orca.model.events import EventKind, NodeEvent
from orca.model.ids import (
    AllocationId,
    ClusterId,
    LeaseEpoch,
    LeaseName,
    LogIndex,
    NodeId,
    ProjectName,
    RequestId,
    SecretId,
    ServiceId,
    SpecRevision,
    StateRevision,
    Term,
    TokenId,
)
from orca.model.monitoring.doctor import LinkKind, LinkView, NodeReport
from orca.model.monitoring.views import EventsReply
from orca.model.nodes.disk_usage import DiskView
from orca.model.nodes.facts import NodeAddresses, NodeFacts, RuntimeState
from orca.model.nodes.members import MemberState, MemberView, NodesReply
from orca.model.observation import Observation
from orca.model.replicas.allocation import AllocationStatus, Endpoint, Phase
from orca.model.services.views import NodeView, ServicesReply, StatusReply
from orca.model.spec.service import RuntimeKind
from orca.model.units import Bytes, MilliCpu, WallMs
from orca.version import VERSION
from tests.recorded.app_data_messages import of_app_data
from tests.recorded.file_messages import own_file_messages, tracked_file_messages
from tests.recorded.gate_messages import gate_messages
from tests.recorded.node_messages import (
    firewall_messages,
    log_messages,
    role_and_health_facts,
    session_messages,
    update_messages,
)
from tests.recorded.recordings import PEERS, READERS, Piece, load, meaning, save
from tests.support.consensus.desired_state import Cluster, make_spec
from tests.support.node.cluster.pki.cluster import Member, order
from tests.support.orca.commands.views import allocation_view, service
from tests.unit.node.mesh.session.pair import End as Side
from tests.unit.node.mesh.session.pair import Pair

NODE, OTHER = NodeId("n-1"), NodeId("n-2")
AT = WallMs(1_700_000_000_000)
STAMP: Any = {"request_id": RequestId("r-1"), "at_ms": AT, "actor": "ann"}
SEEN = Observation(observer=NODE, at_ms=AT, state_revision=StateRevision(7))
FACTS = NodeFacts(
    id=NODE,
    name="one",
    version=VERSION,
    architecture="x86_64",
    cpu_milli=MilliCpu(4000),
    memory_bytes=Bytes(2**33),
    labels={"zone": "a"},
    runtimes=(RuntimeState(kind=RuntimeKind.WASM, is_available=True, version="1"),),
)
STATUS = AllocationStatus(
    allocation=AllocationId("aaaaaaaaaaaa"),
    service=ServiceId("default/web"),
    node=NODE,
    revision=SpecRevision(1),
    version=3,
    phase=Phase.RUNNING,
    since_ms=AT,
    is_ready=True,
    endpoints=(Endpoint(port=80, host="127.0.0.1", host_port=8080),),
)


def piece(kind: str, name: str, content: bytes) -> Piece:
    """One piece, with what it means to the reader of this release."""
    means = meaning(READERS[kind](content)) if kind in READERS else None
    return Piece(kind=kind, name=name, data=content.hex(), means=means)


def of_raft() -> Iterator[Piece]:
    head: Any = {"term": Term(3), "epoch": 1}
    meta = SnapshotMeta(last_index=LogIndex(9), last_term=Term(2))
    entry = Entry(term=Term(2), index=LogIndex(10), payload=b"payload")
    said: tuple[RaftMessage, ...] = (
        raft.PreVote(**head, last_index=LogIndex(9), last_term=Term(2)),
        raft.PreVoteReply(**head, for_term=Term(3), is_granted=True),
        raft.RequestVote(**head, last_index=LogIndex(9), last_term=Term(2)),
        raft.VoteReply(**head, is_granted=True),
        raft.AppendEntries(
            **head, prev_index=LogIndex(9), prev_term=Term(2), entries=(entry,), commit_index=LogIndex(9)
        ),
        raft.AppendReply(**head, is_accepted=True, index=LogIndex(10)),
        raft.Heartbeat(**head, commit_index=LogIndex(9), round=4),
        raft.HeartbeatReply(**head, round=4),
        raft.InstallSnapshot(**head, meta=meta, size=5, checksum=1, offset=0, data=b"bytes"),
        raft.SnapshotReply(**head, last_index=LogIndex(9), next_offset=5),
        raft.TimeoutNow(**head),
        raft.ForwardProposals(
            **head,
            session=1,
            sequence=2,
            proposals=(raft.ForwardedProposal(proposal_id=ProposalId(3), payload=b"payload"),),
        ),
        raft.ForwardReply(
            **head,
            session=1,
            answers=(
                raft.ForwardAnswer(proposal_id=ProposalId(3), index=LogIndex(10)),
                raft.ForwardAnswer(proposal_id=ProposalId(4), reason=RejectReason.BUSY, detail="later"),
            ),
        ),
        raft.ForwardRead(**head, session=1, read_ids=(ReadId(5),)),
        raft.ForwardReadReply(**head, session=1, read_ids=(ReadId(5),), index=LogIndex(10)),
        raft.EpochNotice(**head),
    )
    for message in said:
        yield piece("raft", type(message).__name__, encode_raft(message))


def of_intent() -> Iterator[Piece]:
    place = FeedPlace(meta=SnapshotMeta(last_index=LogIndex(9), last_term=Term(2)), size=5, checksum=1, offset=0)
    entry = Entry(term=Term(2), index=LogIndex(10), payload=b"payload")
    said = (
        Follow(epoch=1, after=LogIndex(9), term=Term(2), partial=place),
        SnapshotBegun(epoch=1, place=place),
        SnapshotPart(offset=0, data=b"bytes"),
        Committed(epoch=1, entries=(entry,)),
        Current(epoch=1, commit_index=LogIndex(10), age_ms=5, term=Term(3), leader=NODE),
    )
    for message in said:
        yield piece("feed", type(message).__name__, encode_feed(message))


def of_gossip() -> Iterator[Piece]:
    item = facts.Item(key="status/a", version=2, value=b"value", ttl_s=30.0)
    reach = facts.WriterVersion(writer=str(NODE), incarnation=1, version=2, gc_version=0)
    delta = facts.Delta(
        writer=str(NODE), incarnation=1, from_version=1, to_version=2, gc_version=0, items=(item,), is_push=True
    )
    said = (facts.Summary(buckets=bytes(4)), facts.Digest(reaches=(reach,)), delta)
    yield piece("facts", "frame", facts.encode_frame(str(NODE), [facts.encode_message(one) for one in said]))
    yield piece("node_fact", "node", msgspec.msgpack.encode(FACTS))
    yield piece("status_fact", "status", msgspec.msgpack.encode(STATUS))
    tags = own_tags(name="one", cluster="c-test", zone="a", mesh=MeshAddress("10.0.0.1", 6881), at="10.0.0.1")
    yield Piece(kind="tags", name="own", data="", means=tags)


def of_errands() -> Iterator[Piece]:
    """What nodes ask each other for, each on a stream of its own, and the answers."""
    allocation_view, why = AllocationId("aaaaaaaaaaaa"), to_body(ForbiddenError("no", hint="ask"))
    secret, ref = SecretId("default/db"), LeaseRef(lease=LeaseName("singleton/default/web"), epoch=LeaseEpoch(2))
    links = (
        LinkView(peer=OTHER, kind=LinkKind.UDP, address="10.0.0.2:7946", rtt_ms=0.5),
        LinkView(peer=OTHER, kind=LinkKind.MESH, address="10.0.0.2:6881", problem="no answer"),
    )
    report = NodeReport(
        node=NODE,
        name="one",
        version=VERSION,
        at_ms=AT,
        links=links,
        runtimes=FACTS.runtimes,
        disks=(DiskView(path="/d", free_bytes=1, total_bytes=2),),
        store_bytes=1,
        store_bytes_max=2,
        certificate_ends_at_ms=AT,
    )
    standing = RecoveryStatus(node=NODE, epoch=1, last_term=Term(3), last_index=LogIndex(10), leader=OTHER)
    said: tuple[tuple[str, msgspec.Struct], ...] = (
        ("secrets_asked", SecretRequest(allocation=allocation_view, secrets=(secret,))),
        ("secrets_asked", SecretRequest(service=ServiceId("default/web"), secrets=(secret,))),
        ("secrets_given", SecretResponse(values={secret: b"value"})),
        ("secrets_given", SecretResponse(error=why)),
        ("leaves_asked", LeafRequest(csr=b"csr", leaves=(("example.com", "*.example.com"), ("localhost",)))),
        ("leaves_given", LeafResponse(certificates=(b"certificate", b""))),
        ("leaves_given", LeafResponse(error=why)),
        ("leases_asked", leases.LeaseWanted(allocation=allocation_view)),
        ("leases_asked", leases.LeasesHeld(leases=(ref,))),
        ("leases_asked", leases.LeasesDone(leases=(ref,))),
        ("leases_given", leases.LeaseGiven(epoch=LeaseEpoch(2))),
        ("leases_given", leases.LeasesKept(leases=(ref,))),
        ("leases_given", leases.LeaseRefused(error=why)),
        ("doctor", report),
        ("standing", standing),
        ("farewell", DrainRequest(allocation=allocation_view, timeout_s=30.0, after=LogIndex(10))),
        (
            "proof",
            ChallengeResponse(domain="example.com", kind=ChallengeType.HTTP, token="token", authorization="token.key"),
        ),
    )
    for number, (kind, message) in enumerate(said):
        yield piece(kind, f"{number} {type(message).__name__}", msgspec.msgpack.encode(message))


def of_features() -> Iterator[Piece]:
    """The messages that `gate_messages`, `node_messages` and `file_messages` list."""
    sources = (
        gate_messages(),
        update_messages(),
        log_messages(),
        role_and_health_facts(FACTS),
        firewall_messages(),
        session_messages(),
        tracked_file_messages(),
        own_file_messages(),
    )
    for source in sources:
        for kind, name, message in source:
            yield piece(kind, name, msgspec.msgpack.encode(message))


def of_state() -> Iterator[Piece]:
    cluster = Cluster()
    said: tuple[Command, ...] = (
        AdmitNode(node=NODE, name="one", at_ms=AT, addresses=NodeAddresses(mesh="10.0.0.1:6881"), schema=SCHEMA),
        AdmitNode(node=OTHER, name="two", at_ms=AT, schema=SCHEMA),
        LabelNode(**STAMP, node=NODE, labels={"disk": "ssd"}),
        ScaleService(**STAMP, service=ServiceId("default/web"), replicas=3),
        ChangeSettings(**STAMP, gossip_key_version=2),
        CreateApiToken(**STAMP, token=TokenId("t1"), name="ci", secret_hash=bytes(32), role=ApiRole.VIEWER),
        WrapDataKey(**STAMP, version=1, wrapped={OTHER: b"wrapped"}),
        RemoveNode(**STAMP, node=OTHER, reason="gone"),
    )
    for number, command in enumerate(said):
        yield piece("command", f"{number} {type(command).__name__}", encode_command(command))
    cluster.put(make_spec(env={"A": "b"}), make_spec("db"))
    for number, command in enumerate(said):
        if not isinstance(command, AdmitNode):
            command = msgspec.structs.replace(command, request_id=RequestId(f"r-{number}"))
        cluster.apply(command)
    yield piece("state", "snapshot", encode_snapshot(cluster.state))


def of_api() -> Iterator[Piece]:
    view = NodeView(facts=FACTS, is_leader=True, allocations=1, started_at_ms=AT, api="", ingress=(), data_dir="/d")
    event = NodeEvent(sequence=1, at_ms=AT, node=NODE, kind=EventKind.NODE_STARTED, message="one started")
    member = MemberView(name="one", id=NODE, address="10.0.0.1:7946", state=MemberState.ALIVE, state_age_ms=5)
    change = ServiceChange(service=ServiceId("default/web"), action=ChangeAction.CREATE, revision=SpecRevision(1))
    replies: tuple[msgspec.Struct, ...] = (
        StatusReply(observation=SEEN, cluster=ClusterId("c-test"), leader=NODE, nodes=(view,), services=()),
        EventsReply(observation=SEEN, events=(event,), last_sequence=1),
        NodesReply(observation=SEEN, members=(member,), health_score=0),
        ServicesReply(observation=SEEN, services=(service("web", allocation_view("web", ready=True)),)),
        ChangeReply(observation=SEEN, changes=(change,)),
    )
    for reply in replies:
        yield piece(type(reply).__name__, "reply", msgspec.json.encode(reply))
    caller = Caller(actor="unix:0", origin="local", role=ApiRole.ADMIN)
    filtered = msgspec.structs.replace(caller, projects=(ProjectName("shop"),), only_project=ProjectName("shop"))
    yield piece("passport", "one project", encode_identity(filtered, StateRevision(7)))
    yield piece("passport", "admin", encode_identity(caller, StateRevision(7)))


class Recording(Pair):
    """Two sessions, and all that each has put on the wire."""

    def __init__(self) -> None:
        super().__init__()
        self.said = {self.a.session: bytearray(), self.b.session: bytearray()}

    def deliver(self, sender: Side, count: int | None = None) -> None:
        self.said[sender.session] += sender.wire[:count]
        super().deliver(sender, count)


def of_mesh() -> Iterator[Piece]:
    """A stream in each direction, one of each is ended, one is reset; a ping; and a goodbye."""
    pair = Recording()
    pair.settle()
    for side, other in ((pair.a, pair.b), (pair.b, pair.a)):
        number = side.open(Priority.BULK, b"subject")
        assert number is not None, "nothing speaks against it"
        side.do(Send(stream=number, data=b"asked"))
        side.do(End(stream=number))
        side.do(Ping())
        pair.settle()
        other.do(Send(stream=number, data=b"answered"))
        other.do(End(stream=number))
        pair.settle()
    number = pair.a.open(Priority.URGENT)
    assert number is not None, "nothing speaks against it"
    pair.a.do(Abort(stream=number, code="not_available", message="enough"))
    pair.settle()
    pair.a.do(Leave(code="node_unreachable", message="the peer is stopping"))
    pair.settle()
    yield piece("mesh", "dialler", bytes(pair.said[pair.a.session]))
    yield piece("mesh", "listener", bytes(pair.said[pair.b.session]))


async def of_join() -> list[Piece]:
    """A join, as each side says it; what nodes ask each other about trust later; and what the join is replayed with."""
    member = Member()
    token = member.make_token()
    what = order(token)
    near, far = memory_stream_pair()
    joiner, server = Tap(near), Tap(far)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(member.join_server.serve, server, "10.0.0.9")
        await request_join(joiner, member.certificate, what, NodeAddresses(mesh="a:1"), peer="it", clock=member.clock)
    later: tuple[trust.Message, ...] = (
        trust.ErrorResponse(code="forbidden", message="no", hint="ask"),
        trust.RenewRequest(csr=b"csr"),
        trust.Renewed(certificate=b"certificate"),
        trust.KeysRequest(),
        trust.GossipKeys(keys=(bytes(32),), version=2),
        trust.SeatRequest(),
        trust.Seat(is_seated=True),
        trust.LeaveRequest(is_forced=True),
        trust.Left(),
    )
    setting = {
        "token": token.text(),
        "leaf": member.certificate.hex(),
        "tls_key": what.keys.tls_key.hex(),
        "wrap_key": what.keys.wrap_key.hex(),
        "wall_ms": member.clock.wall(),
    }
    return [
        Piece(kind="join", name="joiner", data=joiner.sent.hex(), means=setting),
        Piece(kind="join", name="member", data=server.sent.hex()),
        *(piece("trust", type(one).__name__, trust.encode_message(one)) for one in later),
        piece("trust", "late RenewRequest", trust.encode_message(trust.RenewRequest(csr=b"csr", node=NODE))),
    ]


class Tap(trio.abc.Stream):
    """A stream that keeps what is sent on it."""

    def __init__(self, stream: trio.abc.Stream) -> None:
        self.sent = bytearray()
        self._stream = stream

    async def send_all(self, data: bytes | bytearray | memoryview) -> None:
        self.sent += data
        await self._stream.send_all(data)

    async def wait_send_all_might_not_block(self) -> None:
        await self._stream.wait_send_all_might_not_block()

    async def receive_some(self, max_bytes: int | None = None) -> bytes | bytearray:
        return await self._stream.receive_some(max_bytes)

    async def aclose(self) -> None:
        await self._stream.aclose()


def main() -> None:
    """Write the recording of this release. What an earlier build of it has said stays as it was said."""
    parts: list[Iterable[Piece]] = [
        of_mesh(),
        trio.run(of_join),
        of_raft(),
        of_intent(),
        of_gossip(),
        of_errands(),
        of_state(),
        of_app_data(),
        of_features(),
    ]
    path = PEERS / f"{VERSION}.json"
    kept = load(path) if path.exists() else {}
    said = {(one.kind, one.name): one for part in (*parts, of_api()) for one in part}
    save(path, list((said | kept).values()))


if __name__ == "__main__":
    main()
