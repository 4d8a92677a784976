"""The revision that serves keeps its failover while an update is stuck, and is never brought back."""

import pytest
from msgspec.structs import replace

from consensus.state.commands import DrainNode
from orca.model.replicas.allocation import Phase
from orca.model.services.views import RolloutState
from orca.model.spec.rollout import JobSpec
from orca.model.spec.service import DependencyCondition, DependencySpec, MountSpec, PlacementSpec, PortSpec, RestartSpec
from tests.support.consensus.desired_state import make_spec
from tests.unit.consensus.scheduler.rollouts import NEVER
from tests.unit.consensus.scheduler.three_nodes import ThreeNodes

MIGRATED = (DependencySpec(service="migrate", condition=DependencyCondition.COMPLETED),)
NFS = {"mounts": (MountSpec(target="/data", source="data", shared=True),)}
KINDS = {"one": {}, "three": {"replicas": 3}, "stop-first": {"ports": (PortSpec(port=80, host_port=8080),)}}
FAULTS = {
    "power": ThreeNodes.power_off,
    "docker": ThreeNodes.stop_docker,
    "removal": ThreeNodes.remove_node,
    "drain": lambda cluster, node: cluster.order(DrainNode, node=node),
}


def release(number, web=None, **fields):
    migrate = make_spec("migrate", f"migrate:{number}", restart=NEVER)
    return migrate, make_spec(image=f"web:{web or number}", depends_on=MIGRATED, **fields)


def running(**fields):
    cluster = ThreeNodes.running(*release(1, **fields))
    cluster.bad_images |= {"migrate:2", "migrate:3", "web:4"}
    return cluster


@pytest.mark.parametrize("web", [1, 2], ids=["unchanged", "updated"])
@pytest.mark.parametrize("fault", FAULTS)
@pytest.mark.parametrize("kind", KINDS)
def test_old_revision_fails_over_after_a_failed_migration(kind, fault, web):
    cluster = running(**KINDS[kind])
    before, node = cluster.images(), cluster.hosts()[0]
    cluster.deploy(*release(2, web, **KINDS[kind]))
    FAULTS[fault](cluster, node)
    cluster.settle()
    assert cluster.images() == before
    assert node not in cluster.hosts()
    cluster.deploy(*release(5, **KINDS[kind]))
    assert cluster.images() == ["web:5"] * len(before)


@pytest.mark.parametrize("fields", [*KINDS.values(), NFS])
def test_returning_host_leaves_no_duplicate_after_two_failed_migrations(fields):
    cluster = running(**fields)
    before, node = cluster.images(), cluster.hosts()[0]
    cluster.deploy(*release(2, **fields))
    cluster.deploy(*release(3, **fields))
    for step in (cluster.power_off, cluster.power_on):
        step(node)
        cluster.settle()
        assert cluster.images() == before


def test_slow_replacement_of_the_old_revision_starts_beside_an_unready_new_one():
    cluster = ThreeNodes.running(make_spec())
    (node,) = cluster.hosts()
    cluster.put(make_spec(image="web:2"))
    cluster.think_all()
    cluster.power_off(node)
    cluster.at_ms += 5000
    cluster.think_all()
    starting = cluster.live()
    for one in starting:
        cluster.report(one.id, Phase.STARTING)
    cluster.think_all()
    assert cluster.live() == starting
    assert cluster.images() == ["web:1", "web:2"]


@pytest.mark.parametrize("phase", [Phase.STARTING, Phase.RUNNING, Phase.BACKOFF])
@pytest.mark.parametrize("replicas", [1, 3])
def test_old_replica_that_starts_after_a_reboot_outlasts_a_release_that_crashes(replicas, phase):
    cluster = ThreeNodes.running(make_spec(replicas=replicas))
    cluster.bad_images.add("web:2")
    old = cluster.live()
    for replica in old:
        # A daemon that has just started does not know that its replicas have been ready before.
        cluster.statuses[replica.id] = replace(
            cluster.statuses[replica.id], phase=phase, is_ready=False, ready_since_ms=None
        )

    cluster.at_ms += 1000
    cluster.put(make_spec(image="web:2", replicas=replicas))
    cluster.think_all()
    assert set(old) <= set(cluster.live())


def test_old_revision_fails_over_after_a_release_that_crashes():
    cluster = running()
    (node,) = cluster.hosts()
    cluster.deploy(*release(4))
    assert cluster.record().rollout.state is RolloutState.FAILED
    cluster.power_off(node)
    cluster.settle()
    assert cluster.images() == ["web:1", "web:4"]


def test_old_revision_that_cannot_be_placed_does_not_hold_up_the_update():
    cluster = ThreeNodes.running(make_spec(replicas=2, placement=PlacementSpec(node="a")))
    cluster.power_off("n-a")
    cluster.settle()
    cluster.deploy(make_spec(image="web:2", replicas=2, placement=PlacementSpec(node="b")))
    assert cluster.images() == ["web:2"] * 2


def test_service_that_was_stopped_for_the_migration_stays_down():
    cluster = running()
    cluster.stop("default/web")
    cluster.settle()
    for number in (2, 3):
        cluster.deploy(*release(number))
        assert cluster.images() == []


def test_old_revision_does_not_return_to_data_that_a_newer_one_has_opened():
    cluster = running(**NFS)
    cluster.deploy(*release(4, **NFS))
    cluster.power_off(*cluster.hosts())
    cluster.settle()
    assert "web:1" not in cluster.images()
    cluster.deploy(*release(2, **NFS))
    assert "web:1" not in cluster.images()


@pytest.mark.parametrize("fault", FAULTS)
def test_finished_one_shot_of_the_old_revision_does_not_run_again(fault):
    one_shot = {"restart": RestartSpec(may_finish=True)}
    cluster = running(**one_shot)
    (seed,) = cluster.live()
    cluster.report(seed.id, Phase.COMPLETED)
    cluster.deploy(*release(2, **one_shot))
    FAULTS[fault](cluster, seed.node)
    cluster.settle()
    assert cluster.live() in ([], [seed])


@pytest.mark.parametrize("before", [None, JobSpec(command=("migrate",))], ids=["dependency", "job"])
def test_old_revision_stays_off_converted_data_after_the_newer_one_is_gone(before):
    cluster = running(**NFS)
    cluster.deploy(*release(4, **NFS))
    cluster.deploy(*release(2, 4, deploy={"before": before}, **NFS)[: 2 if before else 1])
    for node in cluster.hosts():
        cluster.remove_node(node)
    assert "web:1" not in cluster.images()


def test_writer_is_drained_after_two_failed_migrations():
    cluster = running(**NFS)
    (node,) = cluster.hosts()
    for number in (2, 3):
        cluster.deploy(*release(number, **NFS))
    cluster.order(DrainNode, node=node)
    assert (cluster.images(), node in cluster.hosts()) == (["web:1"], False)


@pytest.mark.parametrize("kind", KINDS)
def test_update_names_the_failed_migration_that_it_waits_for(kind):
    cluster = running(**KINDS[kind])
    cluster.put(*release(2, **KINDS[kind]))
    cluster.run_for(3)
    reason = "waiting for migrate to be completed"
    assert cluster.plan.blocked["default/web"] == reason
    cluster.settle()
    assert cluster.state.services["default/web"].rollout.message == reason


@pytest.mark.parametrize("failing", [(2, 2), (1, 4)], ids=["migration", "release"])
def test_spread_is_restored_after_a_failed_deploy_and_a_reboot(failing):
    cluster = running(replicas=3)
    cluster.deploy(*release(*failing, replicas=3))
    cluster.power_off("n-c")
    cluster.settle()
    cluster.power_on("n-c")
    for _ in range(70):
        cluster.run_for(1)
        assert cluster.serving("default/web") >= 3
    assert sorted(one.node for one in cluster.live() if one.revision == 1) == ["n-a", "n-b", "n-c"]
