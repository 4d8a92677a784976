"""A node that was off until its certificate expired makes itself a new one, and its peers take it."""

from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest
from msgspec.structs import replace

from consensus.driver import ReplicaDriver
from node.cluster.pki.certificate_and_key_rotation import PkiController
from node.cluster.pki.cluster_ca import CERTIFICATE_MS, fingerprint_of
from node.cluster.pki.local_key_store import KeyStore, make_keys
from node.core.tasks.wakeup import Wakeup
from node.store.data_directory import DataDirectory
from node.store.lmdb_environment import Environment
from orca.errors import ForbiddenError
from orca.model.ids import NodeId
from tests.support.consensus.desired_state import CountingIds
from tests.support.node.cluster.pki.cluster import NOW_MS, Member, certify, make_ca

LATER_MS = NOW_MS + CERTIFICATE_MS + 60_000


def keeper_of(member: Member, environment: Environment) -> PkiController:
    """What looks after the certificate; the parts of the node that it needs for other things are not there."""
    absent = cast("Any", None)
    membership = cast("Any", SimpleNamespace(ring=None))
    return PkiController(
        kept=KeyStore(environment),
        credentials=member.credentials,
        data_keys=member.data_keys,
        issuer=member.issuer,
        service=absent,
        replica=cast("ReplicaDriver", member.replica),
        mesh=absent,
        membership=membership,
        clock=member.clock,
        ids=CountingIds(),
        others=lambda: (),
        fed_age_s=lambda: 0.0,
        decided=Wakeup(),
    )


async def test_expired_certificate_is_renewed_by_the_node_itself_and_kept(tmp_path: Path) -> None:
    member = Member()
    member.clock.wall_ms = LATER_MS
    with pytest.raises(ForbiddenError, match="expired at"):
        member.credentials.authorize(member.certificate)
    with DataDirectory.open(tmp_path / "data") as directory, Environment.open(directory) as environment:
        keeper = keeper_of(member, environment)
        assert keeper._certificate_due_s() <= 0
        await keeper._renew()
        kept = KeyStore(environment).own()
    renewed = member.credentials.own.certificate
    assert kept is not None
    assert kept.certificate == renewed
    assert keeper._certificate_due_s() > 0
    listed = [one.fingerprint for one in member.state.nodes[member.keys.node].certificates]
    assert fingerprint_of(renewed) in listed
    assert member.credentials.authorize(renewed) == member.keys.node


def test_peers_take_a_late_renewal_before_it_is_listed_for_the_nodes_own_key_only() -> None:
    member = Member()
    member.clock.wall_ms = NOW_MS
    with pytest.raises(ForbiddenError, match="no longer valid"):
        member.credentials.authorize(certify(member.authority, member.keys))
    member.clock.wall_ms = LATER_MS
    renewed = certify(member.authority, member.keys, LATER_MS)
    assert member.credentials.authorize(renewed) == member.keys.node
    stolen = certify(member.authority, make_keys(member.keys.node), LATER_MS)
    forged = certify(make_ca(at_ms=LATER_MS), member.keys, LATER_MS)
    unknown = certify(member.authority, make_keys(NodeId("n-unknown")), LATER_MS)
    for certificate in (stolen, forged, unknown):
        with pytest.raises(ForbiddenError):
            member.credentials.authorize(certificate)


async def test_certificate_from_the_future_is_accepted_until_its_node_has_replaced_it(tmp_path: Path) -> None:
    member = Member()
    member.clock.wall_ms += 60_000
    future = certify(member.authority, member.keys, LATER_MS)
    member.credentials.own = replace(member.credentials.own, certificate=future)
    assert member.credentials.authorize(future) == member.keys.node
    with pytest.raises(ForbiddenError):
        member.credentials.authorize(certify(member.authority, make_keys(member.keys.node), LATER_MS))

    with DataDirectory.open(tmp_path / "data") as directory, Environment.open(directory) as environment:
        await keeper_of(member, environment)._check_certificate()
    assert member.credentials.lifetime().not_before_ms < NOW_MS
    assert member.credentials.authorize(member.credentials.own.certificate) == member.keys.node


def test_certificate_of_an_expired_ca_is_rejected() -> None:
    member = Member()
    member.clock.wall_ms += 50 * CERTIFICATE_MS
    with pytest.raises(ForbiddenError, match="CA has expired"):
        member.credentials.authorize(certify(member.authority, member.keys, member.clock.wall_ms))
