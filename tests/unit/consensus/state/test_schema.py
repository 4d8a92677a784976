"""Schema versions: an older release stops at unknown commands, and a newer one waits for all nodes."""

from typing import Annotated, Any, ClassVar

import pytest

from consensus.founding import founding_write
from consensus.state.apply import apply
from consensus.state.cluster import ClusterState
from consensus.state.commands import (
    AdmitNode,
    BeginEpoch,
    Change,
    ChangeSettings,
    LabelNode,
    PutServices,
    RaiseSchema,
    RemoveNode,
    SpecEntry,
    decode_command,
    encode_command,
)
from consensus.state.commands import base as newest
from consensus.state.commands.base import OLDEST_WORKING_SCHEMA, SCHEMA
from consensus.state.schema import check_proposable, lagging_nodes, raisable_schema, schema_of
from consensus.state.snapshot import decode_snapshot
from orca.errors import NotAvailableError, PeerProtocolError
from orca.model.compatibility.fields import Since
from orca.model.ids import LogIndex, NodeId, RequestId
from orca.model.spec.service import ContainerImage, ServiceSpec
from orca.model.units import WallMs
from tests.support.consensus.desired_state import Cluster
from tests.support.consensus.state.command_builders import admit, done, refused

NEXT = SCHEMA + 1
AFTER_NEXT = SCHEMA + 2


class PaintNode(Change, frozen=True, kw_only=True, tag="paint_node"):
    """A command of a release to come."""

    since: ClassVar[int] = NEXT
    fields_since: ClassVar[dict[str, int]] = {"shade": AFTER_NEXT}

    node: NodeId
    shade: str = "plain"


class PaintedSpec(ServiceSpec, frozen=True, kw_only=True):
    """The spec of a release to come."""

    shade: Annotated[str, Since(NEXT)] = "plain"


def paint(**fields: Any) -> Any:
    return PaintNode(request_id=RequestId("p"), at_ms=WallMs(1), actor="ann", node=NodeId("n-1"), **fields)


@pytest.fixture
def knows_two_more(monkeypatch: pytest.MonkeyPatch) -> None:
    """This release is the one after the next."""
    monkeypatch.setattr(newest, "SCHEMA", AFTER_NEXT)


def test_command_needs_the_schema_of_what_it_uses() -> None:
    assert schema_of(paint()) == NEXT
    assert schema_of(paint(shade="dark")) == AFTER_NEXT


@pytest.mark.parametrize(("shade", "schema"), [("plain", OLDEST_WORKING_SCHEMA), ("dark", NEXT)])
def test_deploy_needs_the_schema_of_the_fields_that_its_specs_set(shade, schema) -> None:
    spec = PaintedSpec(name="web", source=ContainerImage(image="web"), shade=shade)
    deploy = PutServices(request_id="r", at_ms=1, actor="ann", entries=(SpecEntry(spec=spec, template="t"),))
    assert schema_of(deploy) == schema


def test_command_above_the_active_schema_is_not_proposed_and_names_lagging_nodes() -> None:
    cluster = Cluster()
    admit(cluster, "n-1", name="old")
    admit(cluster, "n-2", name="new", schema=AFTER_NEXT)
    with pytest.raises(NotAvailableError, match=rf"schema {NEXT}.*update old \(supports {SCHEMA}\), or remove"):
        check_proposable(cluster.state, paint())
    check_proposable(cluster.state, ChangeSettings(request_id=RequestId("r"), at_ms=WallMs(1), actor="ann"))


def test_command_above_the_active_schema_is_rejected_on_apply() -> None:
    cluster = Cluster()
    admit(cluster)
    before = cluster.image()
    outcome = apply(cluster.state, LogIndex(9), paint())
    assert outcome.error == "not_available"
    assert f"update n-1 (supports {SCHEMA})" in outcome.message
    assert cluster.image() == before


@pytest.mark.parametrize("schema", range(1, OLDEST_WORKING_SCHEMA))
def test_cluster_of_an_older_schema_only_finishes_its_upgrade(schema) -> None:
    cluster = Cluster()
    cluster.state.schema = schema
    admit(cluster, "n-1", schema=SCHEMA)
    admit(cluster, "n-2", name="away")
    stamp = {"request_id": "r", "at_ms": 1, "actor": "ann"}

    label = LabelNode(node="n-1", labels={"disk": "ssd"}, **stamp)
    with pytest.raises(NotAvailableError, match=rf"until its upgrade is finished; update away \(supports {schema}\)"):
        check_proposable(cluster.state, label)
    assert not cluster.apply(label).error, "the log of an older release has such entries"

    removal = RemoveNode(node="n-2", **stamp | {"request_id": "removal"})
    for command in (AdmitNode(node="n-1", name="n-1", at_ms=1), BeginEpoch(epoch=1, **stamp), removal):
        check_proposable(cluster.state, command)
    assert not cluster.apply(removal).error
    done(cluster, RaiseSchema, to=raisable_schema(cluster.state))
    check_proposable(cluster.state, label)


@pytest.mark.usefixtures("knows_two_more")
def test_schema_is_raised_when_every_node_knows_it_and_not_before() -> None:
    cluster = Cluster()
    assert raisable_schema(cluster.state) is None, "nobody is known yet"
    refused(cluster, "conflict", RaiseSchema, to=NEXT)
    admit(cluster, "n-1", schema=AFTER_NEXT)
    admit(cluster, "n-2", schema=SCHEMA)
    assert raisable_schema(cluster.state) is None
    assert lagging_nodes(cluster.state, NEXT) == ["n-2"]
    assert f"update n-2 (supports {SCHEMA})" in refused(cluster, "conflict", RaiseSchema, to=NEXT)
    admit(cluster, "n-2", schema=NEXT)
    assert raisable_schema(cluster.state) == NEXT, "the newest that all know, not the newest of all"
    done(cluster, RaiseSchema, to=NEXT)
    assert cluster.state.schema == NEXT
    assert raisable_schema(cluster.state) is None
    assert "already" in refused(cluster, "conflict", RaiseSchema, to=NEXT)
    check_proposable(cluster.state, paint())


def test_downgrade_below_the_active_schema_is_reported() -> None:
    cluster = Cluster()
    admit(cluster)
    older = AdmitNode(node=NodeId("n-1"), name="n-1", schema=SCHEMA - 1, at_ms=WallMs(1))
    outcome = cluster.apply(older)
    assert outcome.error == "conflict"
    assert "install a newer release" in outcome.message


def test_older_release_stops_at_the_schema_upgrade_entry(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("consensus.state.commands.base.SCHEMA", 1)
    payload = encode_command(RaiseSchema(request_id=RequestId("r"), at_ms=WallMs(1), actor="orca", to=2))
    with pytest.raises(PeerProtocolError, match=r"schema 2.*supports 1.*update this node"):
        decode_command(payload)


@pytest.mark.usefixtures("knows_two_more")
def test_newer_release_reads_the_schema_upgrade_entry() -> None:
    payload = encode_command(RaiseSchema(request_id=RequestId("r"), at_ms=WallMs(1), actor="orca", to=AFTER_NEXT))
    assert isinstance(decode_command(payload), RaiseSchema)


def test_default_fields_are_omitted_so_older_releases_can_decode() -> None:
    admit_node = AdmitNode(node=NodeId("n-1"), name="one", at_ms=WallMs(1))
    assert b"schema" not in encode_command(admit_node)
    assert b"release" not in encode_command(admit_node)


def test_omitted_settings_are_kept() -> None:
    cluster = Cluster()
    done(cluster, ChangeSettings, name="shop", voters=3)
    done(cluster, ChangeSettings, gossip_key_version=2)
    settings = cluster.state.settings
    assert (settings.name, settings.voters, settings.gossip_key_version) == ("shop", 3, 2)
    command = ChangeSettings(request_id=RequestId("r"), at_ms=WallMs(1), actor="ann", voters=None)
    assert not cluster.apply(decode_command(encode_command(command))).error
    assert cluster.state.settings.voters is None
    for voters in (0, 2, 9):
        refused(cluster, "invalid_request", ChangeSettings, voters=voters)
    refused(cluster, "invalid_request", ChangeSettings, name="")
    for version in (1, 2):
        refused(cluster, "conflict", ChangeSettings, gossip_key_version=version)  # a version is one key's
    refused(cluster, "conflict", ChangeSettings, gossip_key_removals=1)  # nobody was removed


def test_epoch_only_grows() -> None:
    cluster = Cluster()
    done(cluster, BeginEpoch, epoch=4)
    for epoch in (4, 3, 5_000):
        refused(cluster, "conflict", BeginEpoch, epoch=epoch)
    assert cluster.state.epoch == 4


def test_every_release_begins_with_the_same_state() -> None:
    """A replica that reads the log from its first entry must begin where all others began."""
    assert ClusterState().schema == 1


def test_new_cluster_starts_at_the_latest_schema() -> None:
    assert decode_snapshot(founding_write([NodeId("n-1")]).snapshot.payload) == ClusterState(schema=SCHEMA)
