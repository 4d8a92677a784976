"""A replica that has finished does not run again, whatever happens to its node and to the leader."""

import pytest

from consensus.state.commands import (
    AcceptEmptyVolumes,
    DrainNode,
    RemoveNode,
    RestartService,
    ScaleService,
    StartService,
    StopService,
)
from node.services.views import service_view
from orca.model.replicas.allocation import Phase
from orca.model.services.views import RolloutState
from orca.model.spec.service import DependencyCondition, DependencySpec, PlacementSpec, RestartPolicy, RestartSpec
from tests.support.consensus.desired_state import make_spec
from tests.unit.consensus.volume_cluster import VolumeCluster, database

HOUR_MS = 3_600_000
SEED = "default/web"
KINDS = {
    "job": RestartSpec(policy=RestartPolicy.NEVER),
    "Compose one-shot": RestartSpec(policy=RestartPolicy.NEVER, may_finish=True),
}
EVERY_KIND = pytest.mark.parametrize("restart", KINDS.values(), ids=KINDS)


def finished(spec, phase=Phase.COMPLETED):
    """Return a cluster in which the first replica of `spec` has ended, and that replica."""
    cluster = VolumeCluster.running(make_spec("other", replicas=0))
    assert not cluster.put(spec).error
    cluster.think_all()
    one = cluster.copies()[0]
    cluster.report(one.id, phase, exit_code=int(phase is Phase.FAILED))
    cluster.think_all()
    return cluster, one


def unheard(cluster, one):
    """The node dies, and the next leader has never had its statuses."""
    cluster.nodes = tuple(node for node in cluster.nodes if node.id != one.node)
    del cluster.statuses[one.id]


def removed(cluster, one):
    unheard(cluster, one)
    cluster.do(RemoveNode, node=one.node, is_forced=True)


def drained(cluster, one):
    cluster.do(DrainNode, node=one.node, deadline_at_ms=cluster.at_ms + 1)


def runs(cluster, service=SEED):
    cluster.at_ms += HOUR_MS
    cluster.think_all()
    return {one.id for one in cluster.copies(service)}


@EVERY_KIND
@pytest.mark.parametrize("phase", [Phase.COMPLETED, Phase.FAILED])
@pytest.mark.parametrize("event", [unheard, removed, drained])
def test_finished_replica_is_not_run_again(restart, phase, event):
    cluster, one = finished(make_spec(restart=restart), phase)
    event(cluster, one)
    assert runs(cluster) <= {one.id}
    view = service_view(cluster.state, cluster.record(), cluster.statuses, "")
    expected = (RolloutState.COMPLETED, 1, True) if phase is Phase.COMPLETED else (RolloutState.FAILED, 0, view.is_job)
    assert (view.rollout.state, view.ready, view.is_job) == expected
    assert [replica.phase for replica in view.allocations] == ([] if event is removed else [phase])


@EVERY_KIND
@pytest.mark.parametrize("event", [unheard, removed])
def test_dependent_starts_although_the_node_of_its_migration_is_gone(restart, event):
    cluster, one = finished(make_spec(restart=restart))
    event(cluster, one)
    cluster.put(make_spec("app", depends_on=(DependencySpec(service="web", condition=DependencyCondition.COMPLETED),)))
    cluster.think_all()
    assert len(cluster.copies("default/app")) == 1


@EVERY_KIND
@pytest.mark.parametrize("request_", ["restart", "stop and start", "new image", "retry"])
def test_replica_runs_again_on_request(restart, request_):
    cluster, one = finished(make_spec(restart=restart), Phase.FAILED if request_ == "retry" else Phase.COMPLETED)
    removed(cluster, one)
    if request_ == "restart":
        cluster.do(RestartService, service=SEED, template=f"{one.template}+again")
    elif request_ == "stop and start":
        cluster.do(StopService, service=SEED)
        cluster.think_all()
        cluster.do(StartService, service=SEED)
    else:
        cluster.put(make_spec(restart=restart, **({} if request_ == "retry" else {"image": "web:2"})))
    cluster.think_all()
    assert len(cluster.copies()) == 1


def test_only_unfinished_and_added_replicas_are_placed():
    cluster, one = finished(make_spec(restart=KINDS["job"], replicas=2))
    removed(cluster, one)
    cluster.do(ScaleService, service=SEED, replicas=3)
    cluster.think_all()
    assert (one.slot, [each.slot for each in cluster.copies()]) == (0, [1, 2])
    cluster.settle()
    assert cluster.record().rollout.state is RolloutState.COMPLETED


def test_job_prepares_its_volume_again_once_the_data_is_given_up():
    cluster, one = finished(database(restart=KINDS["job"]))
    removed(cluster, one)
    assert not runs(cluster)
    cluster.do(AcceptEmptyVolumes, service=SEED)
    cluster.think_all()
    assert len(cluster.copies()) == 1


def test_migration_runs_again_once_its_database_starts_empty():
    on_a = PlacementSpec(node="a")
    cluster = VolumeCluster.running(database(name="db", placement=on_a))
    migration = make_spec(restart=KINDS["job"], depends_on=(DependencySpec(service="db"),), placement=on_a)
    cluster.deploy(migration)
    removed(cluster, *cluster.copies())
    assert cluster.record().results
    cluster.do(AcceptEmptyVolumes, service="default/db")
    assert not cluster.record().results


@pytest.mark.parametrize(
    ("schema", "phase", "error"),
    [(6, Phase.COMPLETED, ""), (6, Phase.FAILED, ""), (6, Phase.RUNNING, "conflict"), (5, Phase.COMPLETED, "conflict")],
)
def test_finished_job_does_not_keep_its_node_from_being_removed(schema, phase, error):
    cluster, replica = finished(make_spec(restart=KINDS["job"]), phase)
    cluster.state.schema = schema
    removal = RemoveNode(request_id="rm", actor="ann", at_ms=cluster.at_ms, node=replica.node)
    assert cluster.apply(removal).error == error
