"""Advice during an outage names a command that works in that situation, and never one that loses more than needed."""

from consensus.state.queries.services.releases import is_safe_rollback, suggested_rollback
from consensus.state.queries.volumes.locations import describe_losses
from consensus.state.records.backup_repository import ItemStatus, RepositoryRecord, RepositorySettings, RepositoryStatus
from consensus.state.records.backups import BackupsRecord
from node.alerts.diagnosis.cluster_reader import ClusterReader
from node.services.views import service_view
from orca.model.postgres import PostgresSpec
from tests.unit.consensus.volume_cluster import A, VolumeCluster, database


def reader(cluster):
    return ClusterReader(lambda: cluster.state, tuple, lambda: cluster.observed.nodes, set, set)


def advice(cluster):
    """Return what both the status and the alerts say."""
    view = service_view(
        cluster.state.freeze(), cluster.record(), cluster.statuses, "", cluster.copies(), cluster.observed.nodes
    )
    assert reader(cluster).recovery(view.id) == view.recovery
    return view.recovery


def test_standby_is_promoted_with_the_time_of_its_data():
    cluster = VolumeCluster.running()
    cluster.set_standby()
    assert not advice(cluster)
    cluster.lose("a")
    assert "`orca volume promote default/data`" in advice(cluster)
    assert "loses every write after 1970-01-01T00:00:00Z" in advice(cluster)
    assert "accept-empty" not in advice(cluster)
    cluster.begin_promotion()
    assert "is being promoted" in advice(cluster)


def test_standby_that_is_down_is_waited_for():
    cluster = VolumeCluster.running()
    cluster.set_standby()
    cluster.lose("a")
    cluster.lose("b")
    assert "once b is back" in advice(cluster)


def test_without_a_complete_standby_the_node_is_removed_before_the_restore():
    cluster = VolumeCluster.running()
    cluster.set_standby(is_refreshed=False)
    cluster.lose("a")
    assert "`orca nodes rm a --force`, and run `orca backup restore FILE --on c`" in advice(cluster)
    assert "promote" not in advice(cluster)


def test_removed_node_needs_only_the_restore():
    cluster = VolumeCluster.running()
    cluster.remove_node(A)
    assert "`orca backup restore FILE --on b`" in advice(cluster)
    assert "nodes rm" not in advice(cluster)


def test_rollback_that_undoes_replication_or_leaves_data_behind_is_not_suggested():
    assert not is_safe_rollback(database(postgres=PostgresSpec()), database())
    cluster = VolumeCluster.running()
    cluster.deploy(database(image="web:2"))
    assert suggested_rollback(cluster.state, "default/web").command == "orca rollback web"
    cluster.deploy(database("data", "uploads"))
    assert suggested_rollback(cluster.state, "default/web") is None


def test_lost_volume_needs_a_backup_file_only_if_the_repository_lacks_it():
    cluster = VolumeCluster.running()
    cluster.remove_node(A)
    spec = cluster.record().spec
    assert "`orca backup restore FILE --on NODE`" in describe_losses(cluster.state, spec)

    status = RepositoryStatus(copies=(ItemStatus(volume="default/data", copy="1", at_ms=1),))
    repository = RepositoryRecord(settings=RepositorySettings(url="/r"), since_ms=1, runner="n-b", status=status)
    cluster.state.backups = BackupsRecord(repository=repository)
    assert "`orca backup restore --volume default/data --on NODE`" in describe_losses(cluster.state, spec)
