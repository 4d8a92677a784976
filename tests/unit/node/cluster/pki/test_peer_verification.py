"""Peer certificate verification, and the reasons for rejection."""

import msgspec
import pytest

from consensus.state.commands import LeaveNode, RecordCertificate, RemoveNode
from node.cluster.pki.certificate_issuer import certificate_record
from node.cluster.pki.cluster_ca import BACKDATED_MS, CERTIFICATE_MS, cross_sign, is_signed_by, load_certificate
from node.cluster.pki.local_key_store import NodeKeys, make_keys
from node.cluster.pki.peer_verification import verify_certificate
from orca.errors import ForbiddenError
from orca.model.ids import ClusterId, NodeId, RequestId
from orca.model.units import WallMs
from tests.support.node.cluster.pki.cluster import CLUSTER, NOW_MS, Member, certify, make_ca, order
from tests.unit.node.cluster.pki.test_join_protocol import join


def judge(
    member: Member, certificate: bytes, *, at_ms: int = NOW_MS, is_current: bool = True, anchors: tuple[bytes, ...] = ()
) -> NodeId:
    return verify_certificate(
        certificate,
        member.state,
        anchors or (member.authority.certificate,),
        cluster=CLUSTER,
        now_ms=WallMs(at_ms),
        is_current=is_current,
    )


def refused(member: Member, certificate: bytes, **more: object) -> str:
    with pytest.raises(ForbiddenError) as caught:
        judge(member, certificate, **more)  # type: ignore[arg-type]
    return caught.value.message


async def joined(member: Member) -> tuple[NodeKeys, bytes]:
    what = order(member.make_token())
    answer = await join(member, what)
    return what.keys, answer.certificate


async def test_listed_certificate_is_valid_until_it_expires_even_if_the_clock_is_set_back() -> None:
    member = Member()
    keys, certificate = await joined(member)
    assert judge(member, certificate) == keys.node
    set_back_ms = NOW_MS - BACKDATED_MS - 1000
    assert judge(member, certificate, at_ms=set_back_ms) == keys.node
    early = refused(member, certify(member.authority, keys), at_ms=set_back_ms, is_current=False)
    assert "not valid until" in early
    assert "date -u" in early
    late = refused(member, certificate, at_ms=NOW_MS + CERTIFICATE_MS + 1000)
    assert "expired at" in late
    assert "token" in late


async def test_unlisted_certificate_from_our_ca_is_invalid() -> None:
    member = Member()
    stolen = certify(member.authority, make_keys(NodeId("n-thief")))
    assert "is not a node" in refused(member, stolen)
    keys, _ = await joined(member)
    unlisted = certify(member.authority, keys)
    assert "no longer valid" in refused(member, unlisted)


def test_certificate_of_another_cluster_is_named_as_such() -> None:
    member, other = Member(), Member(ClusterId("c-other"))
    assert "belongs to cluster c-other" in refused(member, other.certificate)
    fake = make_ca()
    assert "is not a node" in refused(member, certify(fake, make_keys(NodeId("n-x"))))
    assert "does not name a cluster node" in refused(member, member.authority.certificate)
    assert "cannot parse" in refused(member, b"\x30\x03abc")


async def test_removed_node_is_rejected_even_by_a_peer_with_little_state() -> None:
    member = Member()
    keys, certificate = await joined(member)
    command = RemoveNode(request_id=RequestId("r"), at_ms=WallMs(NOW_MS), actor="ann", node=keys.node)
    assert not member.state_machine.apply(command).error
    for is_current in (True, False):
        assert "was removed from this cluster by ann" in refused(member, certificate, is_current=is_current)


async def test_departed_node_is_rejected() -> None:
    member = Member()
    keys, certificate = await joined(member)
    command = LeaveNode(request_id=RequestId("r"), at_ms=WallMs(NOW_MS + 1), actor="x", node=keys.node)
    assert not member.state_machine.apply(command).error
    assert "is not a node" in refused(member, certificate)
    assert "is not a node" in refused(member, certificate, is_current=False), "it knows of the leaving"


async def test_stale_node_trusts_only_certificates_newer_than_its_state() -> None:
    member = Member()
    keys, _ = await joined(member)
    newer = certify(member.authority, keys, NOW_MS + 60_000)
    assert "no longer valid" in refused(member, newer, at_ms=NOW_MS + 60_000)
    assert judge(member, newer, at_ms=NOW_MS + 60_000, is_current=False) == keys.node
    older = certify(member.authority, keys, NOW_MS - 60_000)
    assert "no longer valid" in refused(member, older, is_current=False)


async def test_only_certificates_of_a_trusted_ca_are_valid_after_rotation() -> None:
    member = Member()
    keys, certificate = await joined(member)
    newer = make_ca()
    assert "no longer trusts" in refused(member, certificate, anchors=(newer.certificate,))
    renewed = certify(newer, keys)
    command = RecordCertificate(
        request_id=RequestId("r"),
        at_ms=WallMs(NOW_MS),
        actor="x",
        node=keys.node,
        certificate=certificate_record(renewed, newer.fingerprint),
    )
    assert not member.state_machine.apply(command).error
    assert judge(member, renewed, anchors=(newer.certificate,)) == keys.node


def test_cross_certificate_leads_from_the_newer_ca_to_the_older() -> None:
    older, newer = make_ca(), make_ca()
    cross = load_certificate(cross_sign(older, newer, serial=7, at_ms=NOW_MS))
    leaf = load_certificate(certify(newer, make_keys(NodeId("n-x"))))
    assert is_signed_by(cross, load_certificate(older.certificate))
    assert is_signed_by(leaf, cross)
    assert is_signed_by(leaf, load_certificate(newer.certificate))
    assert not is_signed_by(leaf, load_certificate(older.certificate))
    assert msgspec.structs.asdict(older)["cluster"] == CLUSTER
