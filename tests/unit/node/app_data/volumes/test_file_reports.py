"""What the cluster does when a node reports a write to a single file, or a conflict after a replica has stopped."""

import pytest
from msgspec.structs import replace

from consensus.state.commands import DrainNode
from consensus.state.commands.volumes import KeepWrittenFile, ReportFileConflict
from consensus.state.queries.volumes.groups import owners
from node.app_data.volumes.sent_files.written_files import with_unwritten_files
from node.services.previews.preparation import prepare_deploy
from orca.model.deploys.requests import DeployRequest
from orca.model.failover.settings import FailoverSpec
from orca.model.previews import CopyRequest
from orca.model.sources.bundle_labels import with_bundle_labels
from orca.model.sources.sent_files import FilesLabel, with_files_labels
from orca.model.spec.rollout import JobSpec
from orca.model.spec.service import PlacementSpec
from orca.model.volumes.storage import pinned_volumes
from tests.support.consensus.desired_state import make_spec
from tests.unit.consensus.volume_cluster import VolumeCluster
from tests.unit.node.app_data.volumes.cluster import bind, stateful

PATH, TARGET = "/projects/default/app.conf", "/etc/app.conf"
BLOB, BUNDLE = f"sha256:{1:064}", f"sha256:{2:064}"


def configured(name="web", **fields):
    """Return a spec as the CLI sends it for `./app.conf:/etc/app.conf`."""
    spec = make_spec(name, mounts=(bind(PATH, TARGET),), **fields)
    return with_bundle_labels(with_files_labels(spec, {TARGET: FilesLabel(BLOB)}), {TARGET: BUNDLE})


def running(*specs):
    cluster = VolumeCluster.running(make_spec("other"))
    cluster.deploy(*with_unwritten_files(cluster.state, specs))
    return cluster


def report_write(cluster, node):
    cluster.do(KeepWrittenFile, project="default", path=PATH, node=node)
    cluster.settle()


def test_replicas_spread_until_one_writes_the_file_and_then_join_it_for_good():
    cluster = running(configured(replicas=2))
    first, writer = cluster.copies("default/web")
    assert first.node != writer.node

    report_write(cluster, writer.node)
    assert cluster.where() == [writer.node] * 2
    assert writer in cluster.copies("default/web")
    assert all(pinned_volumes(revision.spec) for revision in cluster.state.services["default/web"].revisions)
    assert pinned_volumes(*with_unwritten_files(cluster.state, [configured(image="web:2")]))


def test_replica_returns_to_a_file_that_its_predecessor_wrote_as_a_drain_stopped_it():
    cluster = running(configured())
    (former,) = cluster.where()
    cluster.order(DrainNode, node=former)
    assert former not in cluster.where()
    report_write(cluster, former)
    assert cluster.where() == [former]


def test_replicas_that_may_not_share_a_node_keep_running_with_their_own_files():
    cluster = running(configured(replicas=2, placement=PlacementSpec(copies_per_node_max=1)))
    before = cluster.copies("default/web")
    report_write(cluster, before[0].node)
    assert cluster.copies("default/web") == before
    (record,) = cluster.state.volumes.values()
    assert sorted(owners(record)) == sorted(cluster.where())


@pytest.mark.parametrize(
    "specs",
    [[configured(failover=FailoverSpec())], [configured(), make_spec("worker", mounts=(bind(PATH, TARGET),))]],
    ids=["failover", "another service has it as data"],
)
def test_file_is_data_from_the_start(specs):
    assert all(map(pinned_volumes, with_unwritten_files(VolumeCluster.running().state, specs)))


def test_preview_gets_a_writable_copy_of_its_own():
    cluster = running(configured())
    spec = replace(cluster.state.services["default/web"].spec, project="trial")
    request = DeployRequest(specs=(spec,), copy=CopyRequest(source="default"))
    (mount,) = prepare_deploy(cluster.state, request, cluster.at_ms).request.specs[0].mounts
    assert (mount.content, mount.read_only) == (BUNDLE, False)


@pytest.mark.parametrize("migration", [None, JobSpec(command=("migrate",))])
def test_conflict_brings_the_old_revision_back_and_starts_no_migration(migration):
    old, new = stateful("bind"), stateful("bind", 2)
    cluster = VolumeCluster.running(old)
    cluster.put(replace(new, deploy=replace(new.deploy, before=migration)))
    for _ in range(2):  # each replica that tries to start reports it
        cluster.do(ReportFileConflict, revisions={"default/web": 2}, message="the app is using app.db")

    record = cluster.state.services["default/web"]
    assert (record.current.revision, record.spec.source.image) == (3, "web:1")
    assert "the app is using app.db" in record.rollout.message
    assert migration is None or cluster.state.services["default/web-before"].is_stopped
