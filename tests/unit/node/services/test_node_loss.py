"""Predictions for a lost node, and whether the scheduler then does what they say."""

import pytest
from msgspec.structs import replace

from consensus.postgres.group import GroupPhase
from consensus.raft.config import RaftConfig
from consensus.state.queries.volumes.locations import volumes_on
from consensus.state.records.backup_repository import ItemStatus, RepositoryRecord, RepositorySettings, RepositoryStatus
from consensus.state.records.backups import BackupRecord, BackupsRecord, SavedVolume
from consensus.state.records.volume_transfers import FileStandbyRecord, VolumeRef
from consensus.state.records.volumes import VolumeLocation
from gossip.swim.config import ORCA, WAN
from node.services.node_loss.report import predict_losses
from node.services.node_loss.scenario import ClusterFacts
from orca.model.events import Severity
from orca.model.postgres import MemberFault, PostgresReport, PostgresRole, PostgresSpec, Priority
from orca.model.replicas.allocation import Phase
from orca.model.spec.service import (
    DependencySpec,
    DisconnectSpec,
    FileSpec,
    PlacementSpec,
    PortSpec,
    Resources,
    ServiceMode,
    SingletonSpec,
)
from tests.support.consensus.desired_state import make_spec
from tests.unit.consensus.scheduler.three_nodes import GROUPS, ThreeNodes, volumes

NODES = ("n-a", "n-b", "n-c")
DATABASE = make_spec("db", image="postgres:15", mounts=volumes("data"))
LARGE = Resources(cpu_milli=3000)


def predict(cluster, node, projects=(), **changes):
    settings = {"voters": frozenset(NODES), "leader": None, "swim": ORCA, "raft": RaftConfig()} | changes
    facts = ClusterFacts(state=cluster.state, observed=cluster.observed, now_ms=cluster.at_ms, **settings)
    before = cluster.state.freeze(), dict(cluster.statuses), dict(cluster.departed)
    (loss,) = predict_losses(facts, [node], projects)
    assert (cluster.state.freeze(), cluster.statuses, cluster.departed) == before
    return loss


def about(loss, topic="service"):
    return {one.subject: one for one in loss.impacts if one.topic.value == topic}


WORKLOADS = GROUPS | {
    "stateless": (make_spec("a"), make_spec("b", replicas=3), make_spec("c", mode=ServiceMode.GLOBAL)),
    "full": tuple(make_spec(name, resources=LARGE) for name in "abc"),
    "preempting": (
        make_spec("a", resources=LARGE, priority=90, preempts=True),
        *(make_spec(name, resources=LARGE) for name in "bc"),
    ),
    "pinned": (
        make_spec("a", placement=PlacementSpec(node="a")),
        make_spec("b", disconnect=DisconnectSpec(replace_after_s=None)),
    ),
}


@pytest.mark.parametrize("node", NODES)
@pytest.mark.parametrize("workload", WORKLOADS)
def test_services_that_stay_down_are_those_that_the_scheduler_leaves_down(workload, node):
    cluster = ThreeNodes.running(*WORKLOADS[workload])
    loss = predict(cluster, node)
    cluster.power_off(node)
    cluster.run_for(20)
    down = {one.name for one in WORKLOADS[workload] if not cluster.live(one.name)}
    assert {name for name, one in about(loss).items() if one.stays_down} == down
    assert loss.has_room == (workload not in {"full", "preempting"})
    assert not down or any(one.fix for one in loss.impacts)
    for name, one in about(loss).items():
        assert not one.down_s or one.message.endswith(f" on {cluster.hosts(name)[0][2:]}")


@pytest.mark.parametrize(
    ("fields", "settings", "down_s"),
    [
        ({}, {}, 8),
        ({}, {"swim": WAN}, 49),
        ({"disconnect": DisconnectSpec(replace_after_s=60)}, {}, 65),
        ({"singleton": SingletonSpec(lease_s=40)}, {}, 43),
        ({"replicas": 2}, {}, 0),
    ],
)
def test_outage_follows_the_settings(fields, settings, down_s):
    cluster = ThreeNodes.running(make_spec(**fields))
    assert predict(cluster, cluster.hosts()[0], **settings).down_s == down_s


def test_outage_includes_the_measured_start():
    cluster = ThreeNodes.running(make_spec())
    (one,) = cluster.live()
    cluster.statuses[one.id] = replace(cluster.statuses[one.id], started_at_ms=1000, ready_since_ms=41_000)
    assert predict(cluster, one.node).down_s == 48


def test_outage_spreads_to_dependents_even_in_a_cycle():
    cluster = ThreeNodes.running(
        DATABASE,
        make_spec("app", replicas=3, env={"DB": "postgres://u@db/x", "BACK": "http://web"}),
        make_spec("web", replicas=3, depends_on=(DependencySpec("app"),)),
        make_spec("spare", replicas=3, env={"DB_HOST": "db"}, depends_on=(DependencySpec("db", is_required=False),)),
    )
    found = about(predict(cluster, cluster.hosts("db")[0]))
    assert {name for name, one in found.items() if one.stays_down} == {"db", "app", "web"}
    assert "postgres: {standbys: 2}" in found["db"].fix


def test_second_loss_ends_the_quorum_and_stops_singletons_elsewhere():
    lone = make_spec("lone", singleton=SingletonSpec(), placement=PlacementSpec(node="a"))
    cluster = ThreeNodes.running(lone, make_spec(replicas=3))
    cluster.power_off("n-c")
    cluster.run_for(20)
    loss = predict(cluster, "n-b")
    assert (loss.keeps_quorum, loss.impacts[0].fix) == (False, "repair or replace c")
    assert {name: one.severity for name, one in about(loss).items()} == {
        "lone": Severity.ERROR,
        "web": Severity.WARNING,
    }
    assert predict(cluster, "n-c").severity is Severity.INFO


def test_only_copies_on_other_living_hosts_count():
    cluster = ThreeNodes.running(replace(DATABASE, placement=PlacementSpec(node="a")))

    def age_s(backup_place):
        made = BackupRecord(at_ms=cluster.at_ms - 90_000, node="n-a", place=backup_place, size_bytes=1)
        cluster.state.backups = BackupsRecord(made=(made,), volumes={"default/data@n-a": SavedVolume(made=made)})
        return about(predict(cluster, "n-a"), "data")["volume default/data"].copy_age_s

    assert age_s("/backups/x.age") is None
    assert about(predict(cluster, "n-a"), "backup")
    assert age_s("/usr/bin/rclone: orca-x.age") == 90
    ends = {"source": "n-a", "source_name": "a", "target": "n-b", "target_name": "b"}
    times = {"interval_ms": 1, "pause_max_ms": 1, "since_ms": 0, "data_at_ms": cluster.at_ms - 20_000}
    cluster.state.standbys["s"] = FileStandbyRecord(id="s", volumes=(VolumeRef(id="default/data"),), **ends, **times)
    assert age_s("rclone: orca-x.age") == 20
    cluster.power_off("n-b")
    assert age_s("/backups/x.age") is None


def test_replica_needs_its_files_on_another_node_and_leaves_its_port_behind():
    digest = f"sha256:{1:064}"
    cluster = ThreeNodes.running(make_spec(files=(FileSpec("/f", digest),), ports=(PortSpec(25, host_port=25),)))
    (node,) = cluster.hosts()
    alone, copied = (predict(cluster, node, holders={digest: nodes}) for nodes in ({node}, set(NODES)))
    assert (about(alone)["web"].stays_down, list(about(alone, "image"))) == (True, ["web"])
    assert (about(copied)["web"].stays_down, list(about(copied, "image"))) == (False, [])
    assert "25/tcp" in about(copied, "port")["web"].message


def test_limited_caller_learns_nothing_about_other_projects():
    cluster = ThreeNodes.running(DATABASE)
    (node,) = cluster.hosts("db")
    assert predict(cluster, node, ["shop"]) == predict(ThreeNodes.running(make_spec(replicas=0)), node)
    assert predict(cluster, node, ["default"]) == predict(cluster, node)


def replicated(**settings):
    """Return a cluster whose standbys all stream, and its members with the primary first."""
    cluster = ThreeNodes.running(make_spec(replicas=0))
    cluster.put(replace(DATABASE, postgres=PostgresSpec(**settings)))
    cluster.think_all()
    cluster.state.leftovers.clear()
    cluster.think_all()
    return cluster, start_streaming(cluster, DATABASE.id)


def start_streaming(cluster, service):
    """Return the members of a database with the primary first, once all standbys stream."""
    group = cluster.state.postgres[service]
    copies = {node: node for node in group.members if node != group.primary}
    cluster.state.postgres[service] = replace(
        group,
        phase=GroupPhase.SERVING,
        primary_copy=group.primary,
        synchronous=copies,
        guarantors=copies,
        is_protected=True,
    )
    for one in cluster.state.allocations_of(service):
        role = PostgresRole.STANDBY if one.node in copies else PostgresRole.PRIMARY
        report = PostgresReport(
            group=group.id, version=group.version, role=role, copy=one.node, lags=dict.fromkeys(copies, 0)
        )
        cluster.report(one.id, Phase.RUNNING, is_ready=True, postgres=report)
    return [group.primary, *copies]


@pytest.mark.parametrize(
    ("settings", "down_s"),
    [({}, [10, 0, 0]), ({"standbys": 1}, [22, 22]), ({"standbys": 1, "prefer": Priority.AVAILABILITY}, [10, 10])],
)
def test_replicated_database_loses_no_data_with_any_member(settings, down_s):
    cluster, members = replicated(**settings)
    losses = [predict(cluster, node) for node in members]
    assert [one.down_s for one in losses] == down_s
    assert all(one.has_room and one.severity is not Severity.ERROR for one in losses)
    assert not any(volumes_on(cluster.state, node) for node in members)


@pytest.mark.parametrize("has_reserve", [True, False])
def test_full_standby_follows_a_new_primary_only_with_its_reserve(has_reserve):
    cluster, (primary, healthy, full) = replicated()
    group = cluster.state.postgres[DATABASE.id]
    cluster.state.postgres[DATABASE.id] = replace(group, synchronous={healthy: healthy}, guarantors={healthy: healthy})
    (replica,) = (allocation for allocation in cluster.live("db") if allocation.node == full)
    report = PostgresReport(
        group=group.id, role=PostgresRole.STANDBY, copy=full, fault=MemberFault.DISK_FULL, has_reserve=has_reserve
    )
    cluster.report(replica.id, Phase.RUNNING, is_ready=True, postgres=report)
    assert about(predict(cluster, primary))["db"].stays_down is not has_reserve


def test_primary_whose_standbys_may_lack_commits_stays_down_and_loses_data():
    cluster, (primary, *_) = replicated()
    cluster.state.postgres[DATABASE.id] = replace(cluster.state.postgres[DATABASE.id], is_protected=False)
    loss = predict(cluster, primary)
    assert about(loss)["db"].stays_down
    assert about(loss, "data")["volume default/data"].loses_data
    assert volumes_on(cluster.state, primary)


@pytest.mark.parametrize(
    ("settings", "backup_at_ms", "command"),
    [
        (None, None, "orca backup repository URL"),
        (RepositorySettings(url="/r"), 1, "orca backup repository URL"),
        (RepositorySettings(url="s3:h/b", is_off_hosts=True), None, "orca backup now"),
        (RepositorySettings(url="s3:h/b", is_off_hosts=True), 1, "orca backup repository --every"),
        (RepositorySettings(url="s3:h/b", is_off_hosts=True, exclude=("*",)), None, "orca volume standby"),
    ],
)
def test_volume_that_cannot_fail_over_is_sent_to_backups_unless_they_leave_it_out(settings, backup_at_ms, command):
    placement = PlacementSpec(copies_per_node_max=1)
    cluster = ThreeNodes.running(make_spec(replicas=2, mounts=volumes("data"), placement=placement))
    record = cluster.state.volumes["default/data"]
    locations = tuple(VolumeLocation(node=one.node, node_name=one.node[2:], fingerprint="x") for one in record.homes)
    cluster.state.volumes[record.id] = replace(record, locations=locations)
    if settings is not None:
        status = RepositoryStatus(copies=(ItemStatus(volume=record.id, copy="1", at_ms=backup_at_ms),))
        repository = RepositoryRecord(settings=settings, since_ms=1, runner="n-a", status=status)
        cluster.state.backups = BackupsRecord(repository=repository)

    (impact,) = about(predict(cluster, cluster.hosts("web")[0]), "data").values()
    assert command in impact.fix


@pytest.mark.parametrize("prefer", Priority)
def test_departure_of_the_last_standby_stops_a_durable_database(prefer):
    cluster, (primary, standby) = replicated(standbys=1, prefer=prefer)
    assert not predict(cluster, standby).stopped_writes

    cluster.nodes = tuple(node for node in cluster.nodes if node.id in {primary, standby})
    stopped = predict(cluster, standby, voters=frozenset({primary})).stopped_writes
    assert any("postgres.prefer" in impact.fix for impact in stopped) is (prefer is Priority.DURABILITY)
