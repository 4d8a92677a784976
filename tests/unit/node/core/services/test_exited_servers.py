"""A Compose service that exits with code 0 is done if it is a one-shot, and down if it is a server."""

import pytest

from consensus.state.commands import RestartService, RollbackService
from node.services.views import service_view
from orca.model.replicas.allocation import Phase
from orca.model.spec.service import DependencyCondition, DependencySpec, MountKind, MountSpec, PortSpec, RestartSpec
from tests.support.consensus.desired_state import make_spec
from tests.unit.consensus.volume_cluster import VolumeCluster

DATA = {"mounts": (MountSpec(kind=MountKind.VOLUME, source="data", target="/data"),)}
READS = {"mounts": (MountSpec(kind=MountKind.VOLUME, source="data", target="/data", read_only=True),)}
AWAITS = {"depends_on": (DependencySpec(service="web", condition=DependencyCondition.COMPLETED),)}


def exited(own, sibling, ran_s):
    cluster = VolumeCluster.running(make_spec(restart=RestartSpec(may_finish=True), **{"ports": ()} | own))
    assert not cluster.put(make_spec("app", **sibling)).error

    cluster.at_ms += ran_s * 1000
    cluster.report(cluster.copies()[0].id, Phase.COMPLETED, exit_code=0)
    cluster.think_all()
    return cluster


@pytest.mark.parametrize(
    ("own", "sibling", "ran_s", "ready"),
    [
        pytest.param(DATA, {}, 15, 0, id="database"),
        pytest.param({"ports": (PortSpec(port=6379),)}, {}, 15, 0, id="cache"),
        pytest.param({}, {"env": {"URL": "redis://web:6379"}}, 1, 0, id="has-a-client"),
        pytest.param(DATA, {}, 2, 1, id="brief"),
        pytest.param(DATA, READS, 60, 1, id="prepares-files"),
        pytest.param(DATA, AWAITS, 60, 1, id="awaited"),
        pytest.param({**DATA, "env": {"DB_HOST": "app"}}, {}, 60, 1, id="dump"),
        pytest.param({}, {"depends_on": (DependencySpec(service="web"),)}, 600, 1, id="slow-migration"),
    ],
)
def test_only_a_one_shot_counts_as_ready_after_its_exit(own, sibling, ran_s, ready):
    cluster = exited(own, sibling, ran_s)
    view = service_view(cluster.state, cluster.record(), cluster.statuses, "")
    assert (view.ready, view.is_job) == (ready, bool(ready))


def test_rollback_to_a_server_that_had_exited_does_not_make_it_ready():
    cluster = exited(DATA, {}, 15)
    cluster.at_ms += 5000
    cluster.do(RestartService, service="default/web", template="restarted")
    cluster.do(RollbackService, service="default/web", to=1)
    assert service_view(cluster.state, cluster.record(), {}, "", placed=()).ready == 0
