"""The usage of replicas is read while they come and go."""

from types import SimpleNamespace

from node.alerts.diagnosis.replica_logs import INTERNAL_VIEWER
from node.api.query_param_types import StatsQuery
from node.workloads.cluster_logs_exec import ClusterReplicas
from orca.errors import NotFoundError


async def test_replica_that_is_removed_during_the_read_is_left_out():
    """Its error would arrive in an exception group, and fail the whole list of alerts."""

    async def stats(selection, **options):
        raise NotFoundError("allocation a-1 not found")

    local = SimpleNamespace(placed=lambda selection: [SimpleNamespace(allocation="a-1")], stats=stats)
    peers = SimpleNamespace(can_forward=lambda caller: False)
    replicas = ClusterReplicas(local=local, peers=peers, reader=None, observed=None, archive=None)
    assert await replicas.stats(INTERNAL_VIEWER, StatsQuery(allocation="a-1")) == ()
